//! Retries and discards the durable calls and jobs that match a filter.
//!
//! A grain that has already read a discarded call fails its next commit. So does the grain of a discarded job, if it is
//! active in a version of the program that has no jobs.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use gristmill_core::transaction::inspection::{Command, Filter, Listed, Refusal};
use gristmill_core::transaction::job::Position;
use gristmill_core::transaction::keys;
use gristmill_storage::Commit;
use prost::Message;
use tokio::time::{Instant, timeout_at};

use super::error::InspectError;
use super::jobs;
use super::list::{Match, search};
use super::remarks;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::change::change;
use crate::runtime::clock::wall_clock;

/// The number of calls and jobs that one request changes.
const BATCH: usize = 250;

/// Shorter than the timeout of the request, which would lose the number of calls that were changed.
const BATCH_TIMEOUT: Duration = Duration::from_secs(45);

/// The number of grains whose calls are changed concurrently.
const CONCURRENT_GRAINS: usize = 32;

const MAX_REMARKS: usize = 3;

/// A command for the next batch of matches.
#[derive(Clone, PartialEq, Message)]
pub struct CallCommand {
    /// The calls to change.
    #[prost(message, required, tag = "1")]
    pub filter: Filter,
    /// The [`next`](Changed::next) of the previous batch; empty for the first.
    #[prost(bytes = "bytes", tag = "2")]
    pub after: Bytes,
    /// Discards the calls instead of retrying them.
    #[prost(bool, tag = "3")]
    pub discards: bool,
}

/// The result of a [`CallCommand`].
#[derive(Clone, PartialEq, Message)]
pub struct Changed {
    /// The number of calls and jobs that were retried or discarded.
    #[prost(uint64, tag = "4")]
    pub count: u64,
    /// The number of those that were handled or changed in the meantime, or for which the command is refused.
    #[prost(uint64, tag = "5")]
    pub skipped: u64,
    /// `None` after the last batch.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub next: Option<Bytes>,
    /// The first error. The rest of the batch was still attempted.
    #[prost(oneof = "InspectError", tags = "1, 2, 3")]
    pub error: Option<InspectError>,
    /// Why the command is refused for one of the skipped calls.
    #[prost(string, optional, tag = "7")]
    pub refusal: Option<String>,
    /// A few sentences on the effect, such as why retried calls cannot run.
    #[prost(string, repeated, tag = "12")]
    pub remarks: Vec<String>,
}

impl Changed {
    /// Adds the result of another part of the command.
    pub fn add(&mut self, other: Self) {
        self.count += other.count;
        self.skipped += other.skipped;
        self.error = self.error.take().or(other.error);
        self.refusal = self.refusal.take().or(other.refusal);
        self.add_remarks(other.remarks);
    }

    fn add_remarks(&mut self, remarks: impl IntoIterator<Item = String>) {
        for remark in remarks {
            if self.remarks.len() < MAX_REMARKS && !self.remarks.contains(&remark) {
                self.remarks.push(remark);
            }
        }
    }
}

impl CallCommand {
    pub(super) async fn execute(self, cluster: &ClusterContext, storage: &Store) -> Result<Changed, InspectError> {
        let deadline = Instant::now() + BATCH_TIMEOUT;
        let (matches, next) = search(storage, &self.filter, self.after.clone(), BATCH).await?;
        let mut all = Changed { next, ..Changed::default() };
        let mut matches = self.permitted(matches, &mut all);

        // Dead letters are stored by id. Sorting restores their order as far as their times tell it.
        matches.sort_by_cached_key(|it| (it.entry.holder().map(|grain| (grain.kind, grain.identity)), it.item.sent));
        let grains = matches.chunk_by(|one, other| one.entry.holder() == other.entry.holder());
        let grains: Vec<_> = grains.map(|matches| self.change_grain(cluster, storage, matches, deadline)).collect();
        let results: Vec<_> = stream::iter(grains).buffer_unordered(CONCURRENT_GRAINS).collect().await;

        for changed in results {
            all.add(changed);
        }
        Ok(all)
    }

