//! The recipes of the book, on PostgreSQL. Each test includes the listings of its page: see `build.rs`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test fails by panicking
#![allow(unreachable_pub, missing_debug_implementations, clippy::unit_arg)] // the listings are parts of a user's program

/// Includes a Rust listing.
macro_rules! listing {
    ($name:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rust"));
    };
}

/// The text of any other listing.
macro_rules! text {
    ($name:literal) => {
        include_str!(concat!(env!("OUT_DIR"), "/", $name))
    };
}

mod job_recipes;
mod migrating;
mod schemas;
mod sending;
mod sqlx;
mod steps;

use std::sync::Arc;

use gristmill::storage::PostgresStorage;
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, Kind};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, Wait};
use tokio_postgres::Client;

/// A new database, with a session of its owner.
struct Database {
    server: Arc<Server>,
    name: &'static str,
    url: String,
    session: Client,
}

impl Database {
    async fn create(name: &'static str, tables: &str) -> Option<Self> {
        let server = Server::shared().await?;
        let url = server.create(name, "").await;
        let session = server.session(name).await;
        session.batch_execute(tables).await.unwrap();
        Some(Self { server, name, url, session })
    }

    async fn run(&self, statements: &str) {
        self.session.batch_execute(statements).await.unwrap();
    }

    async fn number(&self, query: &str) -> i64 {
        self.session.query_one(&format!("SELECT ({query})::bigint"), &[]).await.unwrap().get(0)
    }

    /// Waits until no durable call or job is left.
    async fn settle(&self) {
        let pending = "SELECT count(*) FROM gristmill_rows WHERE substr(key, 1, 1) IN ('Q', 'S')";
        Wait::up_to(TIMEOUT).becomes(async || self.number(pending).await, 0).await;
    }
}

async fn start_member<const N: usize>(url: &str, kinds: [Kind; N]) -> (Cluster, ClusterContext) {
    let storage = PostgresStorage::connect(url).await.unwrap();
    let config = ClusterConfig::builder("shop").storage(storage).request_timeout(TIMEOUT);
    let config = kinds.into_iter().fold(config, |config, kind| config.kind(kind));
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}
