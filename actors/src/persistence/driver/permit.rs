//! Gets the permits for a durable call. Its ticket leaves the mailbox meanwhile, so that callers do not wait with it.

use std::num::NonZeroUsize;
use std::sync::Arc;

use gristmill_core::work::concurrency::PermitId;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

use super::{Continuation, Driver, DriverState, Input};
use crate::node::{Limited, Permit};
use crate::runtime::tasks::spawn_boxed_on;

/// Lets one turn run. It is dropped when that turn is stored, because a crash until then counts against its call.
pub(crate) struct TurnPermit {
    /// The highest number of crashes that the call may have.
    deaths: u32,
    _of_kind: Option<Permit>,
    /// Closing it ends the task that holds the permit for isolation.
    _isolation: Option<oneshot::Receiver<()>>,
}

/// Lets the topics of a grain request one permit at a time, since it can use only one. It holds the request of a
/// message that has stopped waiting, whose position the next one takes.
pub(super) type MessageQueue = Mutex<Option<PermitId>>;

/// Lets one message of a topic run.
pub(crate) struct MessagePermit {
    _of_kind: Permit,
    _queue: OwnedMutexGuard<Option<PermitId>>,
}

/// Whether the next durable call may begin.
enum Admission {
    /// With the permit, if it needs one.
    Granted(Option<Box<TurnPermit>>),
    /// The ticket returns to the mailbox when there is a permit.
    Deferred { deaths: u32 },
}

impl Driver {
    /// Requests a permit under the kind's limit for durable calls.
    pub(crate) fn request_permit(&self, limit: NonZeroUsize) -> Permit {
        self.cluster.instance().permits.request(self.limited(), limit)
    }

    /// Waits for the permit of a message. If this is cancelled, the grain keeps its position among those that wait.
    pub(crate) async fn message_permit(&self, limit: NonZeroUsize) -> MessagePermit {
        let queue = Arc::clone(self.lock().message_queue.get_or_insert_default());
        let mut request = queue.lock_owned().await;
        let permit = match *request {
            Some(id) => self.cluster.instance().permits.renew(self.limited(), id),
            None => self.request_permit(limit),
        };
        *request = Some(permit.id());
        permit.granted().await;
        *request = None;
        MessagePermit { _of_kind: permit, _queue: request }
    }

    /// Whether a durable call or a message waits outside the mailbox.
    pub(crate) fn awaits_permit(&self) -> bool {
        let inner = self.lock();
        inner.awaited_permit.is_some() || inner.message_queue.as_ref().is_some_and(|queue| Arc::strong_count(queue) > 1)
    }

    /// Keeps a permit until the running turn is stored.
    pub(crate) fn hold_permit(&self, permit: Permit) {
        self.turn(|turn| turn.permit = Some(TurnPermit::of_kind(permit)));
    }

    /// Passes the ticket to the machine, and returns the permit for its turn. `None` if the ticket has to wait.
    pub(super) fn submit_ticket(
        self: &Arc<Self>,
        limit: Option<NonZeroUsize>,
    ) -> Option<(Continuation, Option<Box<TurnPermit>>)> {
        let mut inner = self.lock();
        match self.admit_next_call(&mut inner, limit) {
            Admission::Granted(permit) => Some((self.submit(inner, Input::Ticket), permit)),
            Admission::Deferred { deaths } => {
                let (sender, receiver) = oneshot::channel();
                inner.awaited_permit = Some(receiver);
                inner.machine.defer_ticket();
                drop(inner);
                spawn_boxed_on(&self.cluster.instance().runtime, Arc::clone(self).await_permit(deaths, limit, sender));
                None
            }
        }
    }

    fn limited(&self) -> Limited {
        Limited::DurableCalls(self.grain.kind.clone())
    }

    fn admit_next_call(&self, inner: &mut DriverState, limit: Option<NonZeroUsize>) -> Admission {
        let awaited = inner.awaited_permit.take().and_then(|mut permit| permit.try_recv().ok());
        let next = inner.machine.next_call().filter(|call| call.runs_user_code());
        let Some(deaths) = next.map(|call| call.deaths) else { return Admission::Granted(None) };
        // Another call may have become the next one during the wait.
        if let Some(permit) = awaited.filter(|permit| permit.deaths >= deaths) {
            return Admission::Granted(Some(permit));
        }
        if deaths == 0 {
            let permit = limit.map(|limit| self.request_permit(limit));
            if permit.as_ref().is_none_or(Permit::is_granted) {
                return Admission::Granted(permit.map(TurnPermit::of_kind));
            }
        }
        Admission::Deferred { deaths }
    }

    async fn await_permit(
        self: Arc<Self>,
        deaths: u32,
        limit: Option<NonZeroUsize>,
        mut sender: oneshot::Sender<Box<TurnPermit>>,
    ) {
        let acquire = async {
            let isolation = self.cluster.instance().permits.isolate(deaths).await;
            let of_kind = limit.map(|limit| self.request_permit(limit));
            if let Some(permit) = &of_kind {
                permit.granted().await;
            }
            (isolation, of_kind)
        };
        let (isolation, of_kind) = tokio::select! {
            biased;
            () = sender.closed() => return,
            permits = acquire => permits,
        };

        let (mut turn, receiver) = oneshot::channel();
        // Sending fails if the activation has ended.
        drop(sender.send(Box::new(TurnPermit { deaths, _of_kind: of_kind, _isolation: Some(receiver) })));
        self.enqueue_ticket();
        let Some(isolation) = isolation else { return };
        tokio::select! {
            biased;
            () = turn.closed() => {}
            () = isolation.preempted() => {}
        }
    }
}

impl TurnPermit {
    fn of_kind(permit: Permit) -> Box<Self> {
        Box::new(Self { deaths: 0, _of_kind: Some(permit), _isolation: None })
    }
}
