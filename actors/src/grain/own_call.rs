//! The calls that the runtime makes to an activation on its behalf: hooks, ticks and presence.

use gristmill_messages::{ActivationId, Payload};
use smol_str::SmolStr;
use tokio::sync::oneshot;

use super::GrainContext;
use crate::call::metadata::Values;
use crate::call::{Answered, Envelope, GrainError, ReplyTo, Unanswered};
use crate::node::Node;
use crate::node::context::ClusterContext;

#[derive(Debug, Clone)]
pub(crate) struct OwnCall {
    pub(super) method: &'static str,
    pub(super) arguments: Payload,
    pub(super) metadata: Values,
}

/// The mailbox of one activation. A call through it is never forwarded to a later one.
pub(super) struct OwnMailbox {
    cluster: ClusterContext,
    activation: ActivationId,
}

impl OwnCall {
    pub(super) fn new(method: &'static str, arguments: Payload, mut metadata: Values) -> Self {
        metadata.set_own();
        metadata.set_implicit();
        Self { method, arguments, metadata }
    }

    pub(super) fn envelope(&self) -> Envelope {
        let mut envelope = Envelope::new(SmolStr::new_static(self.method), self.arguments.clone());
        envelope.origin.metadata = self.metadata.clone();
        envelope
    }
}

impl OwnMailbox {
    pub(super) fn of(context: &GrainContext) -> Self {
        Self { cluster: context.cluster.clone(), activation: context.activation }
    }

    pub(super) fn node(&self) -> &Node {
        self.cluster.original_node()
    }

    /// Queues a call, even if the mailbox is full. The future has its [result](result_of).
    pub(super) fn call(&self, mut envelope: Envelope) -> impl Future<Output = Option<Result<(), GrainError>>> + use<> {
        let (caller, answer) = oneshot::channel();
        envelope.reply = ReplyTo::local(caller);
        if let Some(handle) = self.cluster.activation_handle(self.activation) {
            // A refused message answers its caller when it is dropped.
            drop(handle.deliver_late(envelope));
        }
        result_of(answer)
    }
}

/// Waits for the result of a turn. `None` if the activation is ending.
pub(super) async fn result_of(answer: oneshot::Receiver<Answered>) -> Option<Result<(), GrainError>> {
    match answer.await.ok()?.map_err(|unanswered| *unanswered) {
        Ok(_) => Some(Ok(())),
        Err(Unanswered::Rejected(error)) => Some(Err(error)),
        Err(Unanswered::Failed(_)) => None,
    }
}
