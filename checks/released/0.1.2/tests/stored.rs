//! Opens the data that 0.1.2 stored, and checks through the public API that all of it is there and that all work
//! continues and takes effect exactly once. `stored/write.rs` shows what was written.

use std::time::Duration;

use gristmill::{
    CallError, ClusterContext, ClusterIdentity, GrainStorage, MemoryNetwork, PostgresStorage, Shutdown, Sql,
    SqliteStorage,
};

use crate::grains::*;
use crate::node::{Node, STORED_JOBS, set_clock};
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

const GRACE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn sqlite_file_stays_usable() {
    let folder = Folder::new("sqlite");
    let file = folder.0.join("state.sqlite");
    std::fs::write(&file, include_bytes!("../stored/state.sqlite")).unwrap();
    check(SqliteStorage::open(file).unwrap()).await;
}

#[tokio::test]
async fn postgres_database_stays_usable() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "released", false).await;
    target.session().await.batch_execute(include_str!("../stored/state.sql")).await.unwrap();
    check(PostgresStorage::connect(&target.url).await.unwrap()).await;
}

#[tokio::test]
async fn distributed_tables_stay_usable() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "released_citus", true).await;
    target.session().await.batch_execute(include_str!("../stored/citus.sql")).await.unwrap();
    let distribute = "SELECT create_distributed_table('gristmill_state', 'part');
        SELECT create_distributed_table('gristmill_rows', 'part')";
    target.session().await.batch_execute(distribute).await.unwrap();
    check(PostgresStorage::connect(&target.url).await.unwrap()).await;
}

#[test]
fn recorded_contract_still_matches() {
    gristmill_testkit::assert_contract::<Shop>("0.1.2/stored/contract.json");
}

async fn check(storage: impl GrainStorage + Clone) {
    let clock = set_clock(hour(1)).await;
    let network = MemoryNetwork::new();
    let world = World::default();
    let own = ClusterIdentity::new("gristmill", "storage");
    let storage_id = storage.load(&own).await.unwrap().unwrap();

    // This member replaces those of the roster. It hosts no workers, so the jobs stay as they were stored.
    assert_eq!(ports_in_roster(&storage).await, [2, 3]);
    let first = Node::start(&network, 4, storage.clone(), &world.kinds()[..2]).await;
    assert_eq!(ports_in_roster(&storage).await, [4]);
    assert_eq!(first.jobs().await, STORED_JOBS);
    // The backlog arrives although nothing activates the topic.
    becomes(async || world.events.lock().unwrap().contains(&"slow hears jug".into()), true).await;
    shop_continues(&first.context, &storage).await;

    let second = Node::start(&network, 5, storage.clone(), &world.kinds()).await;
    first.cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();
    jobs_continue(&second, &world, &storage).await;
    clock.jump(HOUR + HOUR / 2);
    becomes(async || second.jobs().await, [""; 0]).await;
    let shop = ShopClient::new(&second.context, shop_name());
    becomes(async || shop.state().await.unwrap().restocked, ["kept for ann"]).await;
    becomes(async || second.get("/api/calls?kind=shop").await["calls"].clone(), serde_json::json!([])).await;
    second.cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();

    // A new member sees only what was committed.
    let last = Node::start(&network, 6, storage.clone(), &world.kinds()).await;
    everything_happened_once(&last.context).await;
    assert_eq!(storage.load(&own).await, Ok(Some(storage_id)));
}

async fn ports_in_roster(storage: &impl GrainStorage) -> Vec<u16> {
    let roster = storage.load(&ClusterIdentity::new("gristmill", "witness")).await.unwrap().unwrap();
    let text = String::from_utf8_lossy(&roster.data);
    (1..10).filter(|port| text.contains(&format!("localhost:{port}"))).collect()
}

async fn shop_continues(context: &ClusterContext, storage: &impl GrainStorage) {
    let shop = ShopClient::new(context, shop_name());
    assert_eq!(shop.sell(item("cup"), None).once("cup").await, Ok(1));
    // The method would succeed now.
    let refusal = SoldOut { missing: "unicorn".into() };
    assert_eq!(shop.sell(item("unicorn"), None).once("unicorn").await, Err(CallError::Refused(refusal)));
    assert_eq!(context.find(Shop::BY_SALES).equal(3).count().await, Ok(1));

    // A new sale continues the state, the collection, the table and the topic, and replaces the index entry.
    assert_eq!(shop.sell(item("mug"), None).with(USER, user("di")).await, Ok(4));
    let sold = ["cup", "pot", "jug", "mug"];
    assert_eq!(shop.receipts().await.unwrap(), sold.map(item));
    let rows = storage.select(&Sql::new("SELECT item FROM user_sales ORDER BY number")).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.get::<String>("item").unwrap()).collect::<Vec<_>>(), sold);
    assert_eq!(context.find(Shop::BY_SALES).equal(3).count().await, Ok(0));
    assert_eq!(context.find(Shop::BY_SALES).equal(4).count().await, Ok(1));

    shop.send_line("4".into()).with(USER, user("di")).await.unwrap();
    shop.cancel().await.unwrap();
}

async fn jobs_continue(node: &Node, world: &World, storage: &impl GrainStorage) {
    // These jobs resume although nothing activates their grains.
    for worker in ["failing", "running"] {
        becomes(async || world.step_of(worker).is_some(), true).await;
        let select = Sql::new("SELECT step_key FROM user_step_keys WHERE worker = $1").bind(worker);
        let key: String = storage.select(&select).await.unwrap()[0].get("step_key").unwrap();
        assert_eq!(world.step_of(worker).unwrap().key, key);
    }
    assert!(world.step_of("failing").unwrap().failures > 0);

    WorkerClient::new(&node.context, "signalled").signal(5).await.unwrap();
    WorkerClient::new(&node.context, "cancelled").cancel().await.unwrap();
    let [refused] = node.context.refused_calls().await.unwrap().try_into().unwrap();
    assert!(refused.refusal().contains("order is sold out"), "{}", refused.refusal());
    refused.send_again().await.unwrap();
    becomes(async || node.jobs().await, ["scheduled scheduled 0", "sleeping running 4", "timeout running 4"]).await;
}

async fn everything_happened_once(context: &ClusterContext) {
    let log = async |name: &str| WorkerClient::new(context, name).log().await.unwrap();
    for name in ["done", "failing", "refused", "running", "signalled", "sleeping", "timeout"] {
        becomes(|| log(name), ["begun", "old job for ann"]).await;
    }
    for name in ["scheduled", "waiting"] {
        becomes(|| log(name), ["begun", "new job for ann"]).await;
    }
    becomes(|| log("fallback"), ["begun", "fallback for ann"]).await;
    becomes(|| log("queued"), ["1 for ann", "2 for ann", "3 for ann", "4 for di"]).await;
    assert_eq!(log("cancelled").await, ["begun"]);

    let sales = ["cup for ann", "pot for bob", "jug for cy", "mug for di"];
    for (name, heard) in [("fast", &sales[..]), ("slow", &sales[..]), ("late", &sales[2..]), ("former", &sales[..1])] {
        becomes(async || ReaderClient::new(context, name).heard().await.unwrap(), heard).await;
    }

    let shop = ShopClient::new(context, shop_name()).state().await.unwrap();
    assert_eq!(shop.restocked, ["kept for ann"]);
    assert_eq!(shop.tickets, 11, "each job calls the shop once");
    assert!(context.refused_calls().await.unwrap().is_empty());
}
