//! Sends the wakes of the sweepers, one at a time for each inbox and each schedule.

use std::panic::resume_unwind;

use gristmill_core::transaction::Due;
use gristmill_messages::ClusterIdentity;
use tokio::task::{JoinError, JoinSet};

use crate::node::context::ClusterContext;
use crate::persistence::effects::wake;
use crate::runtime::hash::HashSet;

/// The maximum number of wakes in flight. It is large, since grains that cannot activate must not delay the others.
const MAX_WAKES: usize = 10_000;

pub(super) struct Wakes<'a> {
    cluster: &'a ClusterContext,
    tasks: JoinSet<WakeTarget>,
    /// The wakes in flight.
    woken: HashSet<WakeTarget>,
}

/// The inbox or the schedule of a grain.
#[derive(Clone, PartialEq, Eq, Hash)]
struct WakeTarget {
    grain: ClusterIdentity,
    is_inbox: bool,
}

impl<'a> Wakes<'a> {
    pub(super) fn new(cluster: &'a ClusterContext) -> Self {
        Self { cluster, tasks: JoinSet::new(), woken: HashSet::default() }
    }

    /// Waits only if too many wakes are in flight.
    pub(super) async fn send(&mut self, grain: ClusterIdentity, due: Due) {
        while let Some(woken) = self.tasks.try_join_next() {
            self.finish(woken);
        }
        let target = WakeTarget { grain, is_inbox: due.calls.is_empty() };
        if !self.woken.insert(target.clone()) {
            return;
        }
        if self.tasks.len() >= MAX_WAKES
            && let Some(woken) = self.tasks.join_next().await
        {
            self.finish(woken);
        }
        let cluster = self.cluster.clone();
        self.tasks.spawn(async move {
            wake(cluster, target.grain.clone(), &due).await;
            target
        });
    }

    fn finish(&mut self, woken: Result<WakeTarget, JoinError>) {
        match woken.map_err(JoinError::try_into_panic) {
            Ok(woken) => {
                self.woken.remove(&woken);
            }
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => {}
        }
    }
}
