//! The program that wrote the data in this directory, with the libraries of commit 1e11bd3:
//!
//! ```text
//! cargo test --workspace --test released_0_1_2 -- --ignored write::
//! cp target/tmp/{state.sqlite,state.sql,citus.sql} released/0.1.2/stored/
//! GRISTMILL_CONTRACT=record cargo test --workspace --test released_0_1_2 contract
//! ```
//!
//! Later versions have to compile it, but need not run it.

use std::path::Path;
use std::process::Command;

use gristmill::{GrainStorage, MemoryNetwork, Shutdown, SqliteStorage};

use crate::grains::*;
use crate::node::{Node, STORED_JOBS, set_clock};
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

const OUTPUT: &str = env!("CARGO_TARGET_TMPDIR");

#[tokio::test]
#[ignore = "writes the stored data"]
async fn sqlite() {
    let folder = Folder::new("write");
    let storage = SqliteStorage::open(folder.0.join("state.sqlite")).unwrap();
    let _running = write(&storage, async |sql| storage.execute_batch(sql).await.unwrap()).await;
    storage.backup(Path::new(OUTPUT).join("state.sqlite")).await.unwrap();
}

#[tokio::test]
#[ignore = "writes the stored data"]
async fn postgres() {
    dump(Target::own(Server::shared().await.unwrap(), "write", false).await, "state.sql", &[]).await;
}

/// The dump leaves out the catalog of the stand-in for Citus.
#[tokio::test]
#[ignore = "writes the stored data"]
async fn citus() {
    let target = Target::own(Server::shared().await.unwrap(), "write_citus", true).await;
    dump(target, "citus.sql", &["--table=gristmill_*", "--table=user_*"]).await;
}

async fn dump(target: Target, file: &str, options: &[&str]) {
    let storage = target.connect().await;
    let _running = write(&storage, async |sql| storage.execute_batch(sql).await.unwrap()).await;
    let dump = Command::new("pg_dump").args(options).args(["--inserts", "--no-owner", &target.url]).output().unwrap();
    assert!(dump.status.success());
    // Lines that start with a backslash are commands for psql.
    let dump = String::from_utf8(dump.stdout).unwrap();
    let sql: String = dump.split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect();
    std::fs::write(Path::new(OUTPUT).join(file), sql).unwrap();
}

/// Returns members that still run, so that the copy has them in its roster.
async fn write(storage: &(impl GrainStorage + Clone), execute: impl AsyncFn(&str)) -> [Node; 2] {
    set_clock(hour(0)).await;
    execute(TABLES).await;
    let network = MemoryNetwork::new();
    let world = World { is_broken: true, ..World::default() };

    let node = Node::start(&network, 1, storage.clone(), &world.kinds()).await;
    for name in ["cancelled", "done", "failing", "fallback", "refused", "running", "signalled", "sleeping", "timeout"] {
        WorkerClient::new(&node.context, name).start().with(USER, user("ann")).await.unwrap();
    }
    ShopClient::new(&node.context, shop_name()).schedule().with(USER, user("ann")).await.unwrap();
    becomes(async || node.jobs().await, &STORED_JOBS[..9]).await;
    for worker in ["failing", "running"] {
        let key = world.step_of(worker).unwrap().key;
        execute(&format!("INSERT INTO user_step_keys VALUES ('{worker}', '{key}')")).await;
    }
    node.cluster.shutdown(Shutdown::immediate()).await.unwrap();

    // No member hosts workers any more, so calls to them stay queued.
    let first = Node::start(&network, 2, storage.clone(), &world.kinds()[..2]).await;
    let second = Node::start(&network, 3, storage.clone(), &world.kinds()[..2]).await;
    let shop = ShopClient::new(&first.context, shop_name());
    shop.hire("waiting".into()).with(USER, user("ann")).await.unwrap();
    for line in ["1", "2", "3"] {
        shop.send_line(line.into()).with(USER, user("ann")).await.unwrap();
    }

    let reader = |name: &str| ReaderClient::new(&first.context, name);
    let sell = |name: &str, to: &str| shop.sell(item(name), None).with(USER, user(to)).once(name);
    for name in ["fast", "slow", "former"] {
        reader(name).subscribe().await.unwrap();
    }
    assert_eq!(sell("cup", "ann").await, Ok(1));
    becomes(async || reader("former").heard().await.unwrap().len(), 1).await;
    reader("former").unsubscribe().await.unwrap();
    assert!(sell("unicorn", "ann").await.is_err());
    assert_eq!(sell("pot", "bob").await, Ok(2));
    reader("late").subscribe().await.unwrap();
    assert_eq!(sell("jug", "cy").await, Ok(3));
    for (name, count) in [("fast", 3), ("slow", 1), ("late", 1)] {
        becomes(async || reader(name).heard().await.unwrap().len(), count).await;
    }
    assert_eq!(first.context.find(Shop::BY_SALES).count().await, Ok(1));
    assert_eq!(first.jobs().await, STORED_JOBS);
    [first, second]
}
