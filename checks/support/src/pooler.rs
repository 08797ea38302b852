//! A connection pooler, from the system's packages.

use std::path::Path;
use std::process::{Child, Command};

use gristmill::PostgresStorage;

use crate::folder::Folder;
use crate::postgres::{Server, as_ordinary_user, free_port, shut_down};
use crate::wait::eventually_ok;

/// pgbouncer, with a fixed pool size per database. The default is transaction pooling.
pub struct Pooler {
    process: Child,
    pub port: u16,
    folder: Folder,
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
        let pooler = Self { process, port, folder };
        eventually_ok("pgbouncer has started", async || PostgresStorage::connect(&pooler.url(database)).await).await;
        Some(pooler)
    }

    /// Sets the password of the user `test`. It applies to new connections a moment later.
    ///
    /// Within one second, pgbouncer notices the change only if the length of the password differs.
    pub fn require_password(&self, password: &str) {
        std::fs::write(self.folder.0.join("users"), format!("\"test\" \"{password}\"\n")).unwrap();
        let file = self.folder.0.join("pgbouncer.ini");
        let settings = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, settings.replace("auth_type = any", "auth_type = md5\nauth_file = users")).unwrap();
        assert!(Command::new("kill").args(["-HUP", &self.process.id().to_string()]).status().unwrap().success());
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
