//! Transactions commit and roll back while the only member is killed.

use std::cell::Cell;
use std::io::{Read as _, stdin};
use std::process::{Stdio, exit};

use futures_util::future::join_all;
use gristmill::{ClusterActor, ClusterConfig, Kind, PostgresStorage, Timing};
use gristmill_support::postgres::free_port;
use gristmill_support::process::{KilledOnDrop, test_named};
use gristmill_support::wait::eventually;
use serde::Deserialize;

use super::Journal;
use crate::Database;

const SENDERS: i64 = 3;
const KILLS: usize = 3;

#[derive(Default, Deserialize)]
struct State {
    numbers: Vec<i64>,
}

/// A member process. It exits when its stdin closes.
#[tokio::test]
async fn member() {
    let [Ok(url), Ok(listen)] = ["JOURNALS", "LISTEN"].map(std::env::var) else { return };
    std::thread::spawn(|| exit(stdin().read(&mut [0]).map_or(1, |_| 0)));
    let config = ClusterConfig::builder("journals").timing(Timing::fast_lan()).listen(listen);
    let config = config.storage(PostgresStorage::connect(&url).await.unwrap()).kind(Kind::of::<Journal>());
    drop(ClusterActor::start_member(config.build().unwrap()).await.unwrap().0.ended().await);
}

async fn stored(database: &Database, name: &str) -> Vec<i64> {
    let record = database.storage().load(&("journal", name).into()).await.unwrap();
    record.map(|record| serde_json::from_slice::<State>(&record.data).unwrap()).unwrap_or_default().numbers
}

/// Sends a change and a job in each transaction, and rolls every third one back. Returns the numbers of the others.
async fn send(database: &Database, sender: i64, is_done: &Cell<bool>) -> Vec<i64> {
    let mut committed = Vec::new();
    for number in (0..).map(|count| count * SENDERS + sender).take_while(|_| !is_done.get()) {
        let commits = number / SENDERS % 3 != 0;
        let arguments = format!("json_build_object('number', {number})");
        let calls = format!(
            "SELECT gristmill_send('journal', 'changes', 'append', {arguments}),
                gristmill_send('journal', 'jobs', 'append_later', {arguments}, queue => NULLIF({sender}, 0)::text)"
        );
        database.run(&format!("{calls}; {}", if commits { "COMMIT" } else { "ROLLBACK" })).await;
        if commits {
            committed.push(number);
        }
    }
    committed
}

#[tokio::test]
#[ignore = "drill"]
async fn each_committed_call_runs_once_despite_kills() {
    let Some(database) = Database::postgres("sent_killed").await else { return };
    let listen = format!("127.0.0.1:{}", free_port());
    let start = || {
        let mut command = test_named("sending::killed::member");
        KilledOnDrop::spawn(command.env("JOURNALS", &database.address).env("LISTEN", &listen).stdout(Stdio::null()))
    };
    let is_done = Cell::new(false);
    let kill = async {
        for _ in 0..KILLS {
            let before = stored(&database, "changes").await.len();
            let _member = start();
            eventually("calls have run", async || stored(&database, "changes").await.len() > before + 10).await;
        }
        is_done.set(true);
    };
    let (committed, ()) = tokio::join!(join_all((0..SENDERS).map(|sender| send(&database, sender, &is_done))), kill);

    let _member = start();
    let pending = "SELECT count(*) FROM gristmill_rows WHERE substr(key, 1, 1) IN ('Q', 'S')";
    eventually("all work is done", async || database.number(pending).await == 0).await;
    let changes = stored(&database, "changes").await;
    let mut jobs = stored(&database, "jobs").await;
    jobs.sort_unstable();
    for (sender, committed) in (0..).zip(committed) {
        let of_sender = |numbers: &[i64]| Vec::from_iter(numbers.iter().copied().filter(|it| it % SENDERS == sender));
        assert_eq!(of_sender(&changes), committed);
        assert_eq!(of_sender(&jobs), committed);
    }
}
