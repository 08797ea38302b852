//! What the rest of a node knows of a running grain: its [`ActivationHandle`], and the [`Envelope`]s that are delivered there.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, Payload};
use gristmill_transport::{Outcome, Responder};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::call::reserved::{BEGIN, TICKET, WAKE};
use crate::call::{GrainError, Origin, Reply};

/// The way to a grain of this node. It reports to the placement when the grain is active, and when it has ended.
pub(crate) trait ActivationHandle: Debug + Send + Sync {
    /// The name of the grain.
    fn identity(&self) -> &Arc<ClusterIdentity>;

    /// Activates the grain, if that has not begun yet.
    fn begin(&self) {}

    /// Queues a message. One that is refused comes back.
    fn deliver(&self, envelope: Envelope) -> Result<(), Refused>;

    /// The same for a message that has waited for this activation. It is not refused because the mailbox is full, since
    /// a [`Backlog`](crate::node::Backlog) has a bound of its own.
    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused>;

    /// Refuses new messages from now on, handles what is queued, deactivates, and reports [`Ended`].
    fn drain(&self, reason: DeactivationReason);

    /// Takes no messages any more, answers all callers, ends the running turn at its next await, and reports [`Ended`].
    /// Does not deactivate. A grain that has nothing to do may stay until the next [`drain`](Self::drain).
    fn stop(&self);

    /// Called at regular intervals. Frees what an idle grain does not need. Returns whether the grain was idle for as
    /// long as its kind allows, and has to be drained: it may take no messages any more.
    fn sweep(&self, every: Duration) -> bool;

    /// Ends the calls of this node whose deadline has passed, and returns the next deadline. The handle asks the
    /// placement when it needs this.
    fn expire(&self, now: Instant) -> Option<Instant>;

    /// What an operator wants to know.
    fn status(&self) -> ActivationStatus;

    /// Whether the handle never expires calls, so that callers of this node need a timer.
    fn needs_timers(&self) -> bool {
        false
    }
}

/// An activation at one moment.
pub(crate) struct ActivationStatus {
    pub(crate) since: Instant,
    pub(crate) epoch: ActivationEpoch,
    pub(crate) waiting: usize,
    pub(crate) mailbox: usize,
    pub(crate) is_busy: bool,
}

/// What a handle reports to the placement of its node, once.
#[derive(Debug)]
pub(crate) enum Ended {
    /// It did not activate, for this reason.
    NotActivated(ActivationId, Unresolved),
    Deactivated(ActivationId, DeactivationReason),
}

/// A message that was not taken in, and why.
pub(crate) type Refused = (NotDeliveredReason, Box<Envelope>);

/// A message on its way into a mailbox. If it is dropped with its [`ReplyTo`], the caller is told that it did not run.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) message: SmolStr,
    pub(crate) data: Payload,
    pub(crate) origin: Origin,
    pub(crate) reply: ReplyTo,
}

impl Envelope {
    /// Holds the position of durable calls in a mailbox.
    pub(crate) fn ticket() -> Self {
        let (data, origin) = (Payload::default(), Origin::default());
        Self { message: SmolStr::new_static(TICKET), data, origin, reply: ReplyTo::default() }
    }

    /// Whether no caller waits for an answer. Until its turn begins, a call has its [`ReplyTo`].
    pub(crate) const fn is_one_way(&self) -> bool {
        self.reply.is_none()
    }

    /// Whether it is a message of the library itself.
    #[inline]
    pub(crate) fn is_own(&self) -> bool {
        self.message.as_bytes().first() == Some(&BEGIN)
    }

    /// Whether it is worth nothing to another activation, which looks for durable calls by itself.
    pub(crate) fn is_hint(&self) -> bool {
        self.is_own() && [TICKET, WAKE].contains(&&*self.message)
    }

    /// When a caller on this node gives up.
    #[inline]
    pub(crate) fn local_deadline(&self) -> Option<Instant> {
        self.origin.deadline.filter(|_| self.reply.is_local()).map(|deadline| deadline.end)
    }

