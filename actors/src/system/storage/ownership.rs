//! Drives the [`Ownership`] of a member, which acquires and renews its cluster's ownership of the storage backend.

use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, select_ok};
use gristmill_core::Outbox;
use gristmill_core::membership::Downing;
use gristmill_core::ownership::{Config, Effect, Environment, Event, Input, Ownership, Reading, STORAGE_TIMEOUT};
use gristmill_core::topology::Topology;
use gristmill_messages::logging;
use gristmill_storage::StorageError;
use tokio::time::{Instant, sleep, sleep_until};

use super::comparison::{BackendComparison, compare};
use super::generation::ask_for_generation;
use super::owners::{self, poll_interval, this_process};
use crate::node::Node;
use crate::node::store::ControlStore;
use crate::persistence::orphans::has_no_orphans;
use crate::runtime::environment::random;

/// With the default timing, the hedges of a read cover its timeout.
const MAX_HEDGES: u32 = 5;

/// The reason that a member must not use its storage backend.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageRefusal {
    #[error("the storage backend is unusable: {0}")]
    Misconfigured(String),
    /// The owners are alive, and this member has not joined them.
    #[error("the storage backend is in use by {0}")]
    InUse(String),
    /// The member at this address hosts the same kinds on a different backend.
    #[error("the member {0} uses a different storage backend")]
    OtherStorage(String),
}

/// Performs the effects of an [`Ownership`].
pub(super) struct OwnershipDriver {
    node: Arc<Node>,
    storage: ControlStore,
    machine: Ownership,
    next_tick: Instant,
    /// The read or write in progress. Pending if there is none.
    operation: BoxFuture<'static, Result<Input, StorageRefusal>>,
    /// Startup waits until this time for the backend ids of the members that it has joined. The comparison is then
    /// repeated in the background.
    compare_until: Instant,
    /// The members that it has joined, until it has asked them for their generation.
    first_topology: Option<Arc<Topology>>,
    /// Their answer. Pending if none is awaited.
    inherited: BoxFuture<'static, Option<u64>>,
}

impl OwnershipDriver {
    pub(super) fn new(node: Arc<Node>, storage: ControlStore) -> Self {
        let config = Config {
            cluster: node.config.name.clone(),
            me: node.me.id,
            process: this_process(),
            poll_interval: poll_interval(&node),
            allows_split_brain: node.config.downing == Downing::Off,
            keeps_memory: node.config.hosting.keeps_memory,
        };
        let machine = Ownership::new(config, node.clock.now(), random());
        let now = Instant::now();
        let first_topology = Some(Arc::clone(node.view.load().topology()));
        Self {
            node,
            storage,
            machine,
            next_tick: now,
            operation: pending().boxed(),
            compare_until: now + STORAGE_TIMEOUT,
            first_topology,
            inherited: pending().boxed(),
        }
    }

    /// Returns once this cluster owns the backend, or the backend fails to respond.
    pub(super) async fn acquire(&mut self) -> Result<(), StorageRefusal> {
        while self.machine.is_starting() {
            self.step().await?;
        }
        Ok(())
    }

    /// Answers challenges for as long as the node runs. Returns the owners if an older cluster is using the backend.
    pub(super) async fn renew(mut self) -> String {
        loop {
            if let Err(StorageRefusal::InUse(others)) = self.step().await {
                return others;
            }
        }
    }

    /// Waits for the next input and handles it.
    async fn step(&mut self) -> Result<(), StorageRefusal> {
        let input = self.next_input().await?;
        self.handle(input)
    }

    async fn next_input(&mut self) -> Result<Input, StorageRefusal> {
        tokio::select! {
            biased;
            generation = &mut self.inherited => {
                self.inherited = pending().boxed();
                Ok(Input::Inherited(generation))
            }
            input = &mut self.operation => {
                self.operation = pending().boxed();
                input
            }
            () = tick(&self.node, self.next_tick) => {
                self.next_tick = Instant::now() + poll_interval(&self.node);
                Ok(Input::Tick)
            }
        }
    }

