//! Opens the data that 0.1.3 stored, and checks through the public API that all work continues and takes effect exactly
//! once. `stored/write.rs` shows what was written.

use std::time::{Duration, SystemTime};

use gristmill::durable::DurableCallStatus;
use gristmill::{ClusterContext, Collection, GrainStorage, MemoryNetwork, PostgresStorage, Shutdown, SqliteStorage};
use gristmill_testkit::ContractCheck;
use serde_json::json;

use super::coverage;
use super::grains::*;
use crate::node::{Node, set_clock};
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

const GRACE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn sqlite_file_stays_usable() {
    let folder = Folder::new("sqlite_0_1_3");
    let file = folder.0.join("state.sqlite");
    std::fs::copy("0.1.3/stored/state.sqlite", &file).unwrap();
    check(SqliteStorage::open(file).unwrap()).await;
}

#[tokio::test]
async fn postgres_database_stays_usable() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "released_0_1_3", false).await;
    let dump = std::fs::read_to_string("0.1.3/stored/state.sql").unwrap();
    target.session().await.batch_execute(&dump).await.unwrap();
    check(PostgresStorage::connect(&target.url).await.unwrap()).await;
}

fn contract() -> ContractCheck {
    ContractCheck::of::<Depot>().topic(&SALES).metadata(USER).collection(Collection::<u64, String>::new("notes"))
}

#[test]
fn recorded_contract_still_matches() {
    contract().step::<String>("work", "begin").assert("0.1.3/stored/contract.json");
}

#[test]
#[should_panic(expected = "begin")]
fn changed_result_of_a_step_is_found() {
    contract().step::<u64>("work", "begin").assert("0.1.3/stored/contract.json");
}

async fn check(storage: impl GrainStorage + Clone) {
    assert_eq!(coverage::missing(&storage).await, [""; 0]);
    let clock = set_clock(hour(1) + HOUR / 2).await;
    let network = MemoryNetwork::new();
    let outside = Outside::default();

    // This member hosts no depots, so their work stays as it was stored.
    let first = Node::start(&network, 4, storage.clone(), &[]).await;
    failures_are_listed(&first).await;
    first.cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();

    // The work resumes although nothing activates its grains.
    let second = Node::start(&network, 5, storage.clone(), &[outside.kind()]).await;
    for event in ["failing pays", "held pays", "slow jug", "skipping jug", "stuck tick"] {
        becomes(async || outside.has_seen(event), true).await;
    }
    let nested_jobs =
        async || second.get("/api/calls?kind=depot&name=nested&method=add&limit=1").await["calls"].clone();
    becomes(nested_jobs, json!([])).await;
    turns_keep_their_ids(&second.context, &outside).await;
    keys_still_match(&second.context).await;
    for name in ["equal", "named"] {
        DepotClient::new(&second.context, name).cancel().await.unwrap();
    }
    clock.jump(2 * HOUR);
    only_series_remain(&second).await;
    second.cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();

    // A new member sees only what was committed.
    let last = Node::start(&network, 6, storage.clone(), &[outside.kind()]).await;
    everything_happened_once(&last.context).await;
    renamed_field_has_its_last_value(&last.context).await;
}

async fn state(context: &ClusterContext, name: &str) -> Depot {
    DepotClient::new(context, name).state().await.unwrap()
}

async fn failures_are_listed(node: &Node) {
    for (name, method, error) in [
        ("failing", "work", "the bank is down"),
        ("held", "work", "DIVERGED"),
        ("slow", "sold", "the depot is closed"),
        ("stuck", "tick", "the depot is closed"),
    ] {
        let page = node.get(&format!("/api/calls?status=failing&kind=depot&name={name}&method={method}")).await;
        let call = &page["calls"][0];
        assert!(call["error"].as_str().is_some_and(|text| text.contains(error)), "{name}: {page}");
        if name == "slow" {
            assert!(call["topic"] == "sales" && call["behind"] == 2, "{call}");
        }
    }
}

async fn turns_keep_their_ids(context: &ClusterContext, outside: &Outside) {
    let failed = state(context, "failed turns").await.log;
    assert_eq!(failed.len(), 3);
    for turn in failed {
        assert!(outside.has_seen(&turn), "{turn} was retried with another id");
    }
}

async fn keys_still_match(context: &ClusterContext) {
    let shop = DepotClient::new(context, "shop");
    for (item, user, number) in [("cup", "ann", 1), ("pot", "null", 2), ("cup", "bob", 4)] {
        assert_eq!(shop.sell(sale(item)).with(USER, Some(user.into())).once("key").await, Ok(number));
    }
    assert_eq!(sell_over_http(context).await, (200, "3".into()));
}

async fn only_series_remain(node: &Node) {
    let next_runs = async || {
        let page = node.context.durable_calls(DurableCallStatus::Scheduled).page(100).await.unwrap();
        let series = page.calls.iter().filter(|call| call.recurrence().is_some());
        let mut times: Vec<SystemTime> = series.filter_map(|call| call.next_attempt()).collect();
        times.sort();
        times
    };
    // The hourly series, and then the next day, Tuesday and 15th.
    becomes(next_runs, [4, 4, 4, 4, 2 + 24, 2 + 4 * 24, 2 + 14 * 24].map(hour)).await;
    let other_work = async || {
        let mut calls = node.get("/api/calls?kind=depot").await["calls"].as_array().unwrap().clone();
        calls.retain(|call| call["recurrence"].is_null());
        calls
    };
    becomes(other_work, Vec::<serde_json::Value>::new()).await;
}

async fn everything_happened_once(context: &ClusterContext) {
    let sales = ["cup for ann", "pot for null", "jug for web", "cup for bob"];
    let logs: [(&[&str], &[&str]); _] = [
        (&["fast", "slow"], &sales),
        (&["skipping"], &sales[1..]),
        (&["all", "stuck", "target"], &["hour 1", "hour 2", "hour 3"]),
        (&["latest"], &["hour 1", "hour 3"]),
        (&["equal", "named"], &["hour 1"]),
        (&["daily", "weekly", "monthly"], &["hour 2"]),
        (&["failing", "held"], &["begun", "old job paid"]),
        (&["race"], &["begun", "old job won"]),
        (&["timeout"], &["begun", "old job timed out"]),
        (&["nested"], &["begun", "old job nested"]),
    ];
    for (names, log) in logs {
        for name in names {
            becomes(async || state(context, name).await.log, log).await;
        }
    }
    assert_eq!(state(context, "nested").await.count, (1..=NESTED_JOBS).sum::<u32>());
    assert_eq!(state(context, "shop").await.count, 4);
    assert!(context.refused_calls().await.unwrap().is_empty());
}

async fn renamed_field_has_its_last_value(context: &ClusterContext) {
    for (name, manager) in [("unset", "ann"), ("reset", "")] {
        let depot = state(context, name).await;
        assert_eq!(depot.manager, manager);
        assert_eq!(*depot.logo, [0, 251, 255]);
    }
}
