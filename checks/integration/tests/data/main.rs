//! Rows, indexes and the user's own tables, each on SQLite and on PostgreSQL behind pgbouncer.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test fails by panicking

/// Generates a SQLite test and a PostgreSQL test for each function that takes a [`Database`].
macro_rules! on_each_database {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[tokio::test]
            async fn sqlite() {
                super::$test(&crate::Database::sqlite(stringify!($test))).await;
            }

            #[tokio::test]
            async fn postgres() {
                if let Some(database) = crate::Database::postgres(stringify!($test)).await {
                    super::$test(&database).await;
                }
            }
        }
    )*};
}

mod atomic;
mod backlog;
mod by_identity;
mod cost;
mod delete;
mod erasure;
mod find;
mod first_calls;
mod idle;
mod in_memory;
mod key_types;
#[cfg(unix)]
mod killed;
mod orphans;
mod own_runtime;
mod poison;
mod retention;
mod rows;
mod sending;
mod tables;
mod topics;
mod unrelated;
mod values;

use std::sync::Arc;

use gristmill::{
    ClusterConfigBuilder, GrainError, GrainStorage, Kind, PostgresStorage, RequestError, Sql, SqliteStorage, Timing,
};
use gristmill_support::folder::Folder;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::wait::TIMEOUT;
use gristmill_testkit::{TestCluster, TestClusterBuilder};

struct Database {
    storage: Storage,
    /// A path or a URL.
    address: String,
    _folder: Option<Folder>,
    _servers: Option<(Pooler, Arc<Server>)>,
}

#[derive(Clone)]
enum Storage {
    Sqlite(SqliteStorage),
    Postgres(PostgresStorage),
}

impl Storage {
    fn cluster(&self) -> TestClusterBuilder {
        let storage = self.clone();
        let mut timing = tolerant_timing();
        // The first member waits two intervals before it forms the cluster.
        timing.membership.contact_interval = Timing::test().membership.contact_interval;
        TestCluster::builder().timing(timing).configure(move |config| storage.add_to(config).request_timeout(TIMEOUT))
    }

    fn add_to(&self, config: ClusterConfigBuilder) -> ClusterConfigBuilder {
        match self.clone() {
            Self::Sqlite(storage) => config.storage(storage),
            Self::Postgres(storage) => config.storage(storage),
        }
    }
}

impl Database {
    fn sqlite(name: &str) -> Self {
        let folder = Folder::new(name);
        let address = folder.0.join("data.sqlite").to_str().unwrap().to_owned();
        let storage = Storage::Sqlite(SqliteStorage::open(&address).unwrap());
        Self { storage, address, _folder: Some(folder), _servers: None }
    }

    async fn postgres(name: &str) -> Option<Self> {
        let server = Server::shared().await?;
        server.create(name, "SET TimeZone = 'Asia/Kolkata'").await;
        let pooler = Pooler::start(&server, name, 4).await?;
        let address = pooler.url(name);
        let storage = Storage::Postgres(PostgresStorage::connect(&address).await.unwrap());
        Some(Self { storage, address, _folder: None, _servers: Some((pooler, server)) })
    }

    const fn is_postgres(&self) -> bool {
        matches!(self.storage, Storage::Postgres(_))
    }

    fn storage(&self) -> &dyn GrainStorage {
        match &self.storage {
            Storage::Sqlite(storage) => storage,
            Storage::Postgres(storage) => storage,
        }
    }

    async fn run(&self, statements: &str) {
        match &self.storage {
            Storage::Sqlite(storage) => storage.execute_batch(statements).await.unwrap(),
            Storage::Postgres(storage) => storage.execute_batch(statements).await.unwrap(),
        }
    }

    async fn number(&self, query: &str) -> i64 {
        self.storage().select(&Sql::new(format!("SELECT ({query}) AS it"))).await.unwrap()[0].get("it").unwrap()
    }

    fn cluster(&self) -> TestClusterBuilder {
        self.storage.cluster()
    }

    async fn member(&self, kind: Kind) -> TestCluster {
        self.cluster().kind(kind).start().await
    }
}

/// Time is real here, and a busy machine must not look like a crash.
fn tolerant_timing() -> Timing {
    Timing { membership: Timing::lan().membership, ..Timing::test() }
}

#[track_caller]
fn rejection<T: std::fmt::Debug>(answer: Result<T, RequestError>) -> GrainError {
    match answer {
        Err(RequestError::Rejected(error)) => error,
        other => panic!("not rejected: {other:?}"),
    }
}
