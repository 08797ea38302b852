use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gristmill::{Call, ClusterIdentity, DeactivationReason, ErrorCode, Grain, GrainContext, GrainError, Kind, Reply};
use tokio::sync::Semaphore;

use crate::message::{Add, Fail, Forward, Panic, Said, Say, Stop, Total, Wait};

/// Creates kinds of [`TestGrain`]s, and counts their activity on all nodes. Clones share the counters.
#[derive(Debug, Clone)]
pub struct Probe(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Permits for [`Wait`], and for activations of held kinds.
    gate: Semaphore,
    records: Mutex<HashMap<ClusterIdentity, Record>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Record {
    activations: u64,
    alive: u64,
    most_alive: u64,
    turns: u64,
    waiting: u64,
    deactivations: Vec<DeactivationReason>,
}

#[derive(Debug, Clone, Copy)]
enum Activation {
    Succeeds,
    Fails,
    Panics,
    Held,
}

impl Probe {
    /// A new probe.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::new(Shared { gate: Semaphore::new(0), records: Mutex::default() }))
    }

    /// A kind whose grains activate.
    #[must_use]
    pub fn kind(&self, name: &str) -> Kind {
        self.make(name, Activation::Succeeds)
    }

    /// A kind whose grains fail to activate.
    #[must_use]
    pub fn failing_kind(&self, name: &str) -> Kind {
        self.make(name, Activation::Fails)
    }

    /// A kind whose grains panic when they are activated.
    #[must_use]
    pub fn panicking_kind(&self, name: &str) -> Kind {
        self.make(name, Activation::Panics)
    }

    /// A kind whose activations wait for one [`release`](Self::release) each.
    #[must_use]
    pub fn held_kind(&self, name: &str) -> Kind {
        self.make(name, Activation::Held)
    }

    fn make(&self, name: &str, activation: Activation) -> Kind {
        let probe = self.clone();
        Kind::new(name, move || TestGrain { probe: probe.clone(), activation, alive: None, turns: 0, sum: 0 })
    }

    /// Releases this many current or future waiters.
    pub fn release(&self, waiting: usize) {
        self.0.gate.add_permits(waiting);
    }

    /// How often the identity was activated.
    #[must_use]
    pub fn activations(&self, identity: impl Into<ClusterIdentity>) -> u64 {
        self.record(identity).activations
    }

    /// Activations of the identity that exist now.
    #[must_use]
    pub fn alive(&self, identity: impl Into<ClusterIdentity>) -> u64 {
        self.record(identity).alive
    }

    /// The maximum number of concurrent activations of the identity.
    #[must_use]
    pub fn most_alive(&self, identity: impl Into<ClusterIdentity>) -> u64 {
        self.record(identity).most_alive
    }

    /// Messages that activations of the identity began to handle.
    #[must_use]
    pub fn turns(&self, identity: impl Into<ClusterIdentity>) -> u64 {
        self.record(identity).turns
    }

    /// Activations of the identity that are waiting for [`release`](Self::release).
    #[must_use]
    pub fn waiting(&self, identity: impl Into<ClusterIdentity>) -> u64 {
        self.record(identity).waiting
    }

    /// The reasons given to `on_deactivate`, in order.
    #[must_use]
    pub fn deactivations(&self, identity: impl Into<ClusterIdentity>) -> Vec<DeactivationReason> {
        self.record(identity).deactivations
    }

    fn record(&self, identity: impl Into<ClusterIdentity>) -> Record {
        self.records().get(&identity.into()).cloned().unwrap_or_default()
    }

    fn update(&self, identity: &ClusterIdentity, change: impl FnOnce(&mut Record)) {
        change(self.records().entry(identity.clone()).or_default());
    }

    fn records(&self) -> MutexGuard<'_, HashMap<ClusterIdentity, Record>> {
        self.0.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn wait_for_release(&self, identity: &ClusterIdentity) {
        self.update(identity, |record| record.waiting += 1);
        let guard = OnDrop(|| self.update(identity, |record| record.waiting -= 1));
        if let Ok(permit) = self.0.gate.acquire().await {
            permit.forget();
        }
        drop(guard);
    }
}

impl Default for Probe {
    fn default() -> Self {
        Self::new()
    }
}

/// Runs a closure when dropped, which includes cancellation of the enclosing future.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// A grain whose behaviour is controlled by its messages. A [`Probe`] creates it.
#[derive(Debug)]
pub struct TestGrain {
    probe: Probe,
    activation: Activation,
    alive: Option<ClusterIdentity>,
    turns: u64,
    sum: i64,
}

impl TestGrain {
    fn said(&self, text: String, context: &GrainContext) -> Result<Reply, GrainError> {
        Reply::message(&Said {
            text,
            member: context.cluster().id().to_string(),
            activation: context.activation().to_string(),
            turn: self.turns,
        })
    }
}

impl Grain for TestGrain {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        match self.activation {
            Activation::Succeeds => {}
            Activation::Fails => {
                return Err(GrainError::new(ErrorCode::FailedPrecondition, "told not to activate"));
            }
            Activation::Panics => panic!("told to panic"),
            Activation::Held => self.probe.wait_for_release(context.identity()).await,
        }
        self.alive = Some(context.identity().clone());
        self.probe.update(context.identity(), |record| {
            record.activations += 1;
            record.alive += 1;
            record.most_alive = record.most_alive.max(record.alive);
        });
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        self.turns += 1;
        self.probe.update(context.identity(), |record| record.turns += 1);
        if call.is::<Add>() {
            self.sum += call.decode::<Add>()?.amount;
            Reply::message(&Total { value: self.sum })
        } else if call.is::<Wait>() {
            self.probe.wait_for_release(context.identity()).await;
            self.said(String::new(), context)
        } else if call.is::<Fail>() {
            Err(GrainError::new(ErrorCode::FailedPrecondition, call.decode::<Fail>()?.text))
        } else if call.is::<Panic>() {
            panic!("told to panic");
        } else if call.is::<Stop>() {
            context.stop();
            self.said(String::new(), context)
        } else if call.is::<Forward>() {
            let Forward { kind, identity, text } = call.decode::<Forward>()?;
            Reply::message(&context.cluster().request::<_, Said>((kind, identity), Say { text }).await?)
        } else {
            let Say { text } = call.decode::<Say>()?;
            self.said(text, context)
        }
    }

    async fn on_deactivate(&mut self, reason: DeactivationReason, context: &GrainContext) {
        self.probe.update(context.identity(), |record| record.deactivations.push(reason));
    }
}

impl Drop for TestGrain {
    fn drop(&mut self) {
        if let Some(identity) = self.alive.take() {
            self.probe.update(&identity, |record| record.alive -= 1);
        }
    }
}
