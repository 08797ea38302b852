//! Gets the permits for background work. Its messages wait outside the mailbox, so that callers do not wait with them.
//!
//! A grain has at most one request for each type of message: the ticket of its durable calls, the messages of topics,
//! and the requests of jobs. When that is granted, a [`Reserved::Permitted`] in the mailbox brings the messages back,
//! in order.

use std::collections::VecDeque;
use std::mem::take;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::job::{is_for_jobs, job_name};
use gristmill_messages::Payload;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::Driver;
use super::permit::{LimitPermits, TurnPermit};
use super::pipeline::WaitingMessages;
use crate::call::{Envelope, Reply, ReplyTo, Reserved, ReservedReply};
use crate::node::{Limited, Permit, Work};
use crate::runtime::tasks::spawn_boxed_on;

/// How long the message of a topic waits before the topic is asked to send it again. The topic waits for 30 s.
const RESEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The permits that an item of background work needs.
#[derive(Default)]
pub(crate) struct Needs {
    /// Its queue in the admission controller. `None` if it must not wait for the backend.
    pub(crate) method: Option<SmolStr>,
    /// The kind's limit for durable calls, if it runs user code.
    pub(crate) limit: Option<NonZeroUsize>,
    /// The crashes that it may have caused.
    pub(crate) deaths: u32,
}

impl Driver {
    /// What the ticket needs for the next durable call.
    pub(crate) fn needs_of_ticket(&self, limit: Option<NonZeroUsize>) -> Needs {
        let inner = self.pipeline.lock();
        let Some(call) = inner.machine.next_call() else { return Needs::default() };
        let method = Some(SmolStr::new(if is_for_jobs(&call.method) { Work::JOBS } else { job_name(&call.method) }));
        if call.runs_user_code() {
            Needs { method, limit, deaths: call.deaths }
        } else {
            Needs { method, ..Needs::default() }
        }
    }

    /// Gives the next turn its permits, if that needs no wait. `granted` is what the message has waited for.
    pub(crate) fn try_admit(&self, message: &Envelope, needs: &Needs, granted: Option<TurnPermit>) -> bool {
        let mut inner = self.pipeline.lock();
        let is_free = needs.method.is_none() && needs.limit.is_none();
        // Another message may have become the first one during the wait.
        inner.permit = match granted.filter(|permit| permit.covers(needs)) {
            Some(permit) => Some(permit),
            None if !is_free && inner.waiting.iter().any(|waiting| waiting.name == message.message) => None,
            None => self.try_acquire(needs, !inner.machine.is_settled()),
        };
        inner.permit.is_some()
    }

    /// Makes a message wait that was not [admitted](Self::try_admit).
    pub(crate) fn defer(self: &Arc<Self>, message: &Envelope, caller: ReplyTo, needs: Needs) {
        let mut inner = self.pipeline.lock();
        inner.machine.defer_ticket();
        let message = message.copy_for(caller);
        if let Some(waiting) = inner.waiting.iter_mut().find(|waiting| waiting.name == message.message) {
            waiting.messages.push_back(message);
            return;
        }
        let (sender, permit) = oneshot::channel();
        inner.waiting.push(WaitingMessages { name: message.message.clone(), messages: [message].into(), permit });
        drop(inner);
        spawn_boxed_on(&self.node().runtime, Arc::clone(self).await_permit(needs, sender));
    }

    /// Takes the messages that a [`Reserved::Permitted`] is for, and the permit for the first of them.
    pub(crate) fn take_permitted(&self) -> Option<(VecDeque<Envelope>, TurnPermit)> {
        let mut inner = self.pipeline.lock();
        let mut permitted = inner.waiting.extract_if(.., |waiting| !waiting.permit.is_empty()).next()?;
        inner.waiting.shrink_to_fit();
        Some((permitted.messages, permitted.permit.try_recv().ok()?))
    }

    /// Whether background work waits outside the mailbox.
    pub(crate) fn awaits_permit(&self) -> bool {
        !self.pipeline.lock().waiting.is_empty()
    }

