//! The program that wrote the data in this directory, with the libraries of commit 6f3009b:
//!
//! ```text
//! cargo test --workspace --test released_0_1_5 -- --ignored write::
//! cp target/tmp/{state.sqlite,state.sql} checks/released/0.1.5/stored/
//! GRISTMILL_CONTRACT=record cargo test --workspace --test released_0_1_5 contract
//! ```
//!
//! Later versions have to compile it, but need not run it.

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::Command;

use gristmill::{CallError, GrainStorage, MemoryNetwork, Order, Shutdown, SqliteStorage, StorageError};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use serde_json::{Value, json};

use super::coverage;
use super::grains::*;
use super::node::Node;
use crate::clock::set_clock;
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

const OUTPUT: &str = env!("CARGO_TARGET_TMPDIR");

#[tokio::test]
#[ignore = "writes the stored data"]
async fn sqlite() {
    let folder = Folder::new("write_0_1_5");
    let storage = SqliteStorage::open(folder.0.join("state.sqlite")).unwrap();
    write(&storage).await;
    storage.backup(Path::new(OUTPUT).join("state.sqlite")).await.unwrap();
}

#[tokio::test]
#[ignore = "writes the stored data"]
async fn postgres() {
    let target = Target::own(Server::shared().await.unwrap(), "write_0_1_5", false).await;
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
    let kinds = kinds(Phase::Writing);

    let node = Node::start(&network, 1, storage.clone(), &kinds).await;
    queues(&node).await;
    pauses(&node).await;
    children(&node).await;
    steps(&node).await;
    node.cluster.shutdown(Shutdown::graceful(HOUR)).await.unwrap();
    clock.jump(HOUR / 2);

    // This member hosts no clerks, so the calls to them stay in their inboxes.
    let faulty = FaultyStorage::new(storage.clone());
    let mailers = kinds[0].clone().max_concurrent_jobs(NonZeroUsize::MIN);
    let node = Node::start(&network, 2, faulty.clone(), &[mailers]).await;
    let mailer = |name: &str| MailerClient::new(&node.context, name);
    mailer("answered").resume().await.unwrap();
    mailer("withdrawing").withdraw().await.unwrap();
    mailer("starting").start_parent("new".into()).await.unwrap();
    becomes(async || mailer("answered").jobs().await, Ok((0, 0))).await;
    // One of the stuck steps keeps the member's only permit, so the other grain is on standby.
    for name in ["busy", "crowded"] {
        enqueue(&mailer(name), "single", &["stuck", "stuck"]).await;
        becomes(async || mailer(name).jobs().await, Ok((0, 2))).await;
    }
    becomes(|| coverage::missing(storage), ["a cancellation"]).await;

    keep_cancellations(&faulty, storage.clone());
    mailer("cancelling").cancel("cancelled".into()).await.unwrap();
    node.cluster.shutdown(Shutdown::immediate()).await.unwrap();
    assert_eq!(coverage::missing(storage).await, [""; 0]);
}

async fn queues(node: &Node) {
    let mailer = |name: &str| MailerClient::new(&node.context, name);
    let ranked = mailer("ranked");
    ranked.pause(WHOLE_GRAIN.into()).await.unwrap();
    enqueue(&ranked, "bulk", &["bulk 1", "bulk 2", "bulk 3"]).await;
    ranked.send(None, vec!["default".into()]).await.unwrap();
    enqueue(&ranked, "urgent", &["urgent 1", "urgent 2", "urgent 3"]).await;

    enqueue(&mailer("ordered"), "ordered", &["throttled", "second", "third"]).await;
    enqueue(&mailer("late"), "late", &["late"]).await;
    for name in ["paced", "metered"] {
        enqueue(&mailer(name), name, &["first"]).await;
        becomes(async || mailer(name).log().await.unwrap(), ["first in hour 0"]).await;
        enqueue(&mailer(name), name, &["second"]).await;
    }
    enqueue(&mailer("refusing"), "closed", &["refused"]).await;
    becomes(async || node.context.refused_calls().await.unwrap().len(), 1).await;

    for name in ["refusing", "bouncing", "scheduling", "repeating", "cancelling"] {
        mailer(name).pause("closed".into()).await.unwrap();
    }
    mailer("bouncing").send_with_fallback("closed".into()).await.unwrap();
    mailer("scheduling").schedule("closed".into()).await.unwrap();
    mailer("repeating").repeat("closed".into()).await.unwrap();
    enqueue(&mailer("cancelling"), "closed", &["cancelled", "kept", "cancelled", "withdrawn"]).await;
}

