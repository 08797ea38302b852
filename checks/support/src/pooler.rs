//! A connection pooler, from the system's packages.

use std::path::Path;
use std::process::Child;

use gristmill::PostgresStorage;

use crate::folder::Folder;
use crate::postgres::{Server, as_ordinary_user, free_port, shut_down};
use crate::wait::eventually_ok;

/// pgbouncer, with a fixed pool size per database. The default is transaction pooling.
pub struct Pooler {
    process: Child,
    pub port: u16,
    _folder: Folder,
}

impl Pooler {
    pub async fn start(server: &Server, database: &str, connections: usize) -> Option<Self> {
        Self::start_in("transaction", server, database, connections).await
    }

    pub async fn start_in(mode: &str, server: &Server, database: &str, connections: usize) -> Option<Self> {
        if !Path::new("/usr/sbin/pgbouncer").exists() {
            println!("skipped: pgbouncer is not installed (apt-get install pgbouncer)");
            return None;
        }
        let folder = Folder::new(&format!("pooler-{database}"));
        let port = free_port();
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={} user=test\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = {mode}\n\
             default_pool_size = {connections}\n",
            server.port
        );
        std::fs::write(folder.0.join("pgbouncer.ini"), settings).unwrap();
        let process = as_ordinary_user(&folder.0, "/usr/sbin/pgbouncer").arg("pgbouncer.ini").spawn().unwrap();
        let pooler = Self { process, port, _folder: folder };
        eventually_ok("pgbouncer has started", async || PostgresStorage::connect(&pooler.url(database)).await).await;
        Some(pooler)
    }

    pub fn url(&self, database: &str) -> String {
        format!("postgres://test@127.0.0.1:{}/{database}", self.port)
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        shut_down(&mut self.process);
    }
}
