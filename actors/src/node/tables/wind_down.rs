//! Who may still activate the grains of a kind whose last host shuts down.
//!
//! Grains may, so that their last turns and hooks succeed. Other callers would keep the grains active for ever.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock};

use gristmill_core::KindName;
use gristmill_core::departure::wind_down::Rounds;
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
    /// The other members that are known to shut down. It grows only while this one does.
    stopping_peers: Mutex<BTreeSet<MemberId>>,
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

    pub(crate) fn add_stopping_peer(&self, member: MemberId) {
        lock(&self.stopping_peers).insert(member);
    }

    pub(crate) fn is_stopping_peer(&self, member: MemberId) -> bool {
        lock(&self.stopping_peers).contains(&member)
    }
}
