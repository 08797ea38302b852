//! Opens a stream again after each transient failure. This happens in the task that pulls, so it does not depend on the
//! reader being polled.
//!
//! Only the first opening can fail at the caller's deadline. Later ones are repeated with a backoff.

use gristmill_core::departure::Activity;
use gristmill_core::stream::FollowerBackoff;
use tokio::time::{Instant, timeout};

use super::puller::{Pulled, Puller, Reader, interrupted, result_of};
use crate::call::Running;
use crate::call::request_error::RequestError;
use crate::node::Node;
use crate::request::GrainRef;
use crate::request::message::Outgoing;
use crate::runtime::environment::random;
use crate::telemetry::warn_throttled;

pub(super) struct Follower {
    grain: GrainRef,
    message: Box<dyn Outgoing + Send>,
    backoff: FollowerBackoff,
}

impl Follower {
    /// Keeps the metadata that the first call has inherited, which an interceptor may require of the later ones.
    pub(super) fn new(grain: &GrainRef, message: Box<dyn Outgoing + Send>) -> Self {
        Self {
            grain: GrainRef { metadata: grain.metadata.inheriting(&Running::metadata()), ..grain.clone() },
            message,
            backoff: FollowerBackoff::new(grain.cluster.current_node().config.timing.retry),
        }
    }

    /// Passes the items of `first` and of its successors to the reader.
    pub(super) async fn run(mut self, first: Puller, reader: Reader) {
        let mut puller = first;
        loop {
            let opened = Instant::now();
            puller.is_followed = true;
            let last = puller.pull_until_last(&reader).await;
            let is_deleted = matches!(last.as_deref(), Some(Err(error)) if error.is_deletion());
            if puller.reopen_without_creating || is_deleted {
                self.grain.metadata.forbid_creation();
            }
            self.backoff.interrupted(opened.elapsed());
            let (continues, ()) = tokio::join!(biased; pass_last(last, &reader), Box::pin(puller.close()));
            // It counts towards the limit of streams.
            drop(puller);
            if !continues {
                return;
            }

            let reopened = tokio::select! {
                biased;
                () = reader.closed() => return,
                reopened = Box::pin(self.reopen()) => reopened,
            };
            match reopened {
                Ok(next) => puller = next,
                Err(error) => return drop(reader.send(Box::new(Err(error))).await),
            }
        }
    }

    /// Each attempt is a call, with its own deadline and retries.
    async fn reopen(&mut self) -> Result<Puller, RequestError> {
        loop {
            self.back_off().await;
            let node = self.grain.cluster.current_node();
            match node.departure.during(Activity::Streams, Puller::open(&self.grain, &*self.message)).await {
                Some(Err(error)) if is_transient(&error) => {
                    let identity = &self.grain.identity;
                    let method = self.message.name();
                    warn_throttled!(node, %identity, method, %error, "failed to reopen a stream; retrying");
                }
                Some(result) => return result,
                None if will_rejoin(node) => {}
                None => return Err(interrupted(RequestError::NotRunning)),
            }
        }
    }

    /// A new topology, or the next instance of this node, ends the wait.
    async fn back_off(&mut self) {
        let delay = self.backoff.next_delay(random());
        if !delay.is_zero() {
            let mut views = self.grain.cluster.current_node().view.changes();
            drop(timeout(delay, views.changed()).await);
        }
    }
}

/// Passes the end of a stream to the reader, without a transient error. Returns whether to open the stream again.
async fn pass_last(last: Option<Box<Pulled>>, reader: &Reader) -> bool {
    let Some(mut last) = last else { return true };
    let continues = match &mut *last {
        Err(error) if is_transient(error) => return true,
        Err(_) => false,
        Ok(batch) => {
            let interruption = batch.end.take_if(|end| result_of(end.clone()).is_err_and(|it| is_transient(&it)));
            interruption.is_some()
        }
    };
    drop(reader.send(last).await);
    continues
}

fn is_transient(error: &RequestError) -> bool {
    match error {
        // In a rolling upgrade, the grain may be on a member that lacks the method.
        RequestError::Rejected(error) => !error.is_denial() && (error.is_transient() || error.is_unknown_call()),
        RequestError::StreamInterrupted { .. }
        | RequestError::NotDelivered { .. }
        | RequestError::UnknownKind { .. }
        | RequestError::UnknownOutcome { .. }
        | RequestError::Overloaded
        | RequestError::DeadlineExceeded { .. }
        | RequestError::NotRunning => true,
        RequestError::CallCycle { .. }
        | RequestError::InvalidIdentity(_)
        | RequestError::InvalidArguments { .. }
        | RequestError::TooLarge { .. }
        | RequestError::MetadataTooLarge { .. }
        | RequestError::BatchTooLong { .. }
        | RequestError::UnexpectedReply { .. } => false,
    }
}

/// Whether another instance follows this one, which has ended its streams.
fn will_rejoin(node: &Node) -> bool {
    node.departure.will_rejoin() && !node.telemetry.events.has_ended()
}
