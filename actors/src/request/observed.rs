use tokio::time::Instant;

use super::message::Expect;
use super::{GrainRef, RequestError};
use crate::call::Running;
use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_name;
use crate::call::trace::{CallSpan, Relation, Side};
use crate::node::Node;
use crate::telemetry::statistics::KindCounters;

/// Records the metrics and span of one call. If it is dropped before the outcome is set, the call counts as cancelled.
pub(super) struct Observed<'a> {
    counters: Option<&'a KindCounters>,
    /// None for a one-way message.
    pub(super) begun: Option<Instant>,
    outcome: Outcome,
    pub(super) span: Option<Box<CallSpan>>,
}

impl GrainRef {
    #[inline]
    pub(super) fn observe<'a>(&self, node: &'a Node, method: &str, expect: Expect, now: Instant) -> Observed<'a> {
        let (side, begun) = match expect {
            Expect::Reply => (Side::Client, Some(now)),
            Expect::Nothing => (Side::Producer, None),
        };
        let span = if node.config.propagator.is_some() { self.span(side, method) } else { None };
        Observed { counters: self.counters(node, method), begun, outcome: Outcome::Cancelled, span }
    }

    /// The trace context of a durable call that no turn sends; may be empty.
    pub(crate) fn trace_of_durable_call(&self, method: &str) -> String {
        match self.span(Side::Producer, method) {
            Some(span) => span.context,
            None if self.trace.is_empty() => Running::trace(),
            None => self.trace.to_string(),
        }
    }

    fn span(&self, side: Side, method: &str) -> Option<Box<CallSpan>> {
        let is_one_way = matches!(side, Side::Producer);
        let loops = is_one_way && self.trace.is_empty() && Running::loops(self.cluster.id(), &self.identity);
        let link = loops.then(Running::trace);
        let relation = link.as_deref().map_or(Relation::ChildOf(&self.trace), Relation::LinkedTo);
        self.cluster.span(side, &self.identity, method, relation)
    }

    /// Returns `None` for reserved messages, and if metrics are disabled.
    #[inline]
    pub(super) fn counters<'a>(&self, node: &'a Node, method: &str) -> Option<&'a KindCounters> {
        if !node.telemetry.metrics.is_on() || is_reserved_name(method) {
            return None;
        }
        node.telemetry.statistics.calls.counters(&self.slot, &self.identity, || node.owner(&self.identity).is_some())
    }
}

impl Observed<'_> {
    #[inline]
    pub(super) const fn succeeded(&mut self) {
        self.outcome = if self.begun.is_some() { Outcome::Ok } else { Outcome::Sent };
    }

    #[cold]
    pub(super) fn failed(&mut self, grain: &GrainRef, method: &str, error: RequestError) -> RequestError {
        self.outcome = match &error {
            RequestError::Rejected(error) => Outcome::of(error),
            RequestError::Overloaded => Outcome::Overloaded,
            RequestError::DeadlineExceeded { .. } => Outcome::DeadlineExceeded,
            error if error.may_have_run() => Outcome::UnknownOutcome,
            _ => Outcome::NotDelivered,
        };
        if let Some(span) = &self.span {
            span.failed(self.outcome, &error);
        }
        // Errors that a grain returns are recorded by its own member.
        if self.counters.is_some() && !matches!(error, RequestError::Rejected(_) | RequestError::NotRunning) {
            grain.cluster.original_node().telemetry.failure(&grain.identity, method, self.outcome, &error);
        }
        error
    }
}

impl Drop for Observed<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(counters) = self.counters {
            counters.add(self.outcome, self.begun.map(|begun| begun.elapsed()));
        }
    }
}
