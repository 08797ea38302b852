//! Who may still activate the grains of a kind whose last host shuts down.
//!
//! Grains may, so that their last turns and hooks succeed. Other callers would keep the grains active for ever.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use gristmill_core::KindName;
use gristmill_core::departure::wind_down::{Rounds, ShutdownStatus};
use gristmill_messages::MemberId;

use crate::call::Running;
use crate::runtime::sync::lock;

tokio::task_local! {
    static CALLER: InternalCaller;
}

/// Code that calls on behalf of a grain, but not as a [`Running`] turn.
#[derive(Clone, Copy)]
pub(crate) enum InternalCaller {
    HostedActor,
    /// The delivery of a message that is only in memory.
    Topic,
}

impl InternalCaller {
    /// Whether the code that runs on this thread belongs to a grain, to a task of one, or to such a caller.
    pub(crate) fn is_current() -> bool {
        Running::sender().is_some() || CALLER.try_with(|_| ()).is_ok()
    }

    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }
}

#[derive(Default)]
pub(crate) struct WindDown {
    closed_kinds: OnceLock<Vec<KindName>>,
    /// What this member has last heard from the others. It grows only during a departure.
    peers: Mutex<BTreeMap<MemberId, ShutdownStatus>>,
    /// Each command to drain holds a clone while it is checked.
    drain_intents: Arc<()>,
    rounds: Mutex<Rounds>,
}

impl WindDown {
    pub(crate) fn rounds(&self) -> MutexGuard<'_, Rounds> {
        lock(&self.rounds)
    }

    pub(crate) fn close(&self, kinds: Vec<KindName>) {
        self.closed_kinds.get_or_init(|| kinds);
    }

    pub(crate) fn is_closed(&self, kind: &str) -> bool {
        self.closed_kinds.get().is_some_and(|kinds| kinds.iter().any(|closed| closed.as_str() == kind))
    }

    /// Whether the code that runs on this thread may activate a grain of a closed kind.
    pub(crate) fn admits_caller(&self) -> bool {
        match CALLER.try_with(|caller| *caller) {
            Ok(InternalCaller::HostedActor) => true,
            Ok(InternalCaller::Topic) => self.rounds().admits_topics(),
            Err(_) => Running::is_grain(),
        }
    }

    pub(crate) fn record_peer(&self, member: MemberId, status: ShutdownStatus) {
        lock(&self.peers).insert(member, status);
    }

    pub(crate) fn status_of(&self, member: MemberId) -> Option<ShutdownStatus> {
        lock(&self.peers).get(&member).copied()
    }

    pub(crate) fn is_stopping_peer(&self, member: MemberId) -> bool {
        self.status_of(member).is_some_and(|status| status != ShutdownStatus::Staying)
    }

    /// Until the result is dropped, no peer relies on this member to stay.
    pub(crate) fn intend_to_drain(&self) -> Arc<()> {
        Arc::clone(&self.drain_intents)
    }

    pub(crate) fn intends_to_drain(&self) -> bool {
        Arc::strong_count(&self.drain_intents) > 1
    }
}
