//! Opens the data that 0.1.4 stored, and checks through the public API that all work continues and takes effect exactly
//! once. `stored/write.rs` shows what was written.

use std::time::{Duration, SystemTime};

use gristmill::durable::DurableCallStatus;
use gristmill::{
    CallError, ClusterContext, ErrorCode, GrainStorage, MemoryNetwork, PostgresStorage, RequestError, Shutdown,
    SqliteStorage,
};

use super::coverage;
use super::grains::*;
use crate::node::{Node, set_clock};
use crate::postgres::Server;
use crate::target::Target;
use crate::{Folder, becomes};

const GRACE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn sqlite_file_stays_usable() {
    let folder = Folder::new("sqlite_0_1_4");
    let file = folder.0.join("state.sqlite");
    std::fs::copy("0.1.4/stored/state.sqlite", &file).unwrap();
    check(SqliteStorage::open(file).unwrap()).await;
}

#[tokio::test]
async fn postgres_database_stays_usable() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "released_0_1_4", false).await;
    let dump = std::fs::read_to_string("0.1.4/stored/state.sql").unwrap();
    target.session().await.batch_execute(&dump).await.unwrap();
    check(PostgresStorage::connect(&target.url).await.unwrap()).await;
}

async fn check(storage: impl GrainStorage + Clone) {
    assert_eq!(coverage::missing(&storage).await, [""; 0]);
    let clock = set_clock(hour(1) + HOUR / 2).await;
    let network = MemoryNetwork::new();

    let first = Node::start(&network, 3, storage.clone(), &kinds(Phase::Reading)).await;
    // From now on, a call that was refused would succeed if it ran again.
    for name in ["bob", "bank", "lender", "updating"] {
        CardClient::new(&first.context, name).add(1_000).await.unwrap();
    }
    keys_still_match(&first.context).await;
    retry_refused_work(&first.context).await;
    clock.jump(2 * HOUR);
    only_series_remain(&first).await;
    first.cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();

    // A new member sees only what was committed.
    let last = Node::start(&network, 4, storage.clone(), &kinds(Phase::Reading)).await;
    everything_happened_once(&last.context).await;
}

async fn keys_still_match(context: &ClusterContext) {
    assert_eq!(context.atomically(transfer(context, 5)).once("small").await, Ok((95, 5)));
    assert_eq!(context.atomically(transfer(context, 200)).once("large").await, Err(CallError::Refused(Missing(105))));
    let reversed = (CardClient::new(context, "ann").add(5), CardClient::new(context, "bob").spend(5));
    assert_eq!(context.atomically(reversed).once("small").await, Ok((5, 95)));

    let reused = context.atomically(transfer(context, 6)).once("small").await;
    let Err(CallError::Failed(RequestError::Rejected(error))) = reused else { panic!("{reused:?}") };
    assert_eq!(error.code, ErrorCode::InvalidArgument);
}

async fn retry_refused_work(context: &ClusterContext) {
    let dead_letters = context.refused_calls().await.unwrap();
    assert_eq!(dead_letters.len(), 2);
    for call in dead_letters {
        call.send_again().await.unwrap();
    }
    let retry = async || {
        let page = context.durable_calls(DurableCallStatus::Failing).page(100).await.unwrap();
        for call in page.calls.iter().filter(|call| call.target().identity == "failing") {
            // This fails if an automatic retry has changed the job since it was listed.
            let _ = call.run_now().await;
        }
        CardClient::new(context, "lender").points().await
    };
    becomes(retry, Ok(999)).await;
}

async fn only_series_remain(node: &Node) {
    let next_runs = async || {
        let page = node.context.durable_calls(DurableCallStatus::Scheduled).page(100).await.unwrap();
        let series = page.calls.iter().filter(|call| call.recurrence().is_some());
        let mut times: Vec<SystemTime> = series.filter_map(|call| call.next_attempt()).collect();
        times.sort();
        times
    };
    // The next day, and the next Friday.
    becomes(next_runs, [1 + 24, 1 + 7 * 24].map(hour)).await;
    becomes(async || node.get("/api/calls?kind=card").await["calls"].as_array().unwrap().len(), 2).await;
}

async fn everything_happened_once(context: &ClusterContext) {
    let logs: [(&[&str], &[&str]); _] = [
        (&["cron"], &["hour 1", "hour 2", "hour 3"]),
        (&["twice", "hooked"], &["hour 1", "hour 3"]),
        (&["trading"], &["begun", "Ok((85, 15)) Err(Missing(415))"]),
        (&["calling", "updating", "failing"], &["begun", "999"]),
        (&["revoking"], &["begun", "fallback"]),
        (&["guest"], &["welcome"]),
    ];
    for (names, log) in logs {
        for name in names {
            becomes(async || CardClient::new(context, *name).log().await.unwrap(), log).await;
        }
    }
    for (name, points) in [("ann", 15), ("bob", 1_085), ("bank", 999), ("lender", 999), ("updating", 999)] {
        assert_eq!(CardClient::new(context, name).points().await, Ok(points), "{name}");
    }
    assert!(context.refused_calls().await.unwrap().is_empty());
}
