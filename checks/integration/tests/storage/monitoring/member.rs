//! What a member that uses each stored feature leaves in the server's log and statistics.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::{
    CallError, Cluster, ClusterActor, ClusterConfig, ClusterContext, Collection, Kind, PostgresStorage, Shutdown, Sql,
    Turn, View,
};
use gristmill_support::wait::{TIMEOUT, eventually};
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;

use super::Monitored;

const SALES: Topic<u64> = Topic::durable("sales");
const TILLS: u64 = 4;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Till {
    heard: u64,
}

#[gristmill::grain]
impl Till {
    const HEARD: Index<TillClient, Self, u64> = Index::new("heard", |till| Some(till.heard));
    const RECEIPTS: Collection<u64, u64> = Collection::new("receipts");

    fn open(&mut self, turn: &Turn<Self>) {
        self.heard = 0;
        turn.subscribe(&SALES);
    }

    async fn sell(&mut self, turn: &Turn<Self>, cents: u64) -> Result<(), CallError> {
        turn.query(Sql::new("SELECT * FROM sales WHERE cents = $1").bind(cents)).await?;
        turn.execute(Sql::new("INSERT INTO sales VALUES ($1)").bind(cents));
        Self::RECEIPTS.insert(turn, &cents, &self.heard);
        turn.after(Duration::from_millis(1)).send(turn.me().announce(cents));
        Ok(())
    }

    async fn announce(job: &Job<Self>, cents: u64) {
        job.update("publish", move |_, turn| {
            turn.publish(&SALES, &cents);
        })
        .await;
    }

    #[call(subscriber)]
    fn sold(&mut self, cents: u64) {
        self.heard += cents;
    }

    async fn heard(&self, view: &View<Self>) -> Result<u64, CallError> {
        Self::RECEIPTS.descending(view, ..10, 10).await?;
        view.query(Sql::new("SELECT count(*) FROM sales")).await?;
        Ok(self.heard)
    }
}

async fn start_member(url: &str) -> (Cluster, ClusterContext) {
    let storage = PostgresStorage::connect(url).await.unwrap();
    storage.execute_batch("CREATE TABLE IF NOT EXISTS sales (cents BIGINT)").await.unwrap();
    let config = ClusterConfig::builder("shop").storage(storage).witness().kind(Kind::of::<Till>());
    ClusterActor::start_member(config.listen("127.0.0.1:0").request_timeout(TIMEOUT).build().unwrap()).await.unwrap()
}

async fn run_member(url: &str, run: usize) {
    let (member, context) = start_member(url).await;
    sell(&context, run).await;
    member.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
}

async fn sell(context: &ClusterContext, run: usize) {
    let tills: Vec<_> = (0..TILLS).map(|name| TillClient::new(context, name.to_string())).collect();
    for till in &tills {
        till.open().await.unwrap();
    }
    // The second call is a duplicate.
    for _ in 0..2 {
        join_all(tills.iter().map(async |till| till.sell(1).once(run.to_string()).await.unwrap())).await;
    }
    for till in &tills {
        eventually("all sales are announced", async || till.heard().await.unwrap() == TILLS).await;
    }
    eventually("the index is built", async || context.find(Till::HEARD).count().await.is_ok()).await;
}

#[tokio::test]
async fn healthy_member_leaves_a_clean_log_and_few_entries() {
    let Some(database) = Monitored::start().await else { return };
    for (run, mode) in ["require", "disable", "require"].into_iter().enumerate() {
        let url = format!("{}?sslmode={mode}", database.server.url("postgres"));
        // As in a program, the runtime ends right after the member.
        let program = move || {
            Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap().block_on(run_member(&url, run));
        };
        spawn_blocking(program).await.unwrap();
    }
    database.assert_log_lacks(&["WARNING", "ERROR", "unexpected EOF"]).await;
    database.assert_no_variants().await;
}

#[tokio::test]
#[ignore = "drill"]
async fn members_that_start_together_leave_a_clean_log() {
    let Some(database) = Monitored::start().await else { return };
    let url = database.server.url("postgres");
    let cluster = async move || {
        let mut members = join_all([(); 3].map(|()| start_member(&url))).await;
        sell(&members[0].1, 0).await;
        // A rolling restart.
        for run in 1..=3 {
            members.push(start_member(&url).await);
            members.remove(0).0.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
            sell(&members[0].1, run).await;
        }
        join_all(members.into_iter().map(async |(it, _)| it.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap()))
            .await;
    };
    let program =
        move || Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap().block_on(cluster());
    spawn_blocking(program).await.unwrap();
    database.assert_log_lacks(&["WARNING", "ERROR", "unexpected EOF"]).await;
}
