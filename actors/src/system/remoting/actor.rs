use std::io;
use std::sync::Arc;

use gristmill_core::Address;
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Acceptor, Listener, Stream};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::router::Router;
use super::{CLOSING, RemotingMessage};
use crate::node::Node;
use crate::runtime::timer::Timer;

/// Accepts connections, publishes their events, removes former peers, and closes all connections when it stops.
pub(crate) struct RemotingActor;

pub(crate) struct RemotingArguments {
    pub(crate) node: Arc<Node>,
    /// The handler of the connections that the node dials.
    pub(crate) router: Arc<Router>,
    /// None for a client.
    pub(crate) listener: Option<Box<dyn Listener>>,
}

pub(crate) struct RemotingState {
    node: Arc<Node>,
    /// None for a client, and once the listener is closed.
    acceptor: Option<Acceptor>,
    _sweeps: Timer,
}

#[async_trait]
impl Actor for RemotingActor {
    type Msg = RemotingMessage;
    type State = RemotingState;
    type Arguments = RemotingArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<RemotingMessage>,
        RemotingArguments { node, router, listener }: RemotingArguments,
    ) -> Result<RemotingState, ActorProcessingErr> {
        router.report_to(myself.clone());
        let mut sweeps = Timer::default();
        sweeps.repeat(&myself, node.config.timing.rediscovery, || RemotingMessage::Sweep);
        let acceptor = listener.map(|listener| {
            let listener = Box::new(SupervisedListener { listener, owner: myself });
            Acceptor::with_data_runtime(listener, node.peers.local().clone(), router, node.runtime.clone())
        });
        Ok(RemotingState { node, acceptor, _sweeps: sweeps })
    }

    async fn handle(
        &self,
        _: ActorRef<RemotingMessage>,
        message: RemotingMessage,
        state: &mut RemotingState,
    ) -> Result<(), ActorProcessingErr> {
        let node = &state.node;
        match message {
            RemotingMessage::Connection(event) => event.apply(node),
            RemotingMessage::Sweep => {
                let topology = Arc::clone(node.view.load().topology());
                node.peers.forget_disconnected(|peer| topology.member(peer).is_some());
            }
            RemotingMessage::ListenerDropped if state.acceptor.is_some() => {
                return Err("the task that accepts connections panicked: see the log".into());
            }
            RemotingMessage::ListenerDropped => {}
            RemotingMessage::CloseListener(closed) => {
                if let Some(acceptor) = state.acceptor.take() {
                    acceptor.shutdown(CLOSING).await;
                }
                let _ = closed.send(());
            }
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<RemotingMessage>,
        state: &mut RemotingState,
    ) -> Result<(), ActorProcessingErr> {
        state.node.peers.forget_all(CLOSING);
        if let Some(acceptor) = state.acceptor.take() {
            acceptor.shutdown(CLOSING).await;
        }
        Ok(())
    }
}

/// Reports the end of the acceptor's task, which owns the listener and drops it even if it panics.
#[derive(Debug)]
struct SupervisedListener {
    listener: Box<dyn Listener>,
    owner: ActorRef<RemotingMessage>,
}

impl Listener for SupervisedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        self.listener.accept()
    }

    fn local_address(&self) -> Address {
        self.listener.local_address()
    }
}

impl Drop for SupervisedListener {
    fn drop(&mut self) {
        drop(self.owner.cast(RemotingMessage::ListenerDropped));
    }
}