    /// Tells the caller that the message did not run.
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

/// What a caller on this node gets.
pub(crate) type Answered = Result<Reply, Box<Unanswered>>;

/// Why there is no reply.
#[derive(Debug)]
pub(crate) enum Unanswered {
    Rejected(GrainError),
    Failed(Failure),
}

/// The way back to a caller, none for a one-way message. Dropped, it tells the caller that the outcome is unknown.
#[derive(Debug, Default)]
pub(crate) struct ReplyTo(Option<Way>);

#[derive(Debug)]
enum Way {
    Local(oneshot::Sender<Answered>),
    Remote(Responder),
    /// None, for a one-way message that has waited for another activation since then.
    Late(Instant),
}

impl ReplyTo {
    pub(crate) const fn local(caller: oneshot::Sender<Answered>) -> Self {
        Self(Some(Way::Local(caller)))
    }

    pub(crate) const fn remote(caller: Responder) -> Self {
        Self(Some(Way::Remote(caller)))
    }

    /// Of a one-way message that waits for another activation since this time.
    pub(crate) const fn late(since: Instant) -> Self {
        Self(Some(Way::Late(since)))
    }

    pub(crate) const fn late_since(&self) -> Option<Instant> {
        if let Some(Way::Late(since)) = &self.0 { Some(*since) } else { None }
    }

    /// Leaves none behind.
    pub(crate) const fn take(&mut self) -> Self {
        Self(self.0.take())
    }

    pub(crate) const fn is_none(&self) -> bool {
        matches!(self.0, None | Some(Way::Late(_)))
    }

    /// Whether the caller has gone.
    #[inline]
    pub(crate) fn is_cancelled(&self) -> bool {
        match &self.0 {
            Some(Way::Local(caller)) => caller.is_closed(),
            Some(Way::Remote(caller)) => caller.is_cancelled(),
            Some(Way::Late(_)) | None => false,
        }
    }

    /// Whether the caller is on this node, where [`ActivationHandle::expire`] keeps its deadline.
    pub(crate) const fn is_local(&self) -> bool {
        matches!(self.0, Some(Way::Local(_)))
    }

    #[inline(always)]
    pub(crate) fn answer(mut self, answer: Result<Reply, GrainError>) {
        match (self.0.take(), answer) {
            // Sending fails if the caller has gone.
            (Some(Way::Local(caller)), answer) => {
                drop(caller.send(answer.map_err(|error| Box::new(Unanswered::Rejected(error)))));
            }
            (Some(Way::Remote(caller)), Ok(Reply { message, data })) => {
                caller.respond(Outcome::Response { message, data });
            }
            (Some(Way::Remote(caller)), Err(GrainError { code, message, details })) => {
                caller.respond(Outcome::Rejected { code: code.as_str().into(), message, details });
            }
            (Some(Way::Late(_)) | None, _) => {}
        }
    }

    pub(crate) fn not_delivered(self, reason: NotDeliveredReason) {
        self.fail(Failure::NotDelivered(reason, String::new()));
    }

    pub(crate) fn fail(mut self, failure: Failure) {
        match self.0.take() {
            Some(Way::Local(caller)) => drop(caller.send(Err(Box::new(Unanswered::Failed(failure))))),
            Some(Way::Remote(caller)) => caller.respond(match failure {
                Failure::NotDelivered(reason, detail) => Outcome::NotDelivered { reason: reason.into(), detail },
                Failure::UnknownOutcome(detail) => Outcome::UnknownOutcome { detail },
                // These callers wait for the activation, and for their deadline, on their own node.
                Failure::Unresolved(_) | Failure::DeadlinePassed { .. } => {
                    Outcome::NotDelivered { reason: Reason::Stopping, detail: String::new() }
                }
            }),
            Some(Way::Late(_)) | None => {}
        }
    }
}

impl Drop for ReplyTo {
    #[inline]
    fn drop(&mut self) {
        if self.0.is_some() {
            self.take().fail(Failure::UnknownOutcome("the grain ended without an answer".into()));
        }
    }
}
