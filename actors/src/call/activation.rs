//! The interface between a node and its activations: [`ActivationHandle`], and the [`Envelope`]s delivered through it.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::deactivation::{Cause, Ending, Start};
use gristmill_core::placement::demand::Demand;
use gristmill_core::placement::memory::{MemoryUse, Reclaim};
use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::{Failure, NotDeliveredReason};
#[cfg(feature = "serde")]
use gristmill_core::transaction::IdempotencyKey;
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, Payload};
use gristmill_transport::{Outcome, Responder};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::call::by_identity::Answer;
use crate::call::metadata::Values;
use crate::call::reserved::{Purpose, is_reserved_name};
use crate::call::{GrainError, Origin, Reply, Reserved};

/// A handle to a local activation. The activation notifies placement when it becomes active and when it ends.
pub(crate) trait ActivationHandle: Debug + Send + Sync {
    /// The identity of the grain.
    fn identity(&self) -> &Arc<ClusterIdentity>;

    /// Records the demand of a lookup. Only [`begin`](Self::begin) makes the activation act on it.
    fn add_demand(&self, _: Demand) {}

    /// Starts the activation, if it has not started yet.
    fn begin(&self) {}

    /// Queues a message, or returns it if it is refused.
    fn deliver(&self, envelope: Envelope) -> Result<(), Refused>;

    /// Queues a message that has waited for this activation. The mailbox capacity does not apply, because the
    /// [`Backlog`](crate::node::Backlog) has its own limit.
    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused>;

    /// Applies the [rule](Cause::rule) of a cause. The activation reports [`Ended`] when it is gone.
    fn end(&self, cause: Cause, start: Start);

    /// The effect of the causes so far.
    fn ending(&self) -> Ending;

    /// Adds to the grain's parcel. Called once when a grain that was active ends, after its last commit.
    fn pack(&self) {}

    /// Called periodically to free memory that an idle grain does not need. Returns whether the idle timeout of its
    /// kind has passed. If so, the grain may already refuse messages and must be drained.
    fn sweep(&self, interval: Duration) -> bool;

    /// Whether the grain needs the last part of a grace period to store or move its state.
    fn needs_reserve(&self) -> bool {
        false
    }

    /// Whether the grain may have loaded stored state.
    fn may_use_storage(&self) -> bool {
        true
    }

    /// Returns what the memory budget needs to know.
    fn memory_use(&self) -> MemoryUse {
        MemoryUse::PLAIN
    }

    /// Asks the grain to give up its memory. If it accepts, it refuses messages and must be drained.
    fn reclaim(&self) -> Reclaim {
        Reclaim::Refused
    }

    /// Fails the local calls whose deadline has passed, and returns the next deadline. Placement calls this when the
    /// handle asks for it.
    fn expire(&self, now: Instant) -> Option<Instant>;

    /// Returns the status for admin reports.
    fn status(&self) -> ActivationStatus;

    /// Whether the caller of the running turn has stopped waiting.
    #[cfg(feature = "serde")]
    fn is_caller_gone(&self) -> bool {
        false
    }

    /// The idempotency keys of the first calls in the mailbox. They serve only for a lookup.
    #[cfg(feature = "serde")]
    fn queued_keys(&self) -> Vec<IdempotencyKey> {
        Vec::new()
    }

    /// Whether local callers need their own timer, because this handle never expires calls.
    fn needs_timers(&self) -> bool {
        false
    }
}

/// A snapshot of an activation.
pub(crate) struct ActivationStatus {
    pub(crate) since: Instant,
    pub(crate) epoch: ActivationEpoch,
    pub(crate) waiting: usize,
    pub(crate) mailbox: usize,
    pub(crate) is_busy: bool,
    /// The reads in flight, which run outside of turns.
    pub(crate) reads: usize,
    pub(crate) is_activating: bool,
    /// A finished turn is not stored yet.
    pub(crate) is_committing: bool,
    /// The method and the start of the running turn.
    pub(crate) running: Option<(SmolStr, Instant)>,
}

/// The end of an activation, which its handle reports to placement once.
#[derive(Debug)]
pub(crate) enum Ended {
    /// The activation failed.
    NotActivated(ActivationId, Unresolved),
    Deactivated(ActivationId, DeactivationReason),
}

/// A refused message and the reason.
pub(crate) type Refused = (NotDeliveredReason, Box<Envelope>);

/// A message for a mailbox. If it is dropped with its [`ReplyTo`], the caller learns that it did not run.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) message: SmolStr,
    pub(crate) data: Payload,
    pub(crate) origin: Origin,
    pub(crate) reply: ReplyTo,
}

/// The reason for a call that is shed. Without a detail, its caller gets `Overloaded` and does not retry, as it would
/// after [`NotDeliveredReason::Overloaded`].
pub(crate) const SHED: NotDeliveredReason = NotDeliveredReason::Expired;

