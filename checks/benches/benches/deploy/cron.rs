//! Cron series, which need 0.1.4. For earlier versions `.ci/update` replaces this file with `cron/unsupported.rs`. This
//! file may use only the API of 0.1.4.
//!
//! A cron rule is due at most once a minute, which is longer than an upgrade takes. So the members run each series
//! early, as an operator can. A run keeps its nominal time, and its host computes the next one from the stored rule.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use gristmill::durable::{DurableCallStatus, Recurrence};
use gristmill::{ClusterActor, ClusterContext, Kind, Shutdown, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::node::{TIMEOUT, config};
use crate::report::{check, row};

pub(crate) const IS_SUPPORTED: bool = true;

const BELLS: u64 = 8;

const EXPRESSION: &str = "10,40 * * * *";
/// 5 hours and 45 minutes ahead of UTC.
const ZONE: &str = "Asia/Kathmandu";
/// In seconds since the epoch, each run is `OFFSET` after a multiple of `PERIOD`.
const PERIOD: u64 = 30 * 60;
const OFFSET: u64 = 25 * 60;

/// For each member.
const RUN_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn kind() -> Kind {
    Kind::of::<Bell>()
}

/// Starts the series.
pub(crate) async fn start(seed: String) {
    let (node, context) = ClusterActor::start_client(config(&[&seed]).build().unwrap()).await.unwrap();
    for name in 0..BELLS {
        BellClient::new(&context, name).start().await.unwrap();
    }
    node.shutdown(Shutdown::immediate()).await.unwrap();
}

/// Runs all series early, again and again. Requires the context of a member.
pub(crate) async fn run_early(context: ClusterContext) {
    loop {
        let mut next = Some(String::new());
        while let Some(cursor) = next {
            let page = context.durable_calls(DurableCallStatus::Scheduled).after(cursor).page(1_000).await.unwrap();
            for series in page.calls.iter().filter(|call| call.recurrence().is_some() && call.target().kind == "bell") {
                // Another member may have been faster. The audit finds a series that makes no progress.
                let _ = series.run_now().await;
            }
            next = page.next;
        }
        sleep(RUN_INTERVAL).await;
    }
}

/// Waits for further runs of each series, cancels it, and checks its runs.
pub(crate) async fn audit(case: String, seed: String, builds: usize) {
    let (node, context) = ClusterActor::start_client(config(&[&seed]).build().unwrap()).await.unwrap();
    let bells: Vec<_> = (0..BELLS).map(|name| BellClient::new(&context, name)).collect();
    let mut targets = Vec::new();
    for bell in &bells {
        // The first run may have been sent already.
        targets.push(bell.runs().await.unwrap() + 2);
    }

    let deadline = Instant::now() + TIMEOUT;
    let mut runs = 0;
    let mut wrong_runs = 0;
    let mut stalled = 0;
    let mut hosting_builds = BTreeSet::new();
    for (bell, target) in bells.iter().zip(targets) {
        while bell.runs().await.unwrap() < target && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let state = bell.cancel().await.unwrap();
        runs += state.runs;
        wrong_runs += state.wrong_runs;
        stalled += u64::from(state.runs < target);
        hosting_builds.extend(state.builds);
    }
    node.shutdown(Shutdown::immediate()).await.unwrap();

    row(&case, "runs of cron series", runs, "");
    check(&case, "builds that ran a cron series", hosting_builds.len(), builds);
    check(&case, "runs of cron series with a wrong time", wrong_runs, 0);
    check(&case, "cron series that stalled", stalled, 0);
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Bell {
    runs: u64,
    wrong_runs: u64,
    last_due: Option<u64>,
    builds: BTreeSet<PathBuf>,
}

#[gristmill::grain(name_type = u64)]
impl Bell {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.every(Recurrence::cron(EXPRESSION, ZONE)).send(turn.me().ring());
    }

    fn ring(&mut self, turn: &Turn<Self>) {
        let due = turn.due().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        let is_next = self.last_due.replace(due).is_none_or(|previous| due == previous + PERIOD);
        self.runs += 1;
        self.wrong_runs += u64::from(!is_next || due % PERIOD != OFFSET);
        self.builds.insert(std::env::current_exe().unwrap());
    }

    /// If this has no effect, the audit of the durable calls finds the series in the backend.
    fn cancel(&mut self, turn: &Turn<Self>) -> Self {
        turn.cancel(turn.me().ring());
        self.clone()
    }

    fn runs(&self) -> u64 {
        self.runs
    }
}
