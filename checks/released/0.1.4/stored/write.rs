//! The program that wrote the data in this directory, with the libraries of commit ed5f880:
//!
//! ```text
//! cargo test --workspace --test released_0_1_4 -- --ignored write::
//! cp target/tmp/{state.sqlite,state.sql} checks/released/0.1.4/stored/
//! GRISTMILL_CONTRACT=record cargo test --workspace --test released_0_1_4 contract
//! ```
//!
//! Later versions have to compile it, but need not run it.

use std::path::Path;
use std::process::Command;

use gristmill::{CallError, GrainStorage, MemoryNetwork, Shutdown, SqliteStorage};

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
    let folder = Folder::new("write_0_1_4");
    let storage = SqliteStorage::open(folder.0.join("state.sqlite")).unwrap();
    write(&storage).await;
    storage.backup(Path::new(OUTPUT).join("state.sqlite")).await.unwrap();
}

#[tokio::test]
#[ignore = "writes the stored data"]
async fn postgres() {
    let target = Target::own(Server::shared().await.unwrap(), "write_0_1_4", false).await;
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

    let node = Node::start(&network, 1, storage.clone(), &kinds(Phase::Writing)).await;
    let card = |name: &str| CardClient::new(&node.context, name);
    card("cron").start().await.unwrap();
    card("twice").start().await.unwrap();
    card("hooked").add(1).await.unwrap();
    node.cluster.shutdown(Shutdown::graceful(HOUR)).await.unwrap();
    clock.jump(HOUR / 2);

    let node = Node::start(&network, 2, storage.clone(), &kinds(Phase::Writing)).await;
    let context = &node.context;
    let card = |name: &str| CardClient::new(context, name);
    card("bob").add(100).await.unwrap();
    assert_eq!(context.atomically(transfer(context, 5)).once("small").await, Ok((95, 5)));
    assert_eq!(context.atomically(transfer(context, 200)).once("large").await, Err(CallError::Refused(Missing(105))));
    KioskClient::new(context, "kiosk").greet().await.unwrap();
    for name in ["trading", "calling", "updating", "failing", "revoking"] {
        card(name).start().await.unwrap();
    }

    becomes(async || card("cron").log().await.unwrap(), ["hour 1"]).await;
    becomes(async || card("twice").log().await.unwrap(), ["hour 1"]).await;
    becomes(async || card("revoking").log().await.unwrap(), ["begun", "fallback"]).await;
    becomes(|| node.jobs(), ["calling refused 2", "failing failing 1", "trading running 4", "updating refused 2"])
        .await;
    becomes(|| coverage::missing(storage), [""; 0]).await;
    node.cluster.shutdown(Shutdown::immediate()).await.unwrap();
}
