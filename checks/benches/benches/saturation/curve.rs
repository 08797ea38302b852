//! Goodput and latency at multiples of each system's own capacity, on PostgreSQL with its default settings.
//!
//! The callers are in the process of the member or the pool, without HTTP. `TMPDIR` must be on a disk.

mod chart;
mod plain;

use std::time::Duration;

use gristmill::storage::PostgresStorage;
use gristmill_benches::{setting, wanted};
use gristmill_support::postgres::Server;
use tokio::time::sleep;

use crate::account::Form;
use crate::load::{Caller, OpenLoop, closed_loop};
use crate::member::Member;
use crate::tally::Outcome;
use crate::{DEADLINE, figure, isolated, new_database, window};

const FORMS: [Form; 2] = [Form::Keyed, Form::Atomic];
const MULTIPLES: [f64; 5] = [0.5, 1.0, 2.0, 5.0, 10.0];

const SYSTEMS: [System; 2] = [
    System { name: "Gristmill", setups: &[Setup::Member] },
    System { name: "plain SQL", setups: &[Setup::Pool { connections: 10 }, Setup::Pool { connections: 40 }] },
];

/// The capacity is the highest goodput of closed loops with these numbers of callers.
const CALLERS: [usize; 2] = [100, 400];

struct System {
    name: &'static str,
    /// The one with the highest capacity is measured.
    setups: &'static [Setup],
}

#[derive(Clone, Copy)]
enum Setup {
    Member,
    Pool { connections: usize },
}

struct Curve {
    form: Form,
    points: Vec<Point>,
}

struct Point {
    multiple: f64,
    /// Whether the generator has reached that multiple of the capacity.
    was_offered: bool,
    goodput: f64,
    /// Of successes, in milliseconds. NaN without any.
    p99: f64,
}

pub(crate) fn run() {
    let mut curves = Vec::new();
    for form in FORMS {
        for system in &SYSTEMS {
            let case = format!("curve: {form}: {}", system.name);
            if wanted(&case) {
                curves.push(measure(&case, form, system));
            }
        }
    }
    if let Some(path) = std::env::var_os("CHART") {
        assert!(curves.len() == FORMS.len() * SYSTEMS.len(), "CHART needs the complete curve: set ONLY=curve");
        std::fs::write(path, chart::svg(&curves)).unwrap();
    }
}

fn measure(case: &str, form: Form, system: &System) -> Curve {
    let server = isolated(Server::start_with("saturation", "fsync=on")).unwrap();
    let capacities = system.setups.iter().map(|setup| (setup, isolated(setup.serve(&server, form, capacity))));
    let (setup, capacity) = capacities.max_by(|(_, one), (_, other)| one.total_cmp(other)).unwrap();
    let mut points = Vec::new();
    for multiple in MULTIPLES {
        let (tally, afterwards) = isolated(setup.serve(&server, form, async |caller| {
            let load = OpenLoop::start(multiple * capacity, caller.clone());
            // An overload takes up to three deadlines to reach its steady state.
            sleep(if multiple > 1.0 { 3 * DEADLINE } else { Duration::from_secs(1) }).await;
            let tally = load.measure(sleep(window(7_000))).await;
            (tally, if multiple > 1.0 { capacity_after_recovery(caller).await } else { f64::NAN })
        }));
        let case = format!("{case} {multiple}x");
        tally.report_relative(&case, capacity, multiple);
        figure(&case, "goodput relative to the capacity afterwards", "%", 100.0 * tally.goodput() / afterwards);
        let was_offered = tally.has_offered(multiple * capacity);
        points.push(Point {
            multiple,
            was_offered,
            goodput: tally.goodput(),
            p99: tally.latency(Outcome::Success, 0.99),
        });
    }
    Curve { form, points }
}

async fn capacity(caller: Caller) -> f64 {
    let mut highest = 0.0_f64;
    for count in CALLERS {
        highest = highest.max(closed_loop(vec![caller.clone(); count], window(3_000) / 2).await.goodput());
    }
    highest
}

/// The tables have grown since the first measurement, and the speed of a virtual machine drifts.
async fn capacity_after_recovery(caller: Caller) -> f64 {
    sleep(Duration::from_secs(3)).await;
    capacity(caller).await
}

impl Setup {
    async fn serve<T>(self, server: &Server, form: Form, load: impl AsyncFnOnce(Caller) -> T) -> T {
        let accounts = setting("GRAINS", 10_000).try_into().unwrap();
        let url = new_database(server).await;
        match self {
            Self::Member => {
                let member = Member::start(PostgresStorage::connect(&url).await.unwrap(), accounts, None).await;
                let result = load(member.caller(form)).await;
                member.stop().await;
                result
            }
            Self::Pool { connections } => {
                plain::create_tables(server, accounts).await;
                load(plain::caller(&url, connections, form, accounts).await).await
            }
        }
    }
}
