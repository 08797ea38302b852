//! One search for the grains of an erasure, which deletes or counts them page by page.

use std::fmt::Display;

use bytes::Bytes;
use futures_util::future::join_all;
use gristmill_core::transaction::erasure::Finding;
use gristmill_core::transaction::inspection::Command;
use gristmill_core::work::retry::shortest_backoff;
use gristmill_messages::{ClusterIdentity, MemberId};
use tokio::time::sleep;

use super::error::ErasureError;
use super::progress::Progress;
use crate::call::schema::inspection::{
    ActivationPage, ActivationSearch, BatchResult, ErasureBatch, ErasureScope, FailedDeletion, Source, StoragePage,
    StorageSearch,
};
use crate::node::context::ClusterContext;
use crate::persistence::inspect::{InspectError, Inspector};
use crate::runtime::boxed::BoxFuture;
use crate::system::admin::request::{AdminRequest, AdminRequestBody, ReportError, ask};

/// The number of grains that are changed concurrently.
const BATCH: usize = 64;

/// An erasure stops once this many deletions of a pass have failed.
const MAX_FAILURES: usize = 4 * BATCH;

/// Their backoffs add up to about a minute, which outlasts a failover or a shutdown.
const MAX_RETRIES: u32 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Count,
    Delete,
    /// See [`Passes::interrupts_calls`](gristmill_core::transaction::erasure::Passes::interrupts_calls).
    InterruptAndDelete,
}

pub(super) struct Pass<'a> {
    cluster: &'a ClusterContext,
    inspector: Inspector,
    scope: &'a ErasureScope,
    mode: Mode,
    progress: &'a mut Progress,
    pub(super) finding: Finding,
    /// A grain to which the finding applies.
    example: ClusterIdentity,
    /// This pass does not try them again.
    failures: Vec<FailedDeletion>,
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        cluster: &'a ClusterContext,
        scope: &'a ErasureScope,
        mode: Mode,
        progress: &'a mut Progress,
    ) -> Self {
        Self {
            cluster,
            inspector: Inspector(cluster.clone()),
            scope,
            mode,
            progress,
            finding: Finding::Nothing,
            example: ClusterIdentity::default(),
            failures: Vec::new(),
        }
    }

    /// Most grains have a record, so the later searches find little. They follow the path of a scheduled call, so that
    /// a call which advances in the meantime is found further along.
    pub(super) fn run(&mut self) -> BoxFuture<'_, Result<(), ErasureError>> {
        Box::pin(async move {
            self.search_each_kind(Source::Records).await?;
            self.search_storage(self.scope, Source::OtherSchedules).await?;
            self.search_storage(self.scope, Source::Inboxes).await?;
            self.search_hosts().await?;
            self.search_storage(self.scope, Source::OtherRows).await?;
            self.search_each_kind(Source::RecordsAndReminders).await
        })
    }

    /// The error of an erasure that gives up in this pass.
    pub(super) fn error(&self) -> ErasureError {
        match self.failures.first().cloned() {
            Some(FailedDeletion { grain, error }) => ErasureError::NotDeleted { grain, reason: error },
            None => ErasureError::Recreated(self.example.clone()),
        }
    }

    async fn search_each_kind(&mut self, source: Source) -> Result<(), ErasureError> {
        for kind in &self.scope.kinds {
            self.search_storage(&ErasureScope { kinds: vec![kind.clone()], ..self.scope.clone() }, source).await?;
        }
        Ok(())
    }

    async fn search_storage(&mut self, scope: &ErasureScope, source: Source) -> Result<(), ErasureError> {
        let mut remaining = Some(Bytes::new());
        while let Some(cursor) = remaining {
            let search = StorageSearch { scope: scope.clone(), source: source.into(), cursor };
            let StoragePage { grains, cancellations, next } = retry(|| self.inspector.search(search.clone())).await?;
            self.note(Finding::StoredData, &grains);
            if source == Source::OtherSchedules {
                let calls = self.cancel(&cancellations).await?;
                self.count(Vec::new(), calls);
            } else {
                if self.mode == Mode::InterruptAndDelete {
                    self.cancel(&cancellations).await?;
                }
                self.delete(grains).await?;
            }
            remaining = next;
        }
        Ok(())
    }

    /// Starts again if the hosts change, because grains may have moved to one that was already asked.
    async fn search_hosts(&mut self) -> Result<(), ErasureError> {
        let mut searched = Vec::new();
        while searched != hosts(self.cluster, self.scope) {
            searched = hosts(self.cluster, self.scope);
            for host in &searched {
                self.search_host(*host).await?;
            }
        }
        Ok(())
    }

    async fn search_host(&mut self, host: MemberId) -> Result<(), ErasureError> {
        let mut search = ActivationSearch { scope: self.scope.clone(), before: None };
        loop {
            let ActivationPage { grains, next, .. } = retry(|| activations(self.cluster, host, search.clone())).await?;
            self.note(Finding::Activation, &grains);
            self.delete(grains).await?;
            if next.is_none() {
                return Ok(());
            }
            search.before = next;
        }
    }

    /// Returns the number of calls.
    async fn cancel(&self, cancellations: &[Command]) -> Result<u64, ErasureError> {
        let mut calls = 0;
        for batch in cancellations.chunks(BATCH) {
            let batch = ErasureBatch { cancellations: batch.to_vec(), grains: Vec::new() };
            calls += self.execute(&batch).await?.cancelled_calls;
        }
        Ok(calls)
    }

    async fn delete(&mut self, mut grains: Vec<ClusterIdentity>) -> Result<(), ErasureError> {
        grains.retain(|grain| !self.has_failed(grain));
        for batch in grains.chunks(BATCH) {
            let mut batch = ErasureBatch { cancellations: Vec::new(), grains: batch.to_vec() };
            for failure in self.execute(&batch).await?.failures {
                self.finding = Finding::Failure;
                self.failures.push(failure);
            }
            batch.grains.retain(|grain| !self.has_failed(grain));
            self.count(batch.grains, 0);
            if self.failures.len() >= MAX_FAILURES {
                return Err(self.error());
            }
        }
        Ok(())
    }

    async fn execute(&self, batch: &ErasureBatch) -> Result<BatchResult, InspectError> {
        if self.mode == Mode::Count {
            let cancelled_calls = batch.cancellations.iter().map(|command| command.calls.len() as u64).sum();
            return Ok(BatchResult { cancelled_calls, failures: Vec::new() });
        }
        retry(|| self.inspector.erase_batch(batch.clone())).await
    }

    fn has_failed(&self, grain: &ClusterIdentity) -> bool {
        self.failures.iter().any(|failure| failure.grain == *grain)
    }

    fn note(&mut self, finding: Finding, grains: &[ClusterIdentity]) {
        if let Some(grain) = grains.first().filter(|_| finding > self.finding) {
            self.finding = finding;
            self.example = grain.clone();
        }
    }

    fn count(&mut self, grains: Vec<ClusterIdentity>, scheduled_calls: u64) {
        self.progress.add(grains, scheduled_calls);
        if self.mode != Mode::Count {
            self.progress.log_if_due(self.cluster.current_node());
        }
    }
}

