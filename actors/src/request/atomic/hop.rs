//! The messages of an atomic call to one grain, from the caller or from the previous grain.

use std::time::Duration;

use gristmill_core::placement::demand::Trigger;
use gristmill_core::request::{Failure, Unresolved};
use gristmill_core::transaction::atomic::Stage;
use gristmill_messages::{ClusterIdentity, Payload};
use smol_str::SmolStr;
use tokio::time::Instant;

use crate::call::atomic::{AtomicCall, Probe, ProbeReply, Receiver};
use crate::call::request_error::{RequestError, Undelivered};
use crate::call::{Reply, Reserved};
use crate::node::Pid;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::request::error::AttemptError;
use crate::request::message::{Encoded, Expect};

/// Sends the message of one attempt to one grain. It is resent only if it has not arrived.
pub(crate) struct Hop(GrainRef);

impl Hop {
    pub(crate) fn new(cluster: &ClusterContext, Receiver { grain, metadata }: Receiver, trace: SmolStr) -> Self {
        Self(GrainRef { metadata, trace, ..GrainRef::for_one_call(cluster.clone(), grain) })
    }

    pub(crate) fn is_located(&self) -> bool {
        is_located(&self.0)
    }

    /// Waits until the grain has loaded. Unlike [`send`](Self::send), it leaves nothing in doubt if it is dropped.
    pub(crate) async fn locate(&self) -> Result<(), RequestError> {
        use Unresolved::{ActivationFailed, UnknownKind};
        match self.0.look_up(Expect::Nothing, Trigger::Call, None).await {
            // The caller repeats the attempt, so that no grain is held while it waits for a host.
            Err(AttemptError::Retryable(Failure::Unresolved(UnknownKind)))
                if self.0.cluster.current_node().expects_host(&self.0.identity.kind) =>
            {
                Err(RequestError::NotDelivered { reason: Undelivered::Unresolved(UnknownKind), attempts: 1 })
            }
            // The call decides whether these are final.
            Ok(_) | Err(AttemptError::Retryable(Failure::Unresolved(ActivationFailed(_) | UnknownKind))) => Ok(()),
            Err(AttemptError::Retryable(failure)) => Err(self.0.error(failure, Duration::ZERO, 1)),
            Err(AttemptError::Final(error)) => Err(error),
        }
    }

    /// The frame limit also applies within a node, so that the outcome does not depend on placement.
    pub(crate) async fn send(&mut self, call: &AtomicCall, deadline: Instant) -> Result<Reply, RequestError> {
        let message = Payload::encode(call);
        let limit = self.0.cluster.current_node().peers.local().config().frame_limit;
        if message.len() > limit {
            return Err(RequestError::TooLarge { bytes: message.len(), limit });
        }
        self.0.timeout = Some(deadline.saturating_duration_since(Instant::now()));
        self.0.call(&Encoded(Reserved::Atomic.into(), message)).await
    }
}

/// Returns [`Stage::Waiting`] also if the grain does not answer, or is on a member of version 0.1.4.
pub(crate) async fn probe(cluster: &ClusterContext, grain: &ClusterIdentity, probe: Probe, timeout: Duration) -> Stage {
    let grain = GrainRef::for_one_call(cluster.clone(), grain.clone()).deadline(timeout);
    let reply = grain.call(&Encoded(Reserved::Probe.into(), Payload::encode(&probe))).await;
    let reply: Option<ProbeReply> = reply.ok().and_then(|reply| reply.data.decode().ok());
    reply.unwrap_or_default().stage()
}

/// Whether the PID cache has an activation of the grain that is not known to be loading.
pub(super) fn is_located(grain: &GrainRef) -> bool {
    grain.cluster.current_node().pids.get(grain.hash, &grain.identity).is_some_and(|cached| match &cached.pid {
        Pid::Local { handle, .. } => !handle.status().is_activating,
        Pid::Remote { .. } => true,
    })
}
