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

const PATIENCE: Duration = Duration::from_secs(30);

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

/// The directory of a node whose placement actor is the test.
struct Lab {
    node: Arc<Node>,
    directory: Arc<Directory>,
    told: mpsc::UnboundedReceiver<PlacementMessage>,
}

impl Lab {
    async fn with(kinds: [(&str, bool); 2]) -> Self {
        let kinds = kinds.map(|(name, hangs)| Kind::new(name, move || Idle { hangs }));
        let (node, directory, told) = test_node::node(kinds.into()).await;
        Self { node, directory, told }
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
        let (node, identity) = (Arc::clone(&self.node), Arc::new(ClusterIdentity::new(kind, "a")));
        tokio::spawn(async move { node.parts().unwrap().directory.locate(&node, identity, false).1.await.ok() })
    }

    async fn timer(&mut self) -> SetTimer {
        loop {
            let told = tokio::time::timeout(PATIENCE, self.told.recv()).await;
            if let PlacementMessage::SetTimer(timer) = told.expect("nothing is told").expect("no placement") {
                return timer;
            }
        }
    }
}

#[tokio::test]
async fn fenced_node_refuses_activations() {
    let lab = Lab::with([("hangs", true), ("test", false)]).await;
    lab.directory.step(&lab.node, lab.topology(1, &["hangs", "test"], &[]));
    let (waits, node) = (lab.locate("hangs"), Arc::clone(&lab.node));
    let until = async |what: &str, holds: &dyn Fn() -> bool| {
        let comes = async {
            while !holds() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(PATIENCE, comes).await.expect(what);
    };
    until("no handle opens", &|| !node.activations.is_empty()).await;
    node.fence(crate::FenceReason::DeclaredDead { by: node.me.id });
    for answer in [waits, lab.locate("test")] {
        let answer = tokio::time::timeout(PATIENCE, answer).await.expect("no answer").unwrap();
        assert_eq!(answer, Some(Err(Unresolved::ShuttingDown)));
    }
    until("a handle stays open", &|| node.activations.is_empty()).await;
}

#[tokio::test]
async fn timers_arrive_in_the_order_of_decision() {
    let mut lab = Lab::with([("moves", false), ("stays", false)]).await;
    lab.directory.step(&lab.node, lab.topology(1, &["moves", "stays"], &[]));
    for kind in ["moves", "stays"] {
        lab.locate(kind).await.unwrap().unwrap().unwrap();
    }
    // While the placement drains what has moved, a shutdown needs an earlier timer.
    let moved = lab.topology(2, &["stays"], &["moves"]);
    let drains = lab.directory.lock().as_mut().unwrap().step(&lab.node, moved);
    assert!(matches!(*drains, [Act::Drain(..)]));
    lab.directory.step(&lab.node, Input::ShutDown(Duration::from_secs(1)));
    let [first, second] = [lab.timer().await, lab.timer().await];
    assert!(first.epoch < second.epoch, "{first:?}, {second:?}");
    assert!(second.after < first.after, "{first:?}, {second:?}");
}
