//! Networks: TCP, the one in memory, and a user's own.

use std::io;
use std::sync::Arc;

use gristmill::{
    Address, ClusterActor, ClusterConfig, MemoryHost, MemoryNetwork, Network, Secret, Shutdown, TcpNetwork, Timing,
};
use gristmill_transport::Listener;
use gristmill_transport::network::{BoxFuture, Stream};

/// Passes on to TCP.
#[derive(Debug)]
struct Own(TcpNetwork);

#[derive(Debug)]
struct OwnListener(Box<dyn Listener>);

impl Network for Own {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(OwnListener(self.0.listen(address).await?)) as Box<dyn Listener>) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let Stream { reader, writer, remote } = self.0.connect(address).await?;
            Ok(Stream { reader, writer, remote })
        })
    }
}

impl Listener for OwnListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        self.0.accept()
    }

    fn local_address(&self) -> Address {
        self.0.local_address()
    }
}

#[tokio::test]
async fn members_use_the_network_that_they_are_given() {
    let in_memory: MemoryNetwork = MemoryNetwork::new();
    let host: MemoryHost = in_memory.host("one");
    let networks: [(Arc<dyn Network>, &str); 3] = [
        (Arc::new(host), "one:0"),
        (Arc::new(Own(TcpNetwork::new())), "127.0.0.1:0"),
        (Arc::new(TcpNetwork::default()), "127.0.0.1:0"),
    ];
    for (network, listen) in networks {
        let config =
            || ClusterConfig::builder("networks").timing(Timing::test()).listen(listen).network(Arc::clone(&network));
        let (one, context) = ClusterActor::start_member(config().build().unwrap()).await.unwrap();
        let second = config().seeds([context.address().clone()]).build().unwrap();
        let (other, _) = ClusterActor::start_member(second).await.unwrap();
        other.shutdown(Shutdown::immediate()).await.unwrap();
        one.shutdown(Shutdown::immediate()).await.unwrap();
    }
    in_memory.cut("one", "two");
    in_memory.partition("one", "two");
    in_memory.heal();
    in_memory.reset();
    in_memory.crash("one");
}

#[test]
fn an_empty_secret_is_none() {
    assert!(Secret::new(b"").is_empty() && Secret::default().is_empty());
    let secret: Secret = Secret::new(b"secret");
    assert!(!secret.is_empty() && !format!("{secret:?}").contains("secret"));
}