    /// Skips the matches for which the command would strand work.
    fn permitted(&self, matches: Vec<Match>, changed: &mut Changed) -> Vec<Match> {
        let mut permitted = Vec::new();
        for found in matches {
            let checked = if self.discards { found.item.check_discard(&self.filter) } else { found.item.check_retry() };
            match checked {
                Ok(()) => permitted.push(found),
                Err(refusal) => {
                    changed.skipped += 1;
                    changed.refusal = Some(refusal.to_string());
                    // Its retry still ends the backoffs of the grain's other jobs.
                    if refusal == Refusal::JobIsNotFailing && found.entry.call.failures > 0 {
                        permitted.push(found);
                    }
                }
            }
        }
        permitted
    }

    /// The matches are stored by one grain.
    async fn change_grain(
        &self,
        cluster: &ClusterContext,
        storage: &Store,
        matches: &[Match],
        deadline: Instant,
    ) -> Changed {
        let mut changed = Changed::default();
        let (jobs, calls): (Vec<_>, Vec<_>) = matches.iter().partition(|it| it.entry.is_wake_up());
        let late = || InspectError::Failed("the storage backend or a grain is too slow: repeat the command".into());
        let change_all = async {
            if Instant::now() >= deadline {
                return Err(late());
            }
            if !calls.is_empty() {
                let command =
                    Command { calls: calls.iter().map(|it| Listed::new(&it.entry)).collect(), discards: self.discards };
                change(cluster, &command, &mut changed.count).await?;
                changed.skipped = (calls.len() as u64).saturating_sub(changed.count);
            }
            if self.discards {
                self.discard_jobs(cluster, storage, &jobs, &mut changed).await
            } else {
                retry_jobs(storage, &jobs, &mut changed).await
            }
        };
        changed.error = timeout_at(deadline, change_all).await.unwrap_or_else(|_| Err(late())).err();

        if !self.discards
            && let Some(holder) = matches.first().and_then(|it| it.entry.holder())
        {
            changed.add_remarks(remarks::wake(cluster, &holder, deadline).await);
        }
        if changed.count > 0 {
            let remark =
                |item| if self.discards { remarks::of_discard(item) } else { remarks::of_retry(cluster, item) };
            changed.add_remarks(calls.iter().filter_map(|call| remark(&call.item)));
        }
        changed
    }

    /// The matches are jobs of one grain.
    async fn discard_jobs(
        &self,
        cluster: &ClusterContext,
        storage: &Store,
        jobs: &[&Match],
        changed: &mut Changed,
    ) -> Result<(), InspectError> {
        for job in jobs {
            // A job that was selected because it fails is spared if it has recovered.
            let failures = if self.filter.status.is_some() { job.item.attempts } else { 0 };
            if jobs::discard(cluster, storage, &job.item, Position { steps: job.item.steps, failures }).await? {
                changed.count += 1;
            } else {
                changed.skipped += 1;
            }
        }
        Ok(())
    }
}

/// The matches are jobs of one grain, or its wake-up.
async fn retry_jobs(storage: &Store, jobs: &[&Match], changed: &mut Changed) -> Result<(), InspectError> {
    let Some(Match { entry: wake_up, .. }) = jobs.first() else { return Ok(()) };
    let count = jobs.iter().filter(|job| job.item.check_retry().is_ok()).count() as u64;
    // Any turn may rewrite the wake-up, but it exists for as long as the grain has jobs.
    if storage.first_rows(keys::only(wake_up.key.clone()), 1).await?.is_empty() {
        changed.skipped += count;
    } else {
        storage.commit(&Commit::new(None, wake_up.end_backoffs(wall_clock()))).await?;
        changed.count += count;
    }
    Ok(())
}
