//! Runs the [`Cleanup`] of unused topics periodically, on one member.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{ready, try_join_all};
use futures_util::{StreamExt as _, stream};
use gristmill_core::topic::cleanup::{self, Cleanup, ListedTopic, PAGE, Request, Response, UnusedTopic};
use gristmill_core::transaction::{NewState, Write, keys};
use gristmill_core::wall_time;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Commit, Order, StorageError};
use tokio::time::{Instant, sleep};

use crate::call::reserved::{STORED_TOPIC_KIND, SWEEPER_KIND};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::cleanup::{PAUSE_FACTOR, commit};
use crate::persistence::orphans::has_no_orphans;
use crate::runtime::clock::wall_clock;
use crate::telemetry::warn_throttled;

/// How often a member checks whether a cleanup is due, or repeats a read that has failed.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

const MAX_CONCURRENT_COMMITS: usize = 16;

/// Runs for as long as the node does. Returns if the storage backend cannot list its records.
pub(super) async fn remove_unused_topics(cluster: ClusterContext, storage: Store) {
    let retention = cluster.original_node().config.idempotency_retention;
    let driver = CleanupDriver { cluster, storage, retention };
    let mut due = 0;
    let mut cleanup = Cleanup::default();
    loop {
        sleep(POLL_INTERVAL).await;
        // Only a backend with transactions is ever clean. Another one may know only the application's kinds.
        let has_transactions = has_no_orphans(driver.cluster.original_node());
        if has_transactions && driver.is_responsible() && due <= wall_clock() {
            cleanup = driver.successor_of(cleanup).await;
            let Some(busy) = driver.run(&mut cleanup).await else { return };
            due = wall_time::after(wall_clock(), cleanup::interval(retention, busy));
        }
    }
}

struct CleanupDriver {
    cluster: ClusterContext,
    storage: Store,
    retention: Duration,
}

impl CleanupDriver {
    fn is_responsible(&self) -> bool {
        self.cluster.owner((SWEEPER_KIND, "topics")).is_some_and(|owner| owner.id == self.cluster.id())
    }

    /// One read for each topic that was kept saves a search of all collections.
    async fn successor_of(&self, previous: Cleanup) -> Cleanup {
        let mut kept = BTreeMap::new();
        for (topic, key) in previous.into_kept() {
            if self.storage.first_rows(keys::only(key.clone()), 1).await.is_ok_and(|rows| !rows.is_empty()) {
                kept.insert(topic, key);
            }
        }
        Cleanup::keeping(kept)
    }

    /// Returns the time that the backend has taken, or `None` if it lacks an operation.
    async fn run(&self, cleanup: &mut Cleanup) -> Option<Duration> {
        let mut next = Some(Request::List(None));
        let mut busy = Duration::ZERO;
        while let Some(request) = &next
            && self.is_responsible()
        {
            let began = Instant::now();
            match self.execute(request).await {
                Ok(response) => {
                    if *request != Request::Wait {
                        // A longer time is that of an outage.
                        let duration = began.elapsed().min(POLL_INTERVAL);
                        busy += duration;
                        sleep(duration * PAUSE_FACTOR).await;
                    }
                    next = cleanup.handle(response);
                }
                Err(StorageError::NoTurns | StorageError::NoList) => return None,
                Err(error) => {
                    self.report(&error);
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
        Some(busy)
    }

    async fn execute(&self, request: &Request) -> Result<Response, StorageError> {
        Ok(match request {
            Request::List(after) => Response::Listed(self.list(after.as_deref()).await?),
            Request::Wait => {
                sleep(cleanup::delay(self.retention)).await;
                Response::Waited
            }
            Request::Scan(range) => Response::Scanned(self.storage.first_rows(range.clone(), PAGE).await?),
            Request::Commit(writes) => {
                let commits: Vec<_> = writes.iter().map(|write| self.commit(write)).collect();
                let failed = stream::iter(commits).buffered(MAX_CONCURRENT_COMMITS).filter_map(ready);
                Response::Committed { failed: failed.collect().await }
            }
        })
    }

    async fn list(&self, after: Option<&str>) -> Result<Vec<ListedTopic>, StorageError> {
        let names = self.storage.names(STORED_TOPIC_KIND, after, Order::Ascending, PAGE).await?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let records = self.storage.load_many(STORED_TOPIC_KIND, &names).await?;
        let topics = names.into_iter().zip(records).map(|(name, record)| async move {
            let unused = match record {
                Some(record) => self.read_if_unused(&name, record.version).await?,
                None => None,
            };
            Ok(ListedTopic { name, unused })
        });
        try_join_all(topics).await
    }

    /// Reads one row at a time, because the first usually shows that the topic is in use.
    async fn read_if_unused(&self, name: &str, version: u64) -> Result<Option<UnusedTopic>, StorageError> {
        let topic = ClusterIdentity::new(STORED_TOPIC_KIND, name);
        let mut unread = keys::collections(&topic);
        let mut stale_rows = Vec::new();
        while let Some((key, value)) = self.storage.first_rows(unread.clone(), 1).await?.pop() {
            let Some(counterpart) = cleanup::counterpart(&topic, &key, value) else { return Ok(None) };
            if !self.storage.first_rows(keys::only(counterpart), 1).await?.is_empty() {
                return Ok(None);
            }
            unread.start = keys::after(&key);
            stale_rows.push(key);
        }
        Ok(Some(UnusedTopic { version, stale_rows }))
    }

    /// Returns the topic if the commit has failed.
    async fn commit(&self, Write { state, rows, .. }: &Write<()>) -> Option<ClusterIdentity> {
        let state = state.as_ref()?;
        let removal = Commit::new(Some(state.clone()), rows.clone());
        let committed = commit(self.cluster.original_node(), &self.storage, &removal).await;
        match &committed {
            // If the topic stays active, its next commit fails and is repeated.
            Ok(()) if state.new == NewState::Nothing => {
                drop(self.cluster.grain(state.grain.clone()).deactivate().await)
            }
            Ok(()) | Err(StorageError::StaleWriter) => {}
            Err(error) => self.report(error),
        }
        committed.is_err().then(|| state.grain.clone())
    }

    fn report(&self, error: &StorageError) {
        warn_throttled!(self.cluster.original_node(), %error, "failed to remove unused topics; retrying later");
    }
}
