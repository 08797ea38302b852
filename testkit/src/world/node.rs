//! The program of a simulated process. It follows the templates in `docs/guide/nodes.md`.

use std::sync::{Arc, OnceLock};

use gristmill::monitoring::{ClusterEvent, EventStream};
use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ConfigError, Kind};
use tokio::sync::Notify;

use super::history::Event;
use super::host::{Host, ProcessId};
use super::settings::Settings;
use super::socket::SimulatedNetwork;
use super::state::{CreateKinds, Shared};
use super::storage::SimulatedStorage;

pub(super) const CLUSTER_NAME: &str = "simulation";

/// What a member's process shares with its supervisor.
#[derive(Debug, Default)]
pub(super) struct Control {
    /// Set when the member has started.
    pub(super) context: OnceLock<ClusterContext>,
    /// `SIGTERM`.
    pub(super) terminate: Notify,
}

/// The kinds of a member.
pub(super) struct Program {
    pub(super) create_kinds: Arc<CreateKinds>,
    /// What the next version changes or adds, if this is that version.
    pub(super) next_kinds: Vec<Kind>,
}

pub(super) struct Node {
    pub(super) shared: Shared,
    pub(super) settings: Arc<Settings>,
    pub(super) process: ProcessId,
}

impl Program {
    fn into_kinds(self) -> Vec<Kind> {
        let mut unchanged = (self.create_kinds)();
        unchanged.retain(|kind| self.next_kinds.iter().all(|next| next.name() != kind.name()));
        self.next_kinds.into_iter().chain(unchanged).collect()
    }
}

impl Node {
    /// Runs a member until it is terminated or evicted, or fails to start.
    pub(super) async fn run_member(self, program: Program, control: Arc<Control>) {
        let config = match self.configure(program.into_kinds()) {
            Ok(config) => config,
            Err(error) => return self.shared.lock().fail("the configuration is invalid", error.to_string()),
        };
        let started = tokio::select! {
            biased;
            () = control.terminate.notified() => return,
            started = ClusterActor::start_member(config) => started,
        };
        let (cluster, context) = match started {
            Ok(started) => started,
            Err(error) => return self.shared.lock().note(format!("fails to start: {error}")),
        };
        control.context.get_or_init(|| context);

        let result = tokio::select! {
            biased;
            result = cluster.ended() => result,
            () = control.terminate.notified() => {
                self.shared.lock().note("begins a graceful shutdown");
                cluster.shutdown(self.settings.shutdown).await
            }
        };
        match result {
            Ok(()) => self.shared.lock().note("exits"),
            Err(error) => self.shared.lock().note(format!("exits: {error}")),
        }
    }

    /// Builds the node's configuration, and records its events from now on.
    pub(super) fn configure(&self, kinds: Vec<Kind>) -> Result<ClusterConfig, ConfigError> {
        let mut builder = kinds.into_iter().fold(ClusterConfig::builder(CLUSTER_NAME), ClusterConfigBuilder::kind);
        for configure in &self.settings.configure {
            builder = configure(builder);
        }
        let config = self.connect(builder).build()?;
        tokio::spawn(record_events(self.shared.clone(), config.events()));
        Ok(config)
    }

    /// Overrides the settings through which a node would reach the real world.
    fn connect(&self, builder: ClusterConfigBuilder) -> ClusterConfigBuilder {
        let process = self.process;
        let members = self.shared.lock().hosts_in_use();
        let seeds = if self.settings.has_witness { 0 } else { members };
        let foreign_seed = self.shared.lock().foreign_seed_for(process.host);
        let mut builder = builder
            .network(Arc::new(SimulatedNetwork { shared: self.shared.clone(), process }))
            .listen(process.host.address())
            .advertise(process.host.address())
            .seeds(foreign_seed.into_iter().chain((0..seeds).map(Host::Member)).map(Host::address))
            .health_checks("");

        let backend = self.shared.lock().backend.clone();
        if let Some(backend) = backend {
            let runs_sql = backend.runs_sql();
            builder = builder.storage(SimulatedStorage { shared: self.shared.clone(), process, runs_sql });
        }
        if self.settings.has_witness { builder.witness() } else { builder }
    }
}

async fn record_events(shared: Shared, mut events: EventStream) {
    while let Some(event) = events.next().await {
        let mut state = shared.lock();
        if let ClusterEvent::PartFailed { part, reason } = &event {
            state.fail("a node has failed", format!("{part}: {reason}"));
        }
        state.record(Event::Cluster(event));
    }
}
