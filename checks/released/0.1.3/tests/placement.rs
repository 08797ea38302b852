//! Singletons, local kinds, and services that are built from the context.

use std::sync::{Arc, Mutex};

use gristmill::membership::MemberId;
use gristmill::{ClusterContext, Kind};
use gristmill_testkit::TestCluster;

use crate::becomes;

/// The member of each activation.
type Hosts = Arc<Mutex<Vec<MemberId>>>;

struct Services {
    context: ClusterContext,
    hosts: Hosts,
}

#[derive(Default, Clone)]
struct Counter(u32);

#[gristmill::grain(memory)]
impl Counter {
    #[call(on_activate)]
    fn start(&mut self, services: &Services) {
        services.hosts.lock().unwrap().push(services.context.id());
    }

    fn count(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }
}

fn kind(hosts: Hosts) -> Kind {
    Kind::with_context::<Counter>(move |context| Services { context, hosts: hosts.clone() })
}

#[tokio::test(start_paused = true)]
async fn singleton_is_active_without_a_caller() {
    let hosts = Hosts::default();
    let host = async || hosts.lock().unwrap().last().copied();
    let mut cluster = TestCluster::builder().members(1).kind(kind(hosts.clone()).singleton("only")).start().await;
    becomes(&host, Some(cluster.member(0).id())).await;
    let second = cluster.add_member().await;
    cluster.shutdown(0).await.unwrap();
    becomes(&host, Some(cluster.member(second).id())).await;
}

#[tokio::test(start_paused = true)]
async fn local_kind_has_an_activation_on_each_member() {
    let hosts = Hosts::default();
    let cluster = TestCluster::builder().members(2).kind(kind(hosts.clone()).local()).start().await;
    for (member, count) in [(0, 1), (0, 2), (1, 1)] {
        assert_eq!(CounterClient::new(cluster.member(member).context(), "views").count().await, Ok(count));
    }
    assert_eq!(*hosts.lock().unwrap(), [cluster.member(0).id(), cluster.member(1).id()]);
}