async fn pauses(node: &Node) {
    let partly = MailerClient::new(&node.context, "partly");
    partly.resume().await.unwrap();
    node.command("/api/grains/mailer/partly/pause?queue=stopped").await;
    node.command("/api/grains/mailer/partly/pause?queue=empty").await;
    enqueue(&partly, "stopped", &["stopped"]).await;

    let stopped = ClerkClient::new(&node.context, "stopped");
    stopped.send("before".into()).await.unwrap();
    becomes(async || stopped.log().await.unwrap(), ["before in hour 0"]).await;
    node.command("/api/grains/clerk/stopped/pause").await;
    stopped.send("during".into()).await.unwrap();
    MailerClient::new(&node.context, "withdrawing").start_parent("stopped".into()).await.unwrap();
    // A kind without limits opens a child even in a pause.
    becomes(|| node.table("/api/queues?kind=clerk", "queues", &["queued", "open"]), json!([[1, 1]])).await;
}

async fn children(node: &Node) {
    let mailer = |name: &str| MailerClient::new(&node.context, name);
    for name in ["waiting", "answered", "unread", "abandoning"] {
        mailer(name).pause("children".into()).await.unwrap();
        ClerkClient::new(&node.context, name).start().await.unwrap();
    }
    becomes(|| job(node, "clerk", "unread", "status"), json!([["failing"]])).await;
    mailer("unread").resume().await.unwrap();
    becomes(|| job(node, "clerk", "abandoning", "status"), json!([["refused"]])).await;

    ClerkClient::new(&node.context, "ended").start().await.unwrap();
    becomes(|| job(node, "mailer", "ended", "status"), json!([["failing"]])).await;
    node.command("/api/calls/discard?job=true&status=failing&kind=mailer&name=ended").await;
    becomes(|| job(node, "clerk", "ended", "steps"), json!([[7]])).await;
    for (name, queued) in [("waiting", 1), ("answered", 1), ("unread", 0), ("abandoning", 0)] {
        becomes(async || mailer(name).jobs().await, Ok((queued, 0))).await;
    }
}

async fn steps(node: &Node) {
    let context = &node.context;
    assert_eq!(context.atomically(take_both(context)).once("both").await, Err(CallError::Refused(Refused)));
    let new = (StockClient::new(context, "paper").add(10), StockClient::new(context, "envelopes").add(10));
    context.atomically((new, StockClient::new(context, "absent").units())).await.unwrap();
    for (name, steps) in [("patched", 3), ("unpatched", 2), ("atomic", 2)] {
        ClerkClient::new(context, name).start().await.unwrap();
        becomes(|| job(node, "clerk", name, "steps"), json!([[steps]])).await;
    }
}

/// Fails all commits once a cancellation is stored, because its row would be removed at once.
fn keep_cancellations(faulty: &FaultyStorage, storage: impl GrainStorage + Clone) {
    faulty.before(move |operation| {
        let storage = storage.clone();
        async move {
            let keys = &b"Jmailer\0cancelling\0QC"[..]..&b"Jmailer\0cancelling\0QD"[..];
            let is_commit = matches!(operation, StorageOperation::Commit(_));
            if is_commit && !storage.scan(keys, Order::Ascending, 1).await?.is_empty() {
                return Err(StorageError::Unavailable("the data is complete".into()));
            }
            Ok(())
        }
    });
}

/// Returns a field of each job of a grain.
async fn job(node: &Node, kind: &str, name: &str, field: &str) -> Value {
    node.table(&format!("/api/calls?job=true&kind={kind}&name={name}"), "calls", &[field]).await
}
