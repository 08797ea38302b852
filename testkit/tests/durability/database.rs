//! The database under test. No other module knows where it runs.

use deadpool_postgres::tokio_postgres::Client;
use gristmill::PostgresStorage;

use crate::grains::TABLES;
use crate::postgres::Server;

pub(crate) struct Database {
    /// A direct connection, which the proxy does not affect.
    pub(crate) storage: PostgresStorage,
    url: String,
    server: Server,
}

impl Database {
    /// Returns an empty database with the workload's tables, or `None` if PostgreSQL is not installed.
    pub(crate) async fn open() -> Option<Self> {
        let server = Server::start("durability").await?;
        let url = server.create("durability", "").await;
        let storage = PostgresStorage::connect(&url).await.unwrap();
        storage.execute_batch(TABLES).await.unwrap();
        Some(Self { storage, url, server })
    }

    /// A session of another program, which the proxy does not affect.
    pub(crate) async fn session(&self) -> Client {
        self.server.session("durability").await
    }

    /// The `host:port` part of the URL.
    pub(crate) fn address(&self) -> &str {
        let authority = self.url.split('/').nth(2).unwrap();
        authority.rsplit('@').next().unwrap()
    }

    /// The URL with the address of a proxy. It disables TLS, because the proxy inspects the requests.
    pub(crate) fn url_through(&self, proxy: &str) -> String {
        self.url.replacen(self.address(), proxy, 1) + "?sslmode=disable"
    }
}