    fn handle(&mut self, input: Input) -> Result<(), StorageRefusal> {
        let node = &self.node;
        let now = Instant::now();
        let topology = Arc::clone(node.view.load().topology());
        if matches!(&input, Input::Read(reading) if reading.owners.has_no_orphans) {
            node.checks.set_has_no_orphans(true);
        }
        let environment = Environment {
            now: node.clock.at(now),
            topology: &topology,
            may_be_dead: node.departure.fenced().is_some() || node.lease.may_be_evicted(now),
            is_isolated: node.isolated().is_some(),
            has_witness: node.witness.is_in_charge(),
            has_no_orphans: has_no_orphans(node),
        };
        let mut out = Outbox::new();
        self.machine.handle(environment, input, &mut out);
        node.checks.set_standing(self.machine.standing());
        if let Some(peers) = self.first_topology.take_if(|_| self.machine.needs_generation()) {
            self.inherited = ask_for_generation(Arc::clone(node), peers).boxed();
        }

        for effect in out.drain_effects() {
            self.perform(effect);
        }
        self.node.lease.set_for_storage(self.node.clock.instant(self.machine.lease()));
        self.node.lease.set_awaits_backend(self.machine.awaits_backend());
        for event in out.drain_events() {
            match event {
                Event::Challenged(by) => {
                    logging::info!(%by, "checking whether the previous owners of the storage backend are alive");
                }
                Event::Renamed(before) => {
                    logging::warn!(before, "the storage backend holds the data of a cluster with a different name");
                }
                Event::Refused(owners) => return Err(StorageRefusal::InUse(owners.to_string())),
            }
        }
        Ok(())
    }

    fn perform(&mut self, effect: Effect) {
        let node = Arc::clone(&self.node);
        let storage = self.storage.clone();
        match effect {
            Effect::Read => {
                self.operation = read(node, storage, self.machine.is_starting().then_some(self.compare_until)).boxed();
            }
            Effect::Write(version, record) => {
                let write = async move {
                    Ok(match owners::write(&storage, version, &record).await {
                        Ok(()) => Input::Written,
                        Err(StorageError::StaleWriter) => Input::Outdated,
                        Err(_) => Input::Failed,
                    })
                };
                self.operation = write.boxed();
            }
            Effect::Discard(scope) => {
                if let Some(parts) = node.parts() {
                    parts.directory.discard(&node, scope);
                }
            }
        }
    }
}

/// Waits until a tick is due, or for the last read of the roster before that. The poll then needs no statement of its
/// own, for which the next read of the roster might have to wait.
async fn tick(node: &Node, due: Instant) {
    let interval = node.config.timing.membership.witness_interval();
    let mut is_due = Instant::now() >= due;
    while !is_due {
        is_due = tokio::select! {
            biased;
            () = sleep_until(due) => true,
            () = node.witness.next_read() => Instant::now() + interval >= due,
        };
    }
}

/// Repeats an unanswered read at each poll interval, and returns the first answer. One lost request would otherwise
/// outlast a challenge, and prolong an outage for this member. A reserved connection has its own hedge.
async fn hedged_read(node: &Node, storage: &ControlStore) -> Result<Reading, StorageError> {
    if storage.has_reserved_connection() {
        return owners::read(storage).await;
    }
    let hedges = (1..=MAX_HEDGES).map(|polls| {
        let delay = sleep(poll_interval(node) * polls);
        delay.then(move |()| owners::read(storage)).boxed()
    });
    let hedges = select_ok(hedges);
    tokio::select! {
        biased;
        first = owners::read(storage) => first,
        Ok((reading, _)) = hedges => Ok(reading),
    }
}

/// Reads the record. A starting member that has not joined the owners also compares its backend with that of its peers.
async fn read(node: Arc<Node>, storage: ControlStore, compare_until: Option<Instant>) -> Result<Input, StorageRefusal> {
    let Ok(mut reading) = hedged_read(&node, &storage).await else { return Ok(Input::Failed) };
    let topology = Arc::clone(node.view.load().topology());
    if let Some(until) = compare_until.filter(|_| !reading.owners.is_joined(&topology)) {
        match compare(&node, &storage, &topology).await {
            Some(BackendComparison::Same) => reading.is_shared = true,
            Some(BackendComparison::Different(member)) => return Err(StorageRefusal::OtherStorage(member)),
            // They may be starting too, and about to write the record.
            Some(BackendComparison::Unknown) if Instant::now() < until => return Ok(Input::Postponed),
            Some(BackendComparison::Unknown) | None => {}
        }
    }
    Ok(Input::Read(reading))
}