    /// The requests of jobs among that work.
    pub(crate) fn waiting_job_messages(&self) -> Vec<Payload> {
        let inner = self.pipeline.lock();
        let of_jobs = inner.waiting.iter().filter(|waiting| waiting.name == Reserved::Job.name());
        of_jobs.flat_map(|waiting| &waiting.messages).map(|message| message.data.clone()).collect()
    }

    /// A turn that `shares_commit` with an earlier one needs no admission. Otherwise a backlog would lose the benefit
    /// of group commit just when the backend is busy.
    fn try_acquire(&self, needs: &Needs, shares_commit: bool) -> Option<TurnPermit> {
        if needs.deaths > 0 {
            return None;
        }
        let mut permit = TurnPermit::default();
        if let Some(limit) = needs.limit {
            let of_kind = Some(self.request_of_kind(limit)).filter(Permit::is_granted)?;
            permit.limits = Some(Box::new(LimitPermits { deaths: 0, _of_kind: Some(of_kind), _isolation: None }));
        }
        if let Some(method) = needs.method.as_ref().filter(|_| !shares_commit) {
            permit.admission = Some(self.backend.admission().try_acquire(self.backend.background_work(method))?);
        }
        Some(permit)
    }

    fn request_of_kind(&self, limit: NonZeroUsize) -> Permit {
        self.node().permits.request(Limited::DurableCalls(self.backend.grain.kind.clone()), limit)
    }

    /// Admission comes last, so that its permit is not held during another wait.
    async fn await_permit(self: Arc<Self>, needs: Needs, mut sender: oneshot::Sender<TurnPermit>) {
        let (mut turn, end_of_turn) = oneshot::channel();
        let acquire = async {
            let isolation = self.node().permits.isolate(needs.deaths).await;
            let of_kind = needs.limit.map(|limit| self.request_of_kind(limit));
            if let Some(permit) = &of_kind {
                permit.granted().await;
            }
            let limits = LimitPermits { deaths: needs.deaths, _of_kind: of_kind, _isolation: Some(end_of_turn) };
            let mut permit = TurnPermit { admission: None, limits: needs.has_limits().then(|| Box::new(limits)) };
            if let Some(method) = &needs.method {
                permit.admission = self.backend.admission().acquire(self.backend.background_work(method), 0).await;
            }
            (permit, isolation)
        };
        let (mut permit, isolation) = tokio::select! {
            biased;
            () = sender.closed() => return,
            permits = acquire => permits,
            () = self.return_old_messages() => return,
        };

        // The turns that are ahead in the mailbox may take any time.
        if let Some(admission) = &mut permit.admission
            && self.cluster.activation_handle(self.backend.activation).is_some_and(|handle| handle.status().is_busy)
        {
            admission.suspend();
        }
        // Sending fails if the activation has ended.
        drop(sender.send(permit));
        self.enqueue_hint(Envelope::new(Reserved::Permitted.into(), Payload::default()));
        let Some(isolation) = isolation else { return };
        tokio::select! {
            biased;
            () = turn.closed() => {}
            () = isolation.preempted() => {}
        }
    }

    /// Answers the messages of topics before they time out. The request keeps its position. Never returns.
    async fn return_old_messages(&self) {
        let is_old =
            |message: &Envelope| message.origin.deadline.is_some_and(|it| it.begin.elapsed() >= RESEND_TIMEOUT);
        loop {
            let mut old = VecDeque::new();
            if let Some(waiting) =
                self.pipeline.lock().waiting.iter_mut().find(|waiting| waiting.name == Reserved::Published.name())
            {
                (old, waiting.messages) = take(&mut waiting.messages).into_iter().partition(is_old);
            }
            for mut message in old {
                message.reply.take().answer(Ok(Reply::encoded(ReservedReply::Early.name(), Bytes::new())));
            }
            sleep(RESEND_TIMEOUT).await;
        }
    }
}

impl Needs {
    const fn has_limits(&self) -> bool {
        self.limit.is_some() || self.deaths > 0
    }
}

impl TurnPermit {
    fn covers(&self, needs: &Needs) -> bool {
        !needs.has_limits() || self.limits.as_ref().is_some_and(|limits| limits.deaths >= needs.deaths)
    }
}
