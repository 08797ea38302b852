//! A planned end gives each `on_deactivate` its time, and counts those that do not succeed.

mod crowds;
mod due_work;
mod failures;
mod grains;
mod last_host;
mod last_steps;
mod next_host;
mod singletons;

use std::sync::Arc;
use std::time::Duration;

use gristmill::storage::MemoryStorage;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, Kind, MemoryNetwork, Shutdown,
    ShutdownError,
};
use tokio::time::{Instant, sleep};

use self::grains::{FORMS, Form, Hook, Ledger, Store, add};
use crate::harness::{MINUTE, SECOND};

/// Starts the nodes of a cluster, whose shutdowns a test can overlap.
struct Site {
    network: MemoryNetwork,
    storage: MemoryStorage,
    store: Store,
    sessions: Kind,
}

impl Site {
    fn new(form: Form, hook: Hook) -> Self {
        println!("{form:?}, {hook:?}");
        let store = Store::new(hook);
        Self { network: MemoryNetwork::new(), storage: MemoryStorage::new(), sessions: form.kind(&store), store }
    }

    /// The host `a` is the seed.
    fn without_kinds(&self, host: &str) -> ClusterConfigBuilder {
        let config = ClusterConfig::builder("test").network(Arc::new(self.network.host(host)));
        let config = config.listen(format!("{host}:7")).storage(self.storage.clone());
        if host == "a" { config } else { config.seeds(["a:7"]) }
    }

    fn config(&self, host: &str) -> ClusterConfigBuilder {
        self.without_kinds(host).kind(self.sessions.clone()).kind(Kind::with::<Ledger>(self.store.clone()))
    }
}

async fn start(config: ClusterConfigBuilder) -> (Cluster, ClusterContext) {
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

/// Adds one to each of this many sessions.
async fn fill(context: &ClusterContext, sessions: u64) {
    for name in 0..sessions {
        add(context, name).await.unwrap();
    }
}

async fn shut_down(cluster: &Cluster) {
    cluster.shutdown(Shutdown::graceful(MINUTE)).await.unwrap();
}

fn failed_deactivations(context: &ClusterContext) -> u64 {
    context.metrics().unwrap().failed_deactivations
}
