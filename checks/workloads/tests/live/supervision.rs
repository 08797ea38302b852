//! A node under a ractor supervisor. These tests own the root actor, so they use virtual time without a `World`.

use std::sync::Arc;

use gristmill::ractor::{self, Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use gristmill::storage::MemoryStorage;
use gristmill::{
    ClusterActor, ClusterArguments, ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterMessage, Kind,
    MemoryNetwork, Shutdown, Turn,
};
use gristmill_support::log::{capture_log, count_logged};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::harness::{MINUTE, SECOND};

/// Each task of a grain holds a reference.
struct Tasks(Arc<()>);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Meter {
    count: u32,
}

#[gristmill::grain]
impl Meter {
    #[call(write_behind)]
    fn add(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    /// Returns the number of tasks in the process.
    fn start_task(&mut self, turn: &Turn<Self>, tasks: &Tasks) -> usize {
        let counted = Arc::clone(&tasks.0);
        turn.spawn(async move {
            let _counted = counted;
            std::future::pending().await
        });
        Arc::strong_count(&tasks.0) - 1
    }
}

/// Restarts its node while it handles the supervision event.
struct Supervisor {
    config: ClusterConfig,
    started: mpsc::UnboundedSender<StartedNode>,
}

struct StartedNode {
    root: ActorCell,
    context: ClusterContext,
}

impl Supervisor {
    async fn start(config: ClusterConfig) -> mpsc::UnboundedReceiver<StartedNode> {
        let (started, nodes) = mpsc::unbounded_channel();
        Actor::spawn(None, Self { config, started }, ()).await.unwrap();
        nodes
    }

    async fn start_node(&self, myself: &ActorRef<()>) -> Result<(), ActorProcessingErr> {
        let arguments = ClusterArguments::member(self.config.clone());
        let (root, _) = Actor::spawn_linked(None, ClusterActor, arguments, myself.get_cell()).await.unwrap();
        let context = ractor::call!(root, ClusterMessage::Context)?;
        Ok(self.started.send(StartedNode { root: root.get_cell(), context })?)
    }
}

impl Actor for Supervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        self.start_node(&myself).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if matches!(event, SupervisionEvent::ActorTerminated(..)) { self.start_node(&myself).await } else { Ok(()) }
    }
}

fn config() -> ClusterConfigBuilder {
    ClusterConfig::builder("supervised")
        .network(Arc::new(MemoryNetwork::new().host("a")))
        .listen("a:7")
        .health_checks("a:8")
        .storage(MemoryStorage::new())
        .kind(Kind::with::<Meter>(Tasks(Arc::default())).write_behind_delay(MINUTE))
}

#[tokio::test(start_paused = true)]
async fn stop_and_drain_follow_on_stop() {
    let mut nodes = Supervisor::start(config().on_stop(Shutdown::graceful(MINUTE)).build().unwrap()).await;
    let ends: [fn(&ActorCell); 3] = [|root| root.stop(None), |root| root.drain().unwrap(), |_| ()];
    for (count, end) in (1..).zip(ends) {
        let node = nodes.recv().await.unwrap();
        assert_eq!(MeterClient::new(&node.context, "a").add().await.unwrap(), count);
        end(&node.root);
    }
}

#[tokio::test(start_paused = true)]
async fn stop_without_on_stop_warns_of_movable_state() {
    capture_log();
    for (config, warnings) in [(config().on_stop(Shutdown::graceful(MINUTE)), 0), (config(), 1)] {
        let mut nodes = Supervisor::start(config.build().unwrap()).await;
        let node = nodes.recv().await.unwrap();
        MeterClient::new(&node.context, "a").add().await.unwrap();
        node.root.stop(None);
        nodes.recv().await.unwrap();
        assert_eq!(count_logged("skip on_deactivate and lose movable state"), warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn node_restarts_from_its_supervision_event() {
    let ends: [fn(&ActorCell); 3] = [ActorCell::kill, |root| root.stop(None), |_| ()];
    for config in [config(), config().witness()] {
        let config = config.build().unwrap();
        let mut nodes = Supervisor::start(config.clone()).await;
        // A client keeps its activation in memory.
        let mut clients = Vec::new();
        for end in ends {
            let node = timeout(SECOND * 5, nodes.recv()).await.unwrap().unwrap();
            // More grains than a node stops in one batch.
            for number in 1..=150 {
                let meter = MeterClient::new(&node.context, number.to_string());
                assert_eq!(meter.start_task().await.unwrap(), number, "tasks of the old grains are running");
                meter.add().await.unwrap();
                clients.push(meter);
            }
            assert_eq!(config.health().ready(), Ok(()));
            end(&node.root);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_starts_right_after_a_cancelled_start() {
    let config = config();
    let without_seed = ClusterActor::start_member(config.clone().seeds(["b:7"]).build().unwrap());
    timeout(SECOND, without_seed).await.unwrap_err();
    ClusterActor::start_member(config.build().unwrap()).await.unwrap();
}
