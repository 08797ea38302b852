//! How a part of an atomic call reaches the next grain.

use std::time::Duration;

use gristmill_core::transaction::atomic::Stage;
use gristmill_messages::ClusterIdentity;
use smol_str::SmolStr;
use tokio::runtime::Handle;

use super::GrainBackend;
use crate::call::atomic::{Probe, Receiver};
use crate::request::atomic::hop::{Hop, probe};

impl GrainBackend {
    pub(in crate::persistence) fn hop(&self, receiver: Receiver, trace: &str) -> Hop {
        Hop::new(&self.cluster, receiver, SmolStr::new(trace))
    }

    pub(in crate::persistence) async fn probe(
        &self,
        next: &ClusterIdentity,
        question: Probe,
        timeout: Duration,
    ) -> Stage {
        probe(&self.cluster, next, question, timeout).await
    }

    pub(in crate::persistence) fn request_timeout(&self) -> Duration {
        self.node().config.request_timeout
    }

    pub(in crate::persistence) fn frame_limit(&self) -> usize {
        self.node().peers.local().config().frame_limit
    }

    pub(in crate::persistence) fn runtime(&self) -> &Handle {
        &self.node().runtime
    }
}