impl Envelope {
    /// Creates a message without an origin or a caller.
    pub(crate) fn new(message: SmolStr, data: Payload) -> Self {
        Self { message, data, origin: Origin::default(), reply: ReplyTo::default() }
    }

    /// Creates a placeholder that holds the position of durable calls in a mailbox.
    pub(crate) fn ticket() -> Self {
        Self::new(Reserved::Ticket.into(), Payload::default())
    }

    pub(crate) fn start() -> Self {
        Self::new(Reserved::Start.into(), Payload::default())
    }

    /// Copies the message and its origin for another reply channel.
    pub(crate) fn copy_for(&self, reply: ReplyTo) -> Self {
        Self { message: self.message.clone(), data: self.data.clone(), origin: self.origin.clone(), reply }
    }

    /// Moves the metadata of an arriving call into its origin. A malformed call stays as it is, and is rejected.
    /// Returns its [whole timeout](super::metadata::with_timeout), if the sender has added that.
    #[inline(always)]
    pub(crate) fn unwrap_metadata(&mut self) -> Option<Duration> {
        #[cold]
        fn unwrap(this: &mut Envelope) -> Option<Duration> {
            let call = this.is(Reserved::WithMetadata).then(|| Values::unwrap(&this.data))??;
            // The wrapper may have only a timeout. The calls of the grain must not be wrapped because of that.
            if call.metadata.needs_wrapping() {
                this.origin.metadata = call.metadata;
            }
            this.message = call.method.into();
            this.data = call.message.into();
            call.timeout
        }
        if self.is_reserved() { unwrap(self) } else { None }
    }

    /// The name and the data with which the message is forwarded to another member.
    pub(crate) fn wrapped(&self) -> (SmolStr, Payload) {
        if self.origin.metadata.needs_wrapping() {
            (Reserved::WithMetadata.into(), self.origin.metadata.wrap(&self.message, &self.data))
        } else {
            (self.message.clone(), self.data.clone())
        }
    }

    /// Whether no caller waits for a reply. A call keeps its [`ReplyTo`] until its turn begins.
    pub(crate) const fn is_one_way(&self) -> bool {
        self.reply.is_none()
    }

    /// Whether this is a message of the library, possibly of a newer version.
    #[inline]
    pub(crate) fn is_reserved(&self) -> bool {
        is_reserved_name(&self.message)
    }

    #[inline]
    pub(crate) fn reserved(&self) -> Option<Reserved> {
        Reserved::of(&self.message)
    }

    #[inline]
    pub(crate) fn is(&self, message: Reserved) -> bool {
        self.message == message.name()
    }

    #[inline]
    pub(crate) fn purpose(&self) -> Option<Purpose> {
        self.reserved().map(Reserved::purpose)
    }

    /// See [`Purpose::Method`].
    #[inline]
    pub(crate) fn wraps_method(&self) -> bool {
        self.purpose() == Some(Purpose::Method)
    }

    /// Whether someone other than a topic or the runner of a job waits for its answer.
    #[inline]
    pub(crate) fn is_direct_call(&self) -> bool {
        self.origin.deadline.is_some() && !matches!(self.purpose(), Some(Purpose::Background | Purpose::Hint))
    }

    /// `None` unless it is a part of an atomic call.
    #[cfg(feature = "serde")]
    pub(crate) fn atomic_header(&self) -> Option<super::atomic::AtomicHeader> {
        if self.is(Reserved::Atomic) { self.data.decode().ok() } else { None }
    }

    /// Whether it is a part of an atomic call that already holds other grains.
    pub(crate) fn is_later_part(&self) -> bool {
        /// A field of an `AtomicCall`, which is cheaper to decode than all of it.
        #[derive(prost::Message)]
        struct EarlierParts {
            #[prost(bytes = "bytes", repeated, tag = "13")]
            results: Vec<bytes::Bytes>,
        }
        self.is(Reserved::Atomic) && self.data.decode().is_ok_and(|earlier: EarlierParts| !earlier.results.is_empty())
    }

    /// Whether it is a part of an atomic call whose attempt had begun before `other` arrived.
    #[cfg(feature = "serde")]
    pub(crate) fn is_part_of_older_call(&self, other: &Self) -> bool {
        let Some((own, other)) = self.origin.deadline.zip(other.origin.deadline) else { return false };
        let arrived_later_by = own.begin.saturating_duration_since(other.begin);
        self.atomic_header().is_some_and(|header| Duration::from_micros(header.age_micros.into()) > arrived_later_by)
    }

