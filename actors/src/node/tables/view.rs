//! The topology as this node knows it. Only the member list writes it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use gristmill_core::placement::Rendezvous;
use gristmill_core::{KindName, Member, Timestamp};
use gristmill_messages::MemberId;
use gristmill_transport::watch;
use tokio::time::Instant;

use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

/// How long a kind that has lost its last host is expected to get another. An estimate of a slow restart.
const HOST_RESTART_TIME: Duration = Duration::from_secs(60);

pub(crate) struct View {
    /// Replaced atomically, so that all components agree on the owners.
    current: ArcSwap<Rendezvous>,
    applied: watch::Sender<()>,
    blocks: ArcSwap<BTreeMap<MemberId, Block>>,
    last_departure: AtomicU64,
    /// When each kind last lost a host. The next topology removes the entries that have expired.
    lost_hosts: Mutex<BTreeMap<KindName, Instant>>,
    started: Instant,
}

/// The reason and expiry of a block, as reported to the blocked member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) reason: String,
    pub(crate) until: Timestamp,
}

impl View {
    pub(in crate::node) fn new() -> Self {
        Self {
            current: ArcSwap::default(),
            applied: watch::Sender::default(),
            blocks: ArcSwap::default(),
            last_departure: AtomicU64::new(wall_clock()),
            lost_hosts: Mutex::default(),
            started: Instant::now(),
        }
    }

    #[inline]
    pub(crate) fn load(&self) -> Guard<Arc<Rendezvous>> {
        self.current.load()
    }

    pub(crate) fn load_full(&self) -> Arc<Rendezvous> {
        self.current.load_full()
    }

    /// Returns the previous view.
    pub(crate) fn replace(&self, next: Arc<Rendezvous>) -> Arc<Rendezvous> {
        let view = self.load_full();
        let current = view.topology();
        let has_gone = |member: &Member| next.topology().member(member.id).is_none();
        // A member may also have crashed while this one was joining.
        if current.members().is_empty() || current.members().iter().chain(current.leaving()).any(has_gone) {
            self.last_departure.store(wall_clock(), Ordering::Relaxed);
        }

        let mut lost_hosts = lock(&self.lost_hosts);
        lost_hosts.retain(|_, at| at.elapsed() < HOST_RESTART_TIME);
        for member in current.members().iter().chain(current.leaving()).filter(|member| has_gone(member)) {
            lost_hosts.extend(member.kinds.iter().map(|kind| (kind.clone(), Instant::now())));
        }
        self.current.swap(next)
    }

    /// Whether grains of this kind may be running, if only on a member that is leaving.
    pub(crate) fn has_running_host(&self, kind: &str) -> bool {
        let view = self.load();
        view.topology().members().iter().chain(view.topology().leaving()).any(|member| member.kinds.contains(kind))
    }

    /// Whether the kind has a host, or has had one that may be restarting.
    pub(crate) fn has_recent_host(&self, kind: &str) -> bool {
        self.has_running_host(kind)
            || lock(&self.lost_hosts).get(kind).is_some_and(|at| at.elapsed() < HOST_RESTART_TIME)
    }

    /// Whether the kind has had no host for longer than a restart takes. A new node instance cannot know that yet.
    pub(crate) fn is_kind_removed(&self, kind: &str) -> bool {
        self.started.elapsed() >= HOST_RESTART_TIME && !self.has_recent_host(kind)
    }

    /// Takes over what the previous instance of this node knows about recent hosts.
    pub(in crate::node) fn inherit_hosts(&self, previous: &Self) {
        let mut inherited = lock(&previous.lost_hosts).clone();
        for member in previous.load().topology().members() {
            inherited.extend(member.kinds.iter().map(|kind| (kind.clone(), Instant::now())));
        }
        lock(&self.lost_hosts).append(&mut inherited);
    }

    /// Signals when placement has applied a new view, when a shutdown begins, and when the next node instance has
    /// started.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.applied.subscribe()
    }

    pub(crate) fn notify_change(&self) {
        self.applied.send_replace(());
    }

    /// See [`Environment::last_departure`](gristmill_core::transaction::Environment::last_departure).
    pub(crate) fn last_departure(&self) -> u64 {
        self.last_departure.load(Ordering::Relaxed)
    }

    pub(crate) fn block_of(&self, member: MemberId) -> Option<Block> {
        self.blocks.load().get(&member).cloned()
    }

    /// Call it before the view lists these members as blocked. Returns those that are new.
    pub(crate) fn replace_blocks(&self, blocks: BTreeMap<MemberId, Block>) -> Vec<MemberId> {
        let blocks = Arc::new(blocks);
        let before = self.blocks.swap(Arc::clone(&blocks));
        blocks.keys().copied().filter(|member| !before.contains_key(member)).collect()
    }
}