/// Fails if a host is too old to list its activations, so that such an erasure deletes nothing.
pub(super) async fn check_hosts(cluster: &ClusterContext, scope: &ErasureScope) -> Result<(), InspectError> {
    let empty_page = |host| activations(cluster, host, ActivationSearch { scope: scope.clone(), before: Some(0) });
    let mut errors =
        join_all(hosts(cluster, scope).into_iter().map(empty_page)).await.into_iter().filter_map(Result::err);
    errors.find(|error| matches!(error, InspectError::Unsupported(_))).map_or(Ok(()), Err)
}

fn hosts(cluster: &ClusterContext, scope: &ErasureScope) -> Vec<MemberId> {
    let topology = cluster.topology();
    let members = topology.members().iter().chain(topology.leaving());
    members.filter(|member| scope.is_hosted_by(member)).map(|member| member.id).collect()
}

async fn activations(
    cluster: &ClusterContext,
    host: MemberId,
    search: ActivationSearch,
) -> Result<ActivationPage, InspectError> {
    let response = ask(cluster.current_node(), host, AdminRequest::new(AdminRequestBody::Activations(search))).await;
    match response.map(|response| response.activations.unwrap_or_default()) {
        // A client does not know that host, and cannot ask it.
        Ok(page) if page.has_leaving_host => Err(InspectError::Failed("a host of the grains is still leaving".into())),
        Ok(page) => Ok(page),
        Err(ReportError::NoMember(_)) => Ok(ActivationPage::default()),
        Err(error) => Err(listing_error(host, &error)),
    }
}

/// A member that does not know the request refuses it with the text of [`ReportError::OlderVersion`].
fn listing_error(host: impl Display, error: &ReportError) -> InspectError {
    if error.to_string().contains(&ReportError::OlderVersion.to_string()) {
        InspectError::older_version()
    } else {
        InspectError::Failed(format!("the member {host} did not list its grains: {error}"))
    }
}

async fn retry<T, F: Future<Output = Result<T, InspectError>>>(request: impl Fn() -> F) -> Result<T, InspectError> {
    for failures in 1..=MAX_RETRIES {
        match request().await {
            Err(InspectError::Failed(_)) => sleep(shortest_backoff(failures)).await,
            result => return result,
        }
    }
    request().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_of_version_0_1_4_is_not_retried() {
        let error = |text: &str| listing_error("host", &ReportError::Unanswered(text.into()));
        let refusal = "the member runs an older version of Gristmill, which does not support admin requests";
        assert!(matches!(error(refusal), InspectError::Unsupported(_)));
        assert!(matches!(error("the connection was closed"), InspectError::Failed(_)));
    }
}
