//! Opens the data that 0.1.5 stored, and checks through the public API that its limits and pauses still hold, and that
//! all work continues and takes effect exactly once. `stored/write.rs` shows what was written.

use gristmill::{CallError, ClusterContext, GrainStorage, MemoryNetwork, PostgresStorage, Shutdown, SqliteStorage};
use gristmill_testkit::assert_contract;
use serde_json::json;

use super::coverage;
use super::grains::*;
use super::node::Node;
use crate::clock::set_clock;
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

#[test]
fn recorded_contract_still_matches() {
    assert_contract::<Clerk>("0.1.5/stored/contract.json");
}

#[tokio::test]
async fn sqlite_file_stays_usable() {
    let folder = Folder::new("sqlite_0_1_5");
    let file = folder.0.join("state.sqlite");
    std::fs::copy("0.1.5/stored/state.sqlite", &file).unwrap();
    check(SqliteStorage::open(file).unwrap()).await;
}

#[tokio::test]
async fn postgres_database_stays_usable() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "released_0_1_5", false).await;
    let dump = std::fs::read_to_string("0.1.5/stored/state.sql").unwrap();
    target.session().await.batch_execute(&dump).await.unwrap();
    check(PostgresStorage::connect(&target.url).await.unwrap()).await;
}

/// Each job logs the hour in which it ran. What has to wait shows hour 4, and everything else hour 2.
async fn check(storage: impl GrainStorage + Clone) {
    assert_eq!(coverage::missing(&storage).await, [""; 0]);
    let clock = set_clock(hour(2)).await;
    let network = MemoryNetwork::new();

    let first = Node::start(&network, 3, storage.clone(), &kinds(Phase::Reading)).await;
    refusal_is_still_stored(&first.context).await;
    interrupted_work_continues(&first.context).await;
    limits_and_pauses_hold(&first).await;
    clock.jump(2 * HOUR);
    resume(&first).await;
    // A series checks only now and then whether its last run has ended.
    becomes(async || MailerClient::new(&first.context, "repeating").jobs().await, Ok((0, 0))).await;
    clock.jump(HOUR / 2);
    only_the_series_remains(&first).await;
    first.cluster.shutdown(Shutdown::graceful(30 * SECOND)).await.unwrap();

    // A new member sees only what was committed.
    let last = Node::start(&network, 4, storage.clone(), &kinds(Phase::Reading)).await;
    mailers_did_everything_once(&last.context).await;
    clerks_did_everything_once(&last.context).await;
}

async fn refusal_is_still_stored(context: &ClusterContext) {
    for name in ["ink", "toner"] {
        StockClient::new(context, name).add(10).await.unwrap();
    }
    assert_eq!(context.atomically(take_both(context)).once("both").await, Err(CallError::Refused(Refused)));
}

async fn interrupted_work_continues(context: &ClusterContext) {
    for name in ["answered", "new"] {
        becomes(async || ClerkClient::new(context, name).log().await.unwrap().len(), 1).await;
    }
    for name in ["busy", "crowded", "starting"] {
        becomes(async || MailerClient::new(context, name).jobs().await, Ok((0, 0))).await;
    }
}

async fn limits_and_pauses_hold(node: &Node) {
    let mailer = |name: &str| MailerClient::new(&node.context, name);
    // This activates the grain, whose rate leaves no queue free.
    mailer("metered").log().await.unwrap();
    let dead_letters = node.context.refused_calls().await.unwrap();
    assert_eq!(dead_letters.len(), 2);
    for call in dead_letters {
        call.send_again().await.unwrap();
    }
    enqueue(&mailer("partly"), "empty", &["empty"]).await;
    // The stored cancellation does not apply to a later job, and the stored label finds an earlier one.
    enqueue(&mailer("cancelling"), "closed", &["cancelled"]).await;
    mailer("cancelling").cancel("withdrawn".into()).await.unwrap();

    // A job that ignored its limit would run before this later one of another queue has ended.
    for name in ["ordered", "paced", "late", "partly"] {
        enqueue(&mailer(name), "free", &["free"]).await;
        becomes(async || mailer(name).log().await.unwrap().contains(&"free in hour 2".into()), true).await;
    }
    let backlogs = [("ranked", 7), ("partly", 2), ("cancelling", 2), ("refusing", 1), ("repeating", 1), ("waiting", 1)];
    for (name, queued) in backlogs {
        becomes(async || mailer(name).jobs().await, Ok((queued, 0))).await;
    }
    // The child of "withdrawing" is cancelled.
    let clerks = || node.table("/api/queues?kind=clerk", "queues", &["name", "queued", "open", "is_paused"]);
    becomes(clerks, json!([["stopped", 1, 0, true]])).await;
}

