//! An empty database on a new PostgreSQL server or on a given one, and a session that observes it.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::{Client, NoTls, connect};
use gristmill_benches::OtherProcess;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::target::Target;

use crate::role::{self, Role};
use gristmill_benches::process;

pub(crate) struct Database {
    /// The server that the services connect to.
    pub(crate) server: Observer,
    /// For the services. On a new server, their role is not a superuser unless there is a pooler.
    pub(crate) url: String,
    _pooler: Option<Pooler>,
    proxy: Option<OtherProcess>,
    /// `None` for a given server.
    own: Option<(Server, Watchdog)>,
}

/// A superuser's session on a server of this machine.
pub(crate) struct Observer {
    pub(crate) session: Client,
    postmaster: u32,
    /// The server process of `session`.
    process: u32,
}

const ENTRIES: &str = "CREATE TABLE entries (id TEXT PRIMARY KEY, account BIGINT NOT NULL, cents BIGINT NOT NULL)";

/// Stops the server and removes its folder if this process is killed, which runs no destructor.
struct Watchdog(Child);

impl Database {
    pub(crate) async fn start() -> Self {
        let server = Server::start_with("bench", "fsync=on").await.unwrap();
        let folder = &server.folder.0;
        let lock_file = std::fs::read_to_string(folder.join("data/postmaster.pid")).unwrap();
        let postmaster = lock_file.lines().next().unwrap().parse().unwrap();
        let watchdog = Watchdog::start(postmaster, folder);
        let file_system = Command::new("stat").args(["-f", "-c", "%T"]).arg(folder).output().unwrap().stdout;
        assert!(file_system != b"tmpfs\n", "{} is in memory: set TMPDIR to a directory on a disk", folder.display());
        let admin = server.session("postgres").await;
        admin.batch_execute("CREATE ROLE service LOGIN").await.unwrap();
        admin.batch_execute("CREATE DATABASE bench OWNER service").await.unwrap();
        admin.batch_execute("CHECKPOINT").await.unwrap();
        // Otherwise the kernel would write the new data directory during a measurement.
        assert!(Command::new("sync").arg("-f").arg(folder).status().unwrap().success());

        let session = server.session("bench").await;
        session.batch_execute(&format!("SET ROLE service; {ENTRIES}; RESET ROLE")).await.unwrap();
        let url = service_url(server.port);
        Self { server: Observer::new(session).await, url, _pooler: None, proxy: None, own: Some((server, watchdog)) }
    }

    pub(crate) async fn given(target: &Target) -> Self {
        target.connect().await.execute_batch(ENTRIES).await.unwrap();
        Self {
            server: Observer::new(target.session().await).await,
            url: target.url.clone(),
            _pooler: None,
            proxy: None,
            own: None,
        }
    }

    /// Creates tables that belong to the services.
    pub(crate) async fn create(&self, schema: &str) {
        self.server.session.batch_execute(&format!("SET ROLE service; {schema}; RESET ROLE")).await.unwrap();
    }

    /// Puts pgbouncer in transaction mode in front of a new server.
    pub(crate) async fn behind_pooler(self, connections: usize) -> Self {
        let pooler = Pooler::start(&self.own.as_ref().unwrap().0, "bench", connections).await.unwrap();
        Self { url: pooler.url("bench"), _pooler: Some(pooler), ..self }
    }

    /// Puts a proxy in front of a new server, which adds this delay to each round trip. It replaces an earlier one.
    pub(crate) fn behind_proxy(self, delay: Duration) -> Self {
        let proxy = Role::Proxy { port: self.own.as_ref().unwrap().0.port, delay }.start();
        Self { url: service_url(role::port(&proxy)), proxy: Some(proxy), ..self }
    }

    /// Returns the median time of an empty statement, on the way that the services take.
    pub(crate) async fn round_trip(&self) -> Duration {
        let (client, connection) = connect(&self.url, NoTls).await.unwrap();
        tokio::spawn(connection);
        let mut times = Vec::new();
        for _ in 0..101 {
            let began = Instant::now();
            client.batch_execute("").await.unwrap();
            times.push(began.elapsed());
        }
        times.sort_unstable();
        times[times.len() / 2]
    }

    /// Returns the CPU time of the proxy in microseconds, or zero without one.
    pub(crate) fn proxy_cpu(&self) -> f64 {
        self.proxy.as_ref().map_or(0.0, |proxy| process::cpu(proxy.id()))
    }
}

impl Observer {
    pub(crate) async fn new(session: Client) -> Self {
        let process = session.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get::<_, i32>(0).unsigned_abs();
        Self { session, postmaster: process::parent(process), process }
    }

    /// Runs a query that returns one number.
    pub(crate) async fn number(&self, query: &str) -> i64 {
        self.session.query_one(&format!("SELECT ({query})::BIGINT"), &[]).await.unwrap().get(0)
    }

    /// Returns the CPU time of the server in microseconds, without that of the observing session.
    pub(crate) fn cpu(&self) -> f64 {
        process::cpu_with_children(self.postmaster, self.process)
    }

    pub(crate) async fn wal_bytes(&self) -> i64 {
        self.number("pg_current_wal_insert_lsn() - '0/0'").await
    }

    /// Counts transaction ids. Each transaction or subtransaction that writes takes one, even if it is rolled back.
    pub(crate) async fn transactions(&self) -> i64 {
        self.number("pg_snapshot_xmax(pg_current_snapshot())::TEXT").await
    }

    /// Returns the number of connections that services, or their pooler, have open.
    pub(crate) async fn connections(&self) -> i64 {
        self.number("SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = current_database() AND client_port > 0")
            .await
    }
}

impl Watchdog {
    fn start(postmaster: u32, folder: &Path) -> Self {
        // `read` returns when this process closes the pipe. The lock file exists as long as the server runs.
        let script = r#"trap '' HUP INT TERM; read -r _
            [ -f "$1/data/postmaster.pid" ] && kill -QUIT "$0" && sleep 1; rm -rf "$1""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script, &postmaster.to_string()]).arg(folder).stdin(Stdio::piped());
        Self(shell.spawn().unwrap())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn service_url(port: u16) -> String {
    format!("postgres://service@127.0.0.1:{port}/bench?sslmode=disable")
}