    /// The timeout of a call from another node, unless that is known to come from a change, a job or the library.
    #[cold]
    pub(crate) fn timeout_if_external(&self, grain: &ClusterIdentity) -> Option<Duration> {
        let is_from_job = || super::KeyedCall::decode(&self.data).is_some_and(|call| call.job_depth > 0);
        let is_method = !self.is_reserved() || self.wraps_method() && !self.is_later_part() && !is_from_job();
        let is_nested = self.origin.context.as_ref().is_some_and(|context| !context.callers.is_empty());
        let is_external = is_method && !is_nested && !super::reserved::is_reserved_kind(&grain.kind);
        self.origin.deadline.filter(|_| is_external).map(|deadline| deadline.end - deadline.begin)
    }

    /// Whether a change of this grain has led to the call, and waits for it.
    #[cfg(feature = "serde")]
    pub(crate) fn is_awaited_by(&self, grain: &ClusterIdentity) -> bool {
        self.origin.context.as_ref().is_some_and(|context| context.callers.contains(grain))
    }

    /// See [`Purpose::Hint`].
    pub(crate) fn is_hint(&self) -> bool {
        self.purpose() == Some(Purpose::Hint)
    }

    /// Whether this is the placeholder of a typed timer.
    #[inline]
    pub(crate) fn is_tick(&self) -> bool {
        self.is_reserved() && self.is(Reserved::Tick)
    }

    /// The deadline, if the caller is on this node.
    #[inline]
    pub(crate) fn local_deadline(&self) -> Option<Instant> {
        self.origin.deadline.filter(|_| self.reply.is_local()).map(|deadline| deadline.end)
    }

    /// Notifies the caller that the message did not run.
    pub(crate) fn refuse(mut self, reason: NotDeliveredReason) {
        self.reply.take().not_delivered(reason);
    }
}

impl Drop for Envelope {
    #[inline]
    fn drop(&mut self) {
        if self.reply.0.is_some() {
            self.reply.take().not_delivered(NotDeliveredReason::Stopping);
        }
    }
}

/// The result that a local caller receives.
pub(crate) type Answered = Result<Reply, Box<Unanswered>>;

/// The reason why a local call has no reply.
#[derive(Debug)]
pub(crate) enum Unanswered {
    Rejected(GrainError),
    Failed(Failure),
}

/// The reply channel of a call, empty for a one-way message. Dropping it reports an unknown outcome to the caller.
#[derive(Debug, Default)]
pub(crate) struct ReplyTo(Option<ReplyChannel>);

#[derive(Debug)]
enum ReplyChannel {
    Local(oneshot::Sender<Answered>),
    Remote(Responder),
    /// A remote caller that has sent its call [by identity](super::by_identity), and does not know this activation.
    ByIdentity(Box<(Responder, ActivationId)>),
    /// No channel: a one-way message that has been waiting for the next activation since this time.
    Late(Instant),
}

impl ReplyTo {
    pub(crate) const fn local(caller: oneshot::Sender<Answered>) -> Self {
        Self(Some(ReplyChannel::Local(caller)))
    }

    pub(crate) const fn remote(caller: Responder) -> Self {
        Self(Some(ReplyChannel::Remote(caller)))
    }

    pub(crate) fn by_identity(caller: Responder, activation: ActivationId) -> Self {
        Self(Some(ReplyChannel::ByIdentity(Box::new((caller, activation)))))
    }

    /// Marks a one-way message that has been waiting for the next activation since this time.
    pub(crate) const fn late(since: Instant) -> Self {
        Self(Some(ReplyChannel::Late(since)))
    }

    pub(crate) const fn late_since(&self) -> Option<Instant> {
        if let Some(ReplyChannel::Late(since)) = &self.0 { Some(*since) } else { None }
    }

    /// Takes the channel, leaving this empty.
    pub(crate) const fn take(&mut self) -> Self {
        Self(self.0.take())
    }

    pub(crate) const fn is_none(&self) -> bool {
        matches!(self.0, None | Some(ReplyChannel::Late(_)))
    }

    /// Whether the caller has stopped waiting.
    #[inline]
    pub(crate) fn is_cancelled(&self) -> bool {
        match &self.0 {
            Some(ReplyChannel::Local(caller)) => caller.is_closed(),
            Some(ReplyChannel::Remote(caller)) => caller.is_cancelled(),
            Some(ReplyChannel::ByIdentity(caller)) => caller.0.is_cancelled(),
            Some(ReplyChannel::Late(_)) | None => false,
        }
    }

    /// Whether the caller is on this node, where [`ActivationHandle::expire`] enforces its deadline.
    pub(crate) const fn is_local(&self) -> bool {
        matches!(self.0, Some(ReplyChannel::Local(_)))
    }

