//! Recurring calls. A series that makes up missed runs has one run for each period, in order, however late they are.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use gristmill::durable::Recurrence;
use gristmill::{ClusterContext, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::node::TIMEOUT;
use crate::report::Report;

/// For each client.
const CLOCKS: u64 = 4;
const PERIOD: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn kind() -> Kind {
    Kind::of::<Clock>()
}

/// Starts the series of a client. Once it is stopped, it waits for further runs of each, and cancels them.
pub(super) async fn run(context: ClusterContext, client: u64, stopped: Arc<AtomicBool>) -> Report {
    let clocks: Vec<_> = (0..CLOCKS).map(|clock| ClockClient::new(&context, (client, clock))).collect();
    for clock in &clocks {
        clock.start().await.unwrap();
    }
    while !stopped.load(Ordering::Relaxed) {
        sleep(POLL_INTERVAL).await;
    }

    // A busy machine may never catch up, so this requires only progress. The first run may have been sent already.
    let mut targets = Vec::new();
    for clock in &clocks {
        targets.push(clock.runs().await.unwrap() + 2);
    }
    let mut report = Report::default();
    for (clock, target) in clocks.iter().zip(targets) {
        let deadline = Instant::now() + TIMEOUT;
        while clock.runs().await.unwrap() < target && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let state = clock.cancel().await.unwrap();
        if state.runs < target {
            report.violations.push(format!("a series of client {client} has stopped after {} runs", state.runs));
        }
        report.series_runs += state.runs;
        report.violations.extend(state.errors);
    }
    report
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Clock {
    runs: u64,
    last_due: Option<SystemTime>,
    errors: Vec<String>,
}

#[gristmill::grain(name_type = (u64, u64))]
impl Clock {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.every(Recurrence::interval(PERIOD).catch_up(true)).send(turn.me().tick());
    }

    fn tick(&mut self, turn: &Turn<Self>) {
        let due = turn.due();
        if let Some(previous) = self.last_due.replace(due)
            && due != previous + PERIOD
        {
            self.errors.push(format!("series {:?} has run for {due:?} after {previous:?}", turn.name()));
        }
        self.runs += 1;
    }

    /// If this has no effect, the audit finds the series in the backend.
    fn cancel(&mut self, turn: &Turn<Self>) -> Self {
        turn.cancel(turn.me().tick());
        self.clone()
    }

    fn runs(&self) -> u64 {
        self.runs
    }
}
