//! PostgreSQL on a host of the lab.

use std::collections::BTreeMap;

use deadpool_postgres::tokio_postgres::Client;
use gristmill::{ClusterIdentity, GrainStorage as _, PostgresStorage};
use prost::Message as _;
use tokio::runtime::{Builder, Runtime};

use super::grains::{self, Entries, GRAINS};
use super::history::Operation;
use super::stress;
use crate::lab::{self, Lab};
use crate::postgres::Server;
use crate::standby::{promote, require_standby};

const NAME: &str = "postgres";

pub struct Database {
    pub host: usize,
    server: Server,
    runtime: Runtime,
}

impl Database {
    /// If PostgreSQL is not installed, prints that and returns `None`.
    pub fn start(lab: &Lab, host: usize) -> Option<Self> {
        let runtime = runtime();
        let server = runtime.block_on(Server::start_in(Some(lab.host(host)), "witness", "fsync=off"))?;
        runtime.block_on(async { server.session(NAME).await.batch_execute(stress::SCHEMA).await.unwrap() });
        Some(Self { host, server, runtime })
    }

    /// Starts a streaming standby. It replicates through a Unix socket, which no fault of the network affects.
    pub fn standby(&self, lab: &Lab, host: usize) -> Self {
        let server = self.runtime.block_on(self.server.standby_in(Some(lab.host(host))));
        Self { host, server, runtime: runtime() }
    }

    /// Makes commits wait for the standby, so that a failover loses none.
    pub fn require_standby(&self) {
        self.runtime.block_on(require_standby(&self.server));
    }

    /// Turns a standby into a primary.
    pub fn promote(&self) {
        self.runtime.block_on(promote(&self.server));
    }

    pub fn stop(&mut self) {
        self.server.stop();
    }

    pub fn restart(&mut self) {
        self.runtime.block_on(self.server.restart());
    }

    pub fn execute(&self, statements: &str) {
        let session = self.runtime.block_on(self.server.session(NAME));
        self.runtime.block_on(session.batch_execute(statements)).unwrap();
    }

    /// Runs a statement in a transaction that stays open.
    pub fn begin(&self, statement: &str) -> Client {
        let session = self.runtime.block_on(self.server.session(NAME));
        self.runtime.block_on(session.batch_execute(&format!("BEGIN; {statement}"))).unwrap();
        session
    }

    /// The number of rows in a table.
    pub fn count(&self, table: &str) -> i64 {
        let session = self.runtime.block_on(self.server.session(NAME));
        self.runtime.block_on(session.query_one(&format!("SELECT count(*) FROM {table}"), &[])).unwrap().get(0)
    }

    /// The stored entries of each journal, read without the help of a node.
    pub fn journals(&self) -> BTreeMap<String, Vec<u64>> {
        self.runtime.block_on(async {
            let storage = PostgresStorage::connect(&self.server.url(NAME)).await.unwrap();
            let mut journals = BTreeMap::new();
            for name in (0..GRAINS).map(|number| grains::name(Operation::Write, number)) {
                if let Some(record) = storage.load(&ClusterIdentity::new("journal", &*name)).await.unwrap() {
                    journals.insert(name, Entries::decode(record.data).unwrap().entries);
                }
            }
            journals
        })
    }
}

/// The URL with which a node finds the primary among these servers.
pub fn url(servers: &[&Database]) -> String {
    let servers: Vec<_> = servers.iter().map(|it| format!("{}:{}", lab::address(it.host), it.server.port)).collect();
    format!("postgres://test@{}/{NAME}", servers.join(","))
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