    #[inline(always)]
    pub(crate) fn answer(mut self, answer: Result<Reply, GrainError>) {
        match (self.0.take(), answer) {
            // Sending fails if the caller has stopped waiting.
            (Some(ReplyChannel::Local(caller)), answer) => {
                drop(caller.send(answer.map_err(|error| Box::new(Unanswered::Rejected(error)))));
            }
            (Some(ReplyChannel::Remote(caller)), answer) => caller.respond(outcome_of_answer(answer)),
            (Some(ReplyChannel::ByIdentity(caller)), answer) => answer_with_location(*caller, answer),
            (Some(ReplyChannel::Late(_)) | None, _) => {}
        }
    }

    pub(crate) fn not_delivered(self, reason: NotDeliveredReason) {
        self.fail(Failure::NotDelivered(reason, String::new()));
    }

    pub(crate) fn fail(mut self, failure: Failure) {
        match self.0.take() {
            Some(ReplyChannel::Local(caller)) => drop(caller.send(Err(Box::new(Unanswered::Failed(failure))))),
            Some(ReplyChannel::Remote(caller)) => caller.respond(outcome_of_failure(failure)),
            Some(ReplyChannel::ByIdentity(caller)) => caller.0.respond(match failure {
                Failure::Unresolved(unresolved) => Answer::Unresolved(unresolved).into_outcome(),
                failure => outcome_of_failure(failure),
            }),
            Some(ReplyChannel::Late(_)) | None => {}
        }
    }
}

#[inline(always)]
fn outcome_of_answer(answer: Result<Reply, GrainError>) -> Outcome {
    match answer {
        Ok(Reply { message, data }) => Outcome::Response { message, data },
        Err(GrainError { code, message, details }) => {
            Outcome::Rejected { code: code.as_str().into(), message, details }
        }
    }
}

#[inline(never)]
fn answer_with_location((caller, activation): (Responder, ActivationId), answer: Result<Reply, GrainError>) {
    caller.respond(Answer::Call(outcome_of_answer(answer), Some(activation)).into_outcome());
}

fn outcome_of_failure(failure: Failure) -> Outcome {
    match failure {
        Failure::NotDelivered(reason, detail) => Outcome::NotDelivered { reason: reason.into(), detail },
        Failure::UnknownOutcome(detail) => Outcome::UnknownOutcome { detail },
        // A remote caller handles lookups and its deadline on its own node.
        Failure::Unresolved(_) | Failure::DeadlinePassed { .. } => {
            Outcome::NotDelivered { reason: Reason::Stopping, detail: String::new() }
        }
    }
}

impl Drop for ReplyTo {
    #[inline]
    fn drop(&mut self) {
        if self.0.is_some() {
            // The rolling upgrade test matches "the grain ended" in the errors of every version.
            self.take().fail(Failure::UnknownOutcome("the grain ended without a reply".into()));
        }
    }
}

#[cfg(all(test, feature = "serde"))]
mod tests {
    use super::*;
    use crate::call::KeyedCall;
    use crate::call::atomic::AtomicCall;
    use crate::call::reserved::TOPIC_KIND;

    fn call(name: &str, data: Payload) -> Envelope {
        let mut call = Envelope::new(name.into(), data);
        call.origin.deadline = Some(crate::call::Deadline { begin: Instant::now(), end: Instant::now() });
        call
    }

    #[test]
    fn wrapped_timeout_adds_no_metadata() {
        let timeout = Duration::from_secs(1);
        let data = crate::call::metadata::with_timeout("add", &Payload::default(), timeout).unwrap();
        let mut call = call(Reserved::WithMetadata.name(), data);
        assert_eq!(call.unwrap_metadata(), Some(timeout));
        assert!(call.message == "add" && call.origin.metadata.is_none());
    }

    #[test]
    fn only_new_calls_of_the_application_are_external() {
        let grain = ClusterIdentity::new("account", "1");
        let is_external = |call: Envelope| call.timeout_if_external(&grain).is_some();
        let plain = || call("add", Payload::default());
        let keyed = |job_depth| call(Reserved::Keyed.name(), KeyedCall { job_depth, ..KeyedCall::default() }.encode());
        let part = |position, job_depth| {
            let results = vec![bytes::Bytes::new(); position];
            call(Reserved::Atomic.name(), Payload::encode(&AtomicCall { job_depth, results, ..AtomicCall::default() }))
        };
        assert_eq!([plain(), keyed(0), part(0, 0)].map(is_external), [true; 3]);

        let one_way = Envelope::new("add".into(), Payload::default());
        let mut nested = plain();
        Arc::make_mut(nested.origin.context.get_or_insert_default()).callers.push(grain.clone());
        let internal =
            [one_way, nested, keyed(1), part(1, 0), part(0, 1), call(Reserved::Job.name(), Payload::default())];
        assert_eq!(internal.map(is_external), [false; 6]);
        assert_eq!(plain().timeout_if_external(&ClusterIdentity::new(TOPIC_KIND, "1")), None);
    }
}
