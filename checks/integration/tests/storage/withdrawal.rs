//! A member whose own pool still reaches a server, but cannot write to it.

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, Pool};
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, PostgresStorage, Unhealthy};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, Wait, eventually};

async fn member(url: &str) -> (Cluster, ClusterContext) {
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(4).build().unwrap();
    let storage = PostgresStorage::with_pool(pool).await.unwrap();
    let config = ClusterConfig::builder("shop").listen("127.0.0.1:0").storage(storage).witness();
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "drill"]
async fn member_with_a_read_only_pool_withdraws_and_rejoins() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("withdrawal", "").await;
    let admin = server.session("withdrawal").await;
    admin.batch_execute("CREATE ROLE demoted LOGIN SUPERUSER").await.unwrap();
    let (_first, healthy) = member(&url).await;
    let (_second, demoted) = member(&url.replace("test@", "demoted@")).await;
    let set_read_only = async |value: bool| {
        admin.batch_execute(&format!("ALTER ROLE demoted SET default_transaction_read_only = {value}")).await.unwrap();
        let reconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'demoted'";
        admin.batch_execute(reconnect).await.unwrap();
    };

    set_read_only(true).await;
    eventually("the member has left", async || healthy.topology().members().len() == 1).await;
    // The reason is the latest error, and the first one may be a timeout.
    let is_explained = |health: &_| matches!(health, Err(Unhealthy::Withdrawn(reason)) if reason.contains("read-only"));
    assert!(matches!(demoted.health(), Err(Unhealthy::Withdrawn(_))));
    Wait::up_to(TIMEOUT).value(async || demoted.health(), is_explained).await.unwrap_err();

    set_read_only(false).await;
    eventually("it has rejoined", async || demoted.health().is_ok()).await;
    assert_eq!(demoted.topology().members().len(), 2);
}