async fn resume(node: &Node) {
    let mailer = |name: &str| MailerClient::new(&node.context, name);
    // The scheduled job has kept its queue, which is paused.
    let scheduled = || node.table("/api/queues?kind=mailer&name=scheduling", "queues", &["queue", "queued"]);
    becomes(scheduled, json!([[null, 1], ["closed", 1]])).await;
    // The series does not send its second run while the first is queued.
    assert_eq!(mailer("repeating").jobs().await, Ok((1, 0)));

    for name in ["ranked", "refusing", "bouncing", "scheduling", "repeating", "cancelling", "waiting", "abandoning"] {
        mailer(name).resume().await.unwrap();
    }
    node.command("/api/grains/mailer/partly/resume?queue=stopped").await;
    node.command("/api/grains/mailer/partly/resume?queue=empty").await;
    node.command("/api/grains/clerk/stopped/resume").await;
}

async fn only_the_series_remains(node: &Node) {
    becomes(async || MailerClient::new(&node.context, "repeating").log().await.unwrap().len(), 2).await;
    becomes(|| node.table("/api/queues", "queues", &["name"]), json!([])).await;
    becomes(|| node.table("/api/calls?kind=clerk", "calls", &["name", "status"]), json!([])).await;
    let mailers = || node.table("/api/calls?kind=mailer", "calls", &["name", "status"]);
    becomes(mailers, json!([["repeating", "scheduled"]])).await;
}

async fn mailers_did_everything_once(context: &ClusterContext) {
    let log = async |name: &str| MailerClient::new(context, name).log().await.unwrap();
    let in_order: [(&[&str], &[&str]); _] = [
        (&["ordered"], &["free in hour 2", "throttled in hour 4", "second in hour 4", "third in hour 4"]),
        (&["paced"], &["first in hour 0", "free in hour 2", "second in hour 4"]),
        (&["metered"], &["first in hour 0", "second in hour 4"]),
        (&["busy", "crowded"], &["stuck in hour 2", "stuck in hour 2"]),
        (&["late"], &["free in hour 2", "late in hour 4"]),
        (&["refusing"], &["refused in hour 4"]),
        (&["scheduling"], &["scheduled in hour 4"]),
        (&["repeating"], &["run in hour 4", "run in hour 4"]),
        (&["postmaster"], &["fallback"]),
        (&["ended", "unread"], &["child in hour 0"]),
        (&["answered"], &["child in hour 1"]),
        (&["waiting"], &["child in hour 4"]),
        (&["starting"], &["Ok(())"]),
        (&["withdrawing"], &["withdrawn"]),
        (&["bouncing", "abandoning"], &[]),
    ];
    for (names, expected) in in_order {
        for name in names {
            assert_eq!(log(name).await, expected, "{name}");
        }
    }

    let in_any_order: [(&str, &[&str]); _] = [
        ("partly", &["empty in hour 4", "free in hour 2", "stopped in hour 4"]),
        ("cancelling", &["cancelled in hour 4", "kept in hour 4"]),
    ];
    for (name, expected) in in_any_order {
        let mut lines = log(name).await;
        lines.sort();
        assert_eq!(lines, expected, "{name}");
    }

    // The urgent queue comes first. The default queue has the same priority as the bulk.
    let mut ranked = log("ranked").await;
    let default = ranked.iter().position(|line| line == "default in hour 4").unwrap();
    assert!(default >= 3, "{ranked:?}");
    ranked.remove(default);
    let texts = ["urgent 1", "urgent 2", "urgent 3", "bulk 1", "bulk 2", "bulk 3"];
    assert_eq!(ranked, texts.map(|text| format!("{text} in hour 4")));
}

async fn clerks_did_everything_once(context: &ClusterContext) {
    let logs: [(&[&str], &[&str]); _] = [
        (&["stopped"], &["before in hour 0", "during in hour 4"]),
        (&["new"], &["child in hour 2"]),
        (&["waiting", "answered", "unread"], &["Ok(5)"]),
        (&["ended"], &["Ok(5), refused, Err(Cancelled)"]),
        (&["abandoning"], &["Err(Cancelled)"]),
        (&["patched"], &["true"]),
        (&["unpatched"], &["false"]),
        (&["atomic"], &["(9, 8)"]),
    ];
    for (names, expected) in logs {
        for name in names {
            assert_eq!(ClerkClient::new(context, *name).log().await.unwrap(), expected, "{name}");
        }
    }
    for (name, units) in [("paper", 9), ("envelopes", 8), ("ink", 10), ("toner", 10)] {
        assert_eq!(StockClient::new(context, name).units().await, Ok(units), "{name}");
    }
}
