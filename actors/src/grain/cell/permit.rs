//! Gets the permit for a message of a topic, which waits for it outside the mailbox.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::topic::log::Published;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use super::Cell;
use super::transactions::InternalStep;
use crate::call::reserved::{EARLY, PERMITTED};
use crate::call::{ActivationHandle as _, Call, Envelope, GrainError, Reply, ReplyTo, Unanswered};
use crate::persistence::Driver;

/// How long a message waits for a permit before its topic is told to send it again. The topic waits for 30 s.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

impl Cell {
    /// Handles a message of a topic within the kind's limit for durable calls.
    pub(super) async fn handle_limited(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
    ) -> Result<InternalStep, GrainError> {
        let limit = self.settings.max_concurrent_durable_calls.filter(|_| message.message != PERMITTED);
        let Some(limit) = limit else { return self.handle_published(driver, message).await };
        let permit = driver.request_permit(limit);
        if permit.is_granted() {
            let step = self.handle_published(driver, message).await;
            driver.hold_permit(permit);
            return step;
        }

        drop(permit);
        let published: Published = Call::new(message).decode_unnamed()?;
        if !published.may_run_handler() {
            return self.handle_published(driver, message).await;
        }

        // Only the first message of a window waits, because the others cannot run before it.
        let caller = self.take_caller().reply;
        match self.this.upgrade().filter(|_| published.after == 0) {
            Some(this) => {
                let message = message.copy_for(ReplyTo::default());
                self.context.cluster.instance().runtime.spawn(this.deliver_with_permit(limit, message, caller));
            }
            None => ask_to_resend(caller),
        }
        Ok(InternalStep::Done)
    }

    /// Such a grain is not idle: its next activation would wait behind all others again.
    pub(super) fn awaits_permit(&self) -> bool {
        let is_limited = self.settings.max_concurrent_durable_calls.is_some();
        is_limited && self.context.known_driver().is_some_and(|driver| driver.awaits_permit())
    }

    /// Waits for the permit, and holds it until the message is answered.
    async fn deliver_with_permit(self: Arc<Self>, limit: NonZeroUsize, mut message: Envelope, caller: ReplyTo) {
        let Some(driver) = self.context.known_driver() else { return ask_to_resend(caller) };
        let Ok(_permit) = timeout(PERMIT_TIMEOUT, driver.message_permit(limit)).await else {
            return ask_to_resend(caller);
        };
        let (sender, mut answer) = oneshot::channel();
        message.message = SmolStr::new_static(PERMITTED);
        message.reply = ReplyTo::local(sender);
        // The handler outlasts the deadline of its topic, and so must the permit.
        let deadline = message.origin.deadline.take();
        if self.deliver_late(message).is_err() {
            return caller.not_delivered(NotDeliveredReason::Stopping);
        }

        let answered = match deadline {
            Some(deadline) => timeout_at(deadline.end, &mut answer).await,
            None => Ok((&mut answer).await),
        };
        match answered {
            Ok(Ok(Ok(reply))) => caller.answer(Ok(reply)),
            Ok(Ok(Err(unanswered))) => match *unanswered {
                Unanswered::Rejected(error) => caller.answer(Err(error)),
                Unanswered::Failed(failure) => caller.fail(failure),
            },
            // The activation was lost, which dropping the caller reports.
            Ok(Err(_)) => {}
            Err(_) => {
                caller.fail(Failure::DeadlinePassed { sent: true });
                drop(answer.await);
            }
        }
    }
}

fn ask_to_resend(topic: ReplyTo) {
    topic.answer(Ok(Reply::encoded(EARLY, Bytes::new())));
}
