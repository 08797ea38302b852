//! Waits until the cluster has recovered and has finished its work.
//!
//! It reads the database directly, because a call to a grain would wake work that is stuck.

use std::time::Duration;

use tokio::time::sleep;

use super::state::{Shared, State};
use crate::stored::{PendingWork, pending_work};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Work that is scheduled for this long after the recovery is awaited too. The limit ends the wait for recurring work.
const HORIZON: Duration = Duration::from_secs(10);

/// The time without activity that one-way messages and spawned tasks get, which the database does not show.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// How long work may run on a stable cluster.
pub(super) const WORK_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The sum of the backoffs after which work counts as failing for good. It allows about 15 attempts.
const MAX_SKIPPED: Duration = Duration::from_secs(60 * 60);

/// After a jump of the clocks, members take up to a second to notice what is due.
const MIN_SKIP: Duration = Duration::from_secs(2);

/// What has not finished in time.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The work in the database.
    pub work: Vec<PendingWork>,
    /// The grains whose turns are still running.
    pub turns: Vec<gristmill::ClusterIdentity>,
}

/// Faults continue meanwhile, because most of a test's durable calls and steps run during this wait.
pub(super) async fn settle(shared: &Shared, timeout: Duration) -> Result<(), Unfinished> {
    let began = shared.lock().now;
    let mut horizon = shared.lock().wall_clock() + HORIZON;
    let mut skipped = Duration::ZERO;
    loop {
        sleep(POLL_INTERVAL).await;
        let stable_since = shared.lock().stable_since;
        let Some(stable_since) = stable_since else {
            horizon = shared.lock().wall_clock() + HORIZON;
            continue;
        };

        let work = read_work(shared).await;
        let mut state = shared.lock();
        state.last_progress = state.now;
        if work.iter().any(|work| work.error.is_some()) {
            horizon = state.wall_clock() + HORIZON;
        }
        let unfinished = Unfinished::before(horizon, work, &state);
        let calm_since = stable_since.max(began);
        let is_quiet = state.now >= state.last_activity.max(calm_since) + QUIET_PERIOD;
        if unfinished.is_empty() && (is_quiet || state.wall_clock() > horizon) {
            state.injects = false;
            return Ok(());
        }
        if state.now > calm_since + timeout || skipped > MAX_SKIPPED {
            state.injects = false;
            return Err(unfinished);
        }

        if is_quiet && let Some(wait) = unfinished.idle_time(state.wall_clock()) {
            state.note(format!("settle skips {wait:?} of waiting"));
            state.jumped += wait;
            skipped += wait;
            if unfinished.work.iter().any(|work| work.error.is_some()) {
                horizon += wait;
            }
        }
    }
}

async fn read_work(shared: &Shared) -> Vec<PendingWork> {
    let Some(backend) = shared.lock().backend.clone() else { return Vec::new() };
    pending_work(&*backend).await.unwrap_or_else(|error| panic!("cannot read the database: {error}"))
}

impl Unfinished {
    fn before(horizon: Duration, mut work: Vec<PendingWork>, state: &State) -> Self {
        work.retain(|work| work.error.is_some() || work.due.is_none_or(|due| Duration::from_millis(due) <= horizon));
        let turns = state.turns.iter().filter(|turn| turn.began <= horizon);
        Self { work, turns: turns.map(|turn| turn.grain.clone()).collect() }
    }

    const fn is_empty(&self) -> bool {
        self.work.is_empty() && self.turns.is_empty()
    }

    /// The time for which all of it only waits, if that is worth skipping.
    fn idle_time(&self, wall_clock: Duration) -> Option<Duration> {
        let first_due = self.work.iter().map(|work| work.due.unwrap_or(0)).min()?;
        let wait = Duration::from_millis(first_due).saturating_sub(wall_clock);
        (self.turns.is_empty() && wait >= MIN_SKIP).then_some(wait)
    }

    pub(super) fn describe(&self) -> String {
        let turns = self.turns.iter().map(|grain| format!("{grain}: a turn is still running"));
        self.work.iter().map(ToString::to_string).chain(turns).collect::<Vec<_>>().join("\n")
    }
}
