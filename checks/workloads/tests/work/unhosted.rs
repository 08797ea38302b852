//! A stored kind that no member hosts is reported, until it is hosted or erased.

use gristmill::Kind;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::{MINUTE, SECOND, Service, WorkerClient, deploy};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Order {
    is_placed: bool,
}

#[gristmill::grain]
impl Order {
    fn place(&mut self) {
        self.is_placed = true;
    }
}

#[test]
fn unhosted_kind_is_reported_until_it_is_erased() {
    run_once(World::builder(), 0, async |world| {
        let admin = strand_an_order(world, 1).await;
        admin.post("grains/order/17/erase").await;
        admin.wait_for("cluster", is_healthy).await;
    });
}

/// One member does not restart, so it has to take its report back.
#[test]
#[ignore = "drill"]
fn unhosted_kind_is_reported_until_it_is_hosted() {
    run_once(World::builder(), 0, async |world| {
        let admin = strand_an_order(world, 2).await;
        deploy(world, Action::Canary).await;
        assert_eq!(admin.get("cluster").await["problems"], json!([]));
    });
}

/// Returns once the order's kind is reported.
async fn strand_an_order(world: &World, members: usize) -> AdminApi {
    world.next_version([Kind::of::<Order>()]);
    let context = world.start(members, [Service::taking(world, SECOND).kind()]).await;
    let admin = AdminApi::new(world);
    deploy(world, Action::UpgradeAll).await;
    OrderClient::new(&context, "17").place().await.unwrap();
    WorkerClient::new(&context, "hosted").ping().await.unwrap();
    deploy(world, Action::RollbackAll).await;

    // Each member has checked once. So far, this may be a deploy.
    sleep(31 * SECOND).await;
    assert!(is_healthy(&admin.get("cluster").await));

    world.jump(5 * MINUTE);
    let problem = admin.only_problem(&[r#"grain(kind = \"order\")"#, "gristmill erase-all --whole-kind order"]).await;
    assert_eq!([&problem["condition"], &problem["who"], &problem["level"]], ["unhosted_kind", "order", "warn"]);
    assert!(world.spawn_on(0, async |member| member.health().is_ok()).await.unwrap());
    admin
}

fn is_healthy(cluster: &Value) -> bool {
    cluster["problems"] == json!([])
}
