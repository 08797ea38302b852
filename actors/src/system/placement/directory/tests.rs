use gristmill_core::alarm::SetTimer;
use gristmill_core::placement::Rendezvous;
use gristmill_core::topology::Topology;
use gristmill_core::{Address, Member};
use gristmill_messages::{MemberId, TopologyVersion};
use tokio::sync::mpsc;

use super::*;
use crate::call::{Call, GrainError, Reply};
use crate::grain::Grain;
use crate::test_node;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A grain that may hang in its activation.
struct Idle {
    hangs: bool,
}

impl Grain for Idle {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        if self.hangs {
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

/// The directory of a node for which the test plays the placement actor.
struct DirectoryFixture {
    node: Arc<Node>,
    directory: Arc<Directory>,
    messages: mpsc::UnboundedReceiver<PlacementMessage>,
}

impl DirectoryFixture {
    async fn with(kinds: [(&str, bool); 2]) -> Self {
        let kinds = kinds.map(|(name, hangs)| Kind::new(name, move || Idle { hangs }));
        let (node, directory, messages) = test_node::node(kinds.into()).await;
        Self { node, directory, messages }
    }

    /// A topology of this node, and another one that hosts `others`.
    fn topology(&self, version: u64, mine: &[&'static str], others: &[&'static str]) -> Input {
        let member = |id, address: Address, kinds: &[&'static str]| {
            Member::new(id, address, kinds.iter().map(|kind| KindName::from(*kind)))
        };
        let me = &self.node.me;
        let mut members = vec![member(me.id, me.address.clone(), mine)];
        if !others.is_empty() {
            members.push(member(MemberId::new(9), "other:1".into(), others));
        }
        let topology = Arc::new(Topology::new(TopologyVersion::new(version), members, vec![]));
        Input::TopologyChanged(Arc::new(Rendezvous::new(topology)))
    }

    fn locate(&self, kind: &str) -> tokio::task::JoinHandle<Option<Result<Location, Unresolved>>> {
        let node = Arc::clone(&self.node);
        let identity = Arc::new(ClusterIdentity::new(kind, "a"));
        tokio::spawn(async move {
            node.parts().unwrap().directory.locate(&node, identity, Demand::default(), false).1.await.ok()
        })
    }

    async fn timer(&mut self) -> SetTimer {
        loop {
            let messages = tokio::time::timeout(TIMEOUT, self.messages.recv()).await;
            if let PlacementMessage::SetTimer(timer) = messages.expect("no message arrives").expect("no placement") {
                return timer;
            }
        }
    }
}

#[tokio::test]
async fn fenced_node_refuses_activations() {
    let fixture = DirectoryFixture::with([("hangs", true), ("test", false)]).await;
    fixture.directory.step(&fixture.node, fixture.topology(1, &["hangs", "test"], &[]));
    let waits = fixture.locate("hangs");
    let node = Arc::clone(&fixture.node);
    let until = async |what: &str, holds: &dyn Fn() -> bool| {
        let comes = async {
            while !holds() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, comes).await.expect(what);
    };
    until("no handle opens", &|| !node.activations.is_empty()).await;
    node.fence(crate::FenceReason::DeclaredDead { by: node.me.id });
    for answer in [waits, fixture.locate("test")] {
        let answer = tokio::time::timeout(TIMEOUT, answer).await.expect("no answer").unwrap();
        assert_eq!(answer, Some(Err(Unresolved::ShuttingDown)));
    }
    until("a handle stays open", &|| node.activations.is_empty()).await;
}

#[tokio::test]
async fn timers_arrive_in_the_order_of_decision() {
    let mut fixture = DirectoryFixture::with([("moves", false), ("stays", false)]).await;
    fixture.directory.step(&fixture.node, fixture.topology(1, &["moves", "stays"], &[]));
    for kind in ["moves", "stays"] {
        fixture.locate(kind).await.unwrap().unwrap().unwrap();
    }
    // While placement drains the grain that has moved, a shutdown needs an earlier timer.
    let moved = fixture.topology(2, &["stays"], &["moves"]);
    let drains = fixture.directory.lock().as_mut().unwrap().step(&fixture.node, moved);
    assert!(matches!(*drains, [DeferredAction::End(_, Cause::Moved)]));
    fixture.directory.step(&fixture.node, Input::ShutDown(Duration::from_secs(1)));
    let [first, second] = [fixture.timer().await, fixture.timer().await];
    assert!(first.epoch < second.epoch, "{first:?}, {second:?}");
    assert!(second.after < first.after, "{first:?}, {second:?}");
}

#[tokio::test]
async fn drained_grains_do_not_pile_up_in_the_run_queue() {
    const GRAINS: usize = 20 * DRAIN_BATCH;
    let fixture = DirectoryFixture::with([("moves", false), ("stays", false)]).await;
    let DirectoryFixture { node, directory, .. } = &fixture;
    directory.step(node, fixture.topology(1, &["moves", "stays"], &[]));
    for name in 0..GRAINS {
        let identity = Arc::new(ClusterIdentity::new("moves", name.to_string()));
        directory.locate(node, identity, Demand::default(), false).1.await.unwrap().unwrap();
    }

    directory.step(node, fixture.topology(2, &["stays"], &["moves"]));
    let mut most_drained_during_a_task = 0;
    while !node.activations.is_empty() {
        let before = node.activations.len();
        let observer = Arc::clone(node);
        let after = tokio::spawn(async move { observer.activations.len() }).await.unwrap();
        most_drained_during_a_task = most_drained_during_a_task.max(before - after);
    }
    assert!(most_drained_during_a_task <= 2 * DRAIN_BATCH, "a task has waited for {most_drained_during_a_task} grains");
}
