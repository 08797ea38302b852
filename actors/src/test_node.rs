//! Nodes for the unit tests of system actors and tables.

use std::sync::Arc;

use gristmill_core::Member;
use gristmill_messages::MemberId;
use gristmill_transport::{Local, LocalPeer};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc;

use crate::cluster::config::ClusterConfig;
use crate::grain::Kind;
use crate::node::peers::Peers;
use crate::node::{Activator, Inbox, Node, Parts, PlacementMessage, Role};
use crate::system::placement::Directory;
use crate::system::remoting::Router;

/// An actor that forwards each message to a channel.
struct Sink<M>(mpsc::UnboundedSender<M>);

impl<M: ractor::Message + Sync> Actor for Sink<M> {
    type Msg = M;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<M>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<M>, message: M, (): &mut ()) -> Result<(), ActorProcessingErr> {
        drop(self.0.send(message));
        Ok(())
    }
}

pub(crate) async fn sink<M: ractor::Message + Sync>() -> (Inbox<M>, mpsc::UnboundedReceiver<M>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Inbox::new(Actor::spawn(None, Sink(sender), ()).await.unwrap().0), receiver)
}

/// A node without system actors.
pub(crate) fn alone() -> Arc<Node> {
    of(Member::new(MemberId::new(1), "a:1", []), &ClusterConfig::builder("test").build().unwrap())
}

/// A node without system actors, with this configuration.
pub(crate) fn of(me: Member, config: &ClusterConfig) -> Arc<Node> {
    let cluster = config.settings.name.clone();
    let peer = LocalPeer { cluster, member: me.id, address: Some(me.address.clone()), secret: Default::default() };
    let local = Local::new(peer, config.transport.clone()).unwrap();
    let peers = Peers::new(Arc::clone(&config.network), local, Arc::new(Router::default()), Default::default());
    let settings = config.settings.clone();
    let events = config.events.clone();
    Arc::new(Node::new(me, Role::Member, settings, peers, events, Arc::default()))
}

/// System actors that drop their messages.
pub(crate) async fn parts(directory: Arc<dyn Activator>) -> Parts {
    Parts {
        departs: Box::new(|| {}),
        member_list: sink().await.0,
        gossip: sink().await.0,
        placement: sink().await.0,
        directory,
        pid_cache: sink().await.0,
        delivery: sink().await.0,
    }
}

/// A node whose placement messages go to the test.
pub(crate) async fn node(kinds: Vec<Kind>) -> (Arc<Node>, Arc<Directory>, mpsc::UnboundedReceiver<PlacementMessage>) {
    let node = alone();
    let directory = Arc::new(Directory::new(&node, kinds).0);
    let (placement, reports) = sink().await;
    node.connect(Parts { placement, ..parts(Arc::<Directory>::clone(&directory)).await });
    (node, directory, reports)
}
