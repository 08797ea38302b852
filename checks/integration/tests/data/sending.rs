//! The SQL functions that send a durable call in the application's transaction. `checks/recipes` runs their guide.

mod encoding;
#[cfg(unix)]
mod killed;
mod mistakes;
mod privileges;
mod transactions;

use std::sync::Arc;

use deadpool_postgres::tokio_postgres::error::SqlState;
use deadpool_postgres::tokio_postgres::{Client, Error};
use gristmill::durable::{Job, JobLimit};
use gristmill::{Kind, PostgresStorage, Sql, Turn, View};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, Wait};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use crate::Storage;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Journal {
    numbers: Vec<i64>,
    text: String,
}

#[gristmill::grain]
impl Journal {
    #[call(job_limit)]
    fn limit(&self, queue: Option<String>) -> JobLimit {
        match queue.as_deref() {
            Some("paused") => JobLimit::new().concurrency(0),
            Some("ordered") => JobLimit::new().max_open(1),
            _ => JobLimit::new(),
        }
    }

    fn append(&mut self, number: i64) {
        self.numbers.push(number);
    }

    fn set_text(&mut self, text: String) {
        self.text = text;
    }

    fn insert_order(&mut self, turn: &Turn<Self>, number: i64) {
        turn.execute(Sql::new("INSERT INTO orders VALUES ($1)").bind(number));
    }

    fn cancel(&mut self, turn: &Turn<Self>, number: i64) {
        turn.cancel(turn.me().append_later(number));
    }

    fn numbers(&self) -> Vec<i64> {
        self.numbers.clone()
    }

    fn text(&self) -> String {
        self.text.clone()
    }

    fn paused(&self, view: &View<Self>) -> u64 {
        view.job_count_in("paused").total()
    }

    async fn append_later(job: &Job<Self>, number: i64) {
        job.update("append", move |journal, _| journal.numbers.push(number)).await;
    }
}

/// A member, and a session of another program in its database.
struct Shop {
    server: Arc<Server>,
    database: &'static str,
    storage: PostgresStorage,
    cluster: TestCluster,
    session: Client,
}

impl Shop {
    async fn start(database: &'static str) -> Option<Self> {
        Some(Self::start_on(Server::shared().await?, database, []).await)
    }

    async fn start_on(server: Arc<Server>, database: &'static str, kinds: impl IntoIterator<Item = Kind>) -> Self {
        let storage = PostgresStorage::connect(&server.create(database, "").await).await.unwrap();
        let builder = Storage::Postgres(storage.clone()).cluster().kind(Kind::of::<Journal>());
        let cluster = kinds.into_iter().fold(builder, |builder, kind| builder.kind(kind)).start().await;
        let session = server.session(database).await;
        Self { server, database, storage, cluster, session }
    }

    fn journal(&self, name: &str) -> JournalClient {
        JournalClient::new(self.cluster.member(0).context(), name)
    }

    async fn run(&self, statements: &str) {
        self.session.batch_execute(statements).await.unwrap();
    }

    async fn other_session(&self) -> Client {
        self.server.session(self.database).await
    }

    /// Waits until the journal `main` has exactly these numbers.
    async fn has(&self, numbers: &[i64]) {
        let journal = self.journal("main");
        Wait::up_to(TIMEOUT).becomes(async || journal.numbers().await.unwrap(), numbers.to_vec()).await;
    }
}

/// The statement that appends a number to the journal `main`.
fn append(number: i64) -> String {
    format!("SELECT gristmill_send('journal', 'main', 'append', json_build_object('number', {number}));")
}

/// The same with a key.
fn append_once(number: i64, key: &str) -> String {
    append(number).replace("));", &format!("), unique_key => '{key}')"))
}

/// Returns the code and the message of the server's error.
#[track_caller]
fn raised<T: std::fmt::Debug>(result: Result<T, Error>) -> (SqlState, String) {
    let error = result.unwrap_err();
    let error = error.as_db_error().unwrap();
    (error.code().clone(), error.message().to_owned())
}
