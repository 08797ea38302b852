//! The program that wrote the data in this directory, with the libraries of commit 2425807:
//!
//! ```text
//! cargo test --workspace --test released_0_1_3 -- --ignored write::
//! cp target/tmp/{state.sqlite,state.sql} checks/released/0.1.3/stored/
//! GRISTMILL_CONTRACT=record cargo test --workspace --test released_0_1_3 contract
//! ```
//!
//! Later versions have to compile it, but need not run it.

use std::path::Path;
use std::process::Command;

use gristmill::durable::DurableCallStatus;
use gristmill::{ClusterContext, GrainStorage, Kind, MemoryNetwork, Shutdown, SqliteStorage};

use super::coverage;
use super::grains::*;
use crate::node::{Node, set_clock};
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

const OUTPUT: &str = env!("CARGO_TARGET_TMPDIR");

#[tokio::test]
#[ignore = "writes the stored data"]
async fn sqlite() {
    let folder = Folder::new("write_0_1_3");
    let storage = SqliteStorage::open(folder.0.join("state.sqlite")).unwrap();
    write(&storage).await;
    storage.backup(Path::new(OUTPUT).join("state.sqlite")).await.unwrap();
}

#[tokio::test]
#[ignore = "writes the stored data"]
async fn postgres() {
    let target = Target::own(Server::shared().await.unwrap(), "write_0_1_3", false).await;
    write(&target.connect().await).await;
    let dump = Command::new("pg_dump").args(["--rows-per-insert=1000", "--no-owner", &target.url]).output().unwrap();
    assert!(dump.status.success());
    // Lines that start with a backslash are commands for psql.
    let dump = String::from_utf8(dump.stdout).unwrap();
    let sql: String = dump.split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect();
    std::fs::write(Path::new(OUTPUT).join("state.sql"), sql).unwrap();
}

async fn write(storage: &(impl GrainStorage + Clone)) {
    let clock = set_clock(hour(0) + HOUR / 2).await;
    let network = MemoryNetwork::new();
    let outside = Outside { is_broken: true, ..Outside::default() };

    let node = Node::start(&network, 1, storage.clone(), &[outside.kind()]).await;
    for name in ["unset", "reset"] {
        let state = Depot { manager: "ann".into(), logo: vec![0, 251, 255].into(), ..Depot::default() };
        DepotClient::new(&node.context, name).replace(state).await.unwrap();
    }
    node.cluster.shutdown(Shutdown::graceful(HOUR)).await.unwrap();

    // After a rollback, the states have their field under both names.
    let node = Node::start(&network, 2, storage.clone(), &[Kind::of::<OldDepot>()]).await;
    for (name, boss) in [("unset", None), ("reset", Some("bob")), ("reset", Some(""))] {
        OldDepotClient::new(&node.context, name).visit(boss.map(String::from)).await.unwrap();
    }
    node.cluster.shutdown(Shutdown::graceful(HOUR)).await.unwrap();

    let node = Node::start(&network, 3, storage.clone(), &[outside.kind()]).await;
    let depot = |name: &str| DepotClient::new(&node.context, name);
    for name in ["all", "latest", "equal", "named", "stuck", "sender", "daily", "weekly", "monthly"] {
        depot(name).schedule().await.unwrap();
    }
    clock.jump(HOUR / 2);
    for name in ["all", "latest", "equal", "named", "target"] {
        becomes(async || depot(name).state().await.unwrap().log, ["hour 1"]).await;
    }
    becomes(async || outside.has_seen("stuck tick"), true).await;
    write_topic(&node.context, &outside).await;

    // The tests compare the ids of the failed turns with those of their retries.
    let mut log = outside.events.lock().unwrap().clone();
    log.retain(|event| !event.starts_with("skipping cup"));
    log.sort();
    log.dedup();
    depot("failed turns").replace(Depot { log, ..Depot::default() }).await.unwrap();

    for name in ["failing", "held", "race", "timeout"] {
        depot(name).start().await.unwrap();
    }
    let jobs = ["failing failing 2", "held failing 2", "race running 5", "timeout running 4"];
    becomes(async || node.jobs().await.into_iter().filter(|job| !job.contains("scheduled")).collect::<Vec<_>>(), jobs)
        .await;
    depot("nested").start().await.unwrap();
    becomes(async || node.get("/api/calls?kind=depot&name=nested&method=work").await["calls"][0]["steps"].clone(), 4)
        .await;
    becomes(|| coverage::missing(storage), [""; 0]).await;
    node.cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

/// Leaves two subscribers with a deferred message and a backlog. An operator has discarded a message of one of them.
async fn write_topic(context: &ClusterContext, outside: &Outside) {
    let depot = |name: &str| DepotClient::new(context, name);
    for name in ["fast", "slow", "skipping"] {
        depot(name).subscribe().await.unwrap();
    }
    assert_eq!(depot("shop").sell(sale("cup")).with(USER, Some("ann".into())).once("key").await, Ok(1));
    assert_eq!(depot("shop").sell(sale("pot")).with(USER, Some("null".into())).once("key").await, Ok(2));
    assert_eq!(sell_over_http(context).await, (200, "3".into()));
    becomes(async || depot("fast").state().await.unwrap().log.len(), 3).await;

    let discard = async || {
        let failing = context.durable_calls(DurableCallStatus::Failing).page(100).await.unwrap();
        match failing.calls.iter().find(|call| call.target().identity == "skipping") {
            Some(call) => call.remove().await.is_ok(),
            None => false,
        }
    };
    becomes(discard, true).await;
    becomes(async || outside.has_seen("skipping pot") && outside.has_seen("slow cup"), true).await;
}
