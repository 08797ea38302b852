//! Finds stored calls that wait, and wakes their grains.

use std::collections::{HashMap, HashSet};
use std::mem::replace;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use rand::RngExt as _;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::ClusterContext;
use crate::commits::{Due, DueCall, StoredAnswer, StoredCall, rows, scan, wake};
use crate::kinds::WATCHERS;
use crate::storage::{Commit, GrainStorage, RowChange, StorageError, milliseconds};
use crate::timer::since_1970;

/// How often a member looks.
const EVERY: Duration = Duration::from_secs(1);

/// Rows that are read at once.
const TOGETHER: usize = 200;

/// Grains that are woken at the same time. Some may not be able to start, and must not delay the others.
const WAKES: usize = 10_000;

/// Calls of the last moments are left to the wakes that their senders have sent.
const FRESH: Duration = Duration::from_millis(500);

/// How long the answer to a call with a key is kept.
const KEPT: Duration = Duration::from_secs(24 * 60 * 60);

/// The pause after all answers were looked at.
const FORGETS_EVERY: Duration = Duration::from_secs(30 * 60);

/// Looks for what waits in the slots that this member watches, as long as the node runs.
pub(crate) async fn watch(cluster: ClusterContext, storage: Arc<dyn GrainStorage>) {
    tokio::join!(wake_grains(cluster.clone(), Arc::clone(&storage)), forget_answers(cluster, storage));
}

/// The slots that this member watches.
fn own_slots(cluster: &ClusterContext) -> impl Iterator<Item = u8> {
    let is_own = |slot: &u8| cluster.owner((WATCHERS, slot.to_string())).is_some_and(|owner| owner.id == cluster.id());
    (0..rows::SLOTS).filter(is_own)
}

async fn wake_grains(cluster: ClusterContext, storage: Arc<dyn GrainStorage>) {
    let (wakes, woken) = (JoinSet::new(), HashSet::new());
    let mut watcher = Watcher { cluster: cluster.clone(), storage, wakes, woken, oldest: u64::MAX };
    let mut fails = false;
    loop {
        watcher.oldest = u64::MAX;
        for slot in own_slots(&cluster) {
            let looked = async {
                watcher.wake_queues(slot).await?;
                watcher.wake_due(slot).await
            };
            match looked.await {
                Ok(()) => fails = false,
                Err(StorageError::NoTurns) => return,
                Err(error) => {
                    if !replace(&mut fails, true) {
                        tracing::warn!(%error, "stored calls wait until the storage answers");
                    }
                }
            }
        }
        let waits = milliseconds(since_1970()).saturating_sub(watcher.oldest);
        cluster.node().metrics.stored_calls_wait.set(Duration::from_millis(waits));
        let pause = rand::rng().random_range(EVERY / 2..=EVERY);
        sleep(pause).await;
    }
}

struct Watcher {
    cluster: ClusterContext,
    storage: Arc<dyn GrainStorage>,
    wakes: JoinSet<ClusterIdentity>,
    /// Grains whose wake is under way. That of one that cannot start takes a while.
    woken: HashSet<ClusterIdentity>,
    /// Since when a call waits, in milliseconds since 1970.
    oldest: u64,
}

impl Watcher {
    /// Wakes each grain whose queue is not empty.
    async fn wake_queues(&mut self, slot: u8) -> Result<(), StorageError> {
        let Range { mut start, end } = rows::queues(slot);
        loop {
            let found = scan(&*self.storage, start.clone()..end.clone(), TOGETHER).await?;
            let is_last = found.len() < TOGETHER;
            for (row, call) in found {
                // One call of each grain is enough.
                if row < start {
                    continue;
                }
                start = rows::after(&row);
                let Ok(call) = StoredCall::decode(call) else { continue };
                let (grain, since) = (call.target(), call.sent.max(call.due));
                start = rows::end_of(&rows::queue(&grain));
                self.oldest = self.oldest.min(since);
                if milliseconds(since_1970()).saturating_sub(since) >= milliseconds(FRESH) {
                    self.wake(grain, Due::default()).await;
                }
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Wakes each grain that has a call in its schedule which is due.
    async fn wake_due(&mut self, slot: u8) -> Result<(), StorageError> {
        let Range { mut start, end } = rows::due_until(slot, milliseconds(since_1970()) + 1);
        loop {
            let found = scan(&*self.storage, start.clone()..end.clone(), 10 * TOGETHER).await?;
            let is_last = found.len() < 10 * TOGETHER;
            let mut grains: HashMap<ClusterIdentity, Due> = HashMap::new();
            for (row, _) in found {
                start = rows::after(&row);
                if let Some((grain, time, hash)) = rows::parse_due(&row) {
                    self.oldest = self.oldest.min(time);
                    grains.entry(grain).or_default().calls.push(DueCall { time, hash: Bytes::copy_from_slice(&hash) });
                }
            }
            for (grain, due) in grains {
                self.wake(grain, due).await;
            }
            if is_last {
                return Ok(());
            }
        }
    }

    async fn wake(&mut self, grain: ClusterIdentity, due: Due) {
        while let Some(woken) = self.wakes.try_join_next() {
            woken.iter().for_each(|woken| _ = self.woken.remove(woken));
        }
        if !self.woken.insert(grain.clone()) {
            return;
        }
        if self.wakes.len() >= WAKES
            && let Some(Ok(woken)) = self.wakes.join_next().await
        {
            self.woken.remove(&woken);
        }
        let cluster = self.cluster.clone();
        self.wakes.spawn(async move {
            wake(cluster, grain.clone(), &due).await;
            grain
        });
    }
}

/// Removes answers when their time is over.
async fn forget_answers(cluster: ClusterContext, storage: Arc<dyn GrainStorage>) {
    loop {
        sleep(FORGETS_EVERY).await;
        for slot in own_slots(&cluster) {
            if let Err(error) = forget_slot(&*storage, slot).await {
                tracing::debug!(%error, "old answers were not removed");
            }
        }
    }
}

async fn forget_slot(storage: &dyn GrainStorage, slot: u8) -> Result<(), StorageError> {
    let Range { mut start, end } = rows::answers(slot);
    let until = milliseconds(since_1970().saturating_sub(KEPT));
    loop {
        let found = scan(storage, start..end.clone(), TOGETHER).await?;
        let Some((last, _)) = found.last() else { return Ok(()) };
        start = rows::after(last);
        let is_old = |answer: &Bytes| StoredAnswer::decode(answer.clone()).is_ok_and(|answer| answer.answered < until);
        let old: Vec<_> = found.into_iter().filter(|(_, answer)| is_old(answer)).collect();
        if !old.is_empty() {
            let rows = old.into_iter().map(|(row, _)| (row, RowChange::Clear)).collect();
            storage.commit(&Commit::new(None, rows)).await?;
        }
    }
}
