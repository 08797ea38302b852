//! A temporary etcd server on loopback, for the example and its tests.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;
use std::{env, fs};

use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;

use crate::Failure;
use crate::client::Client;

/// Much longer than any step takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const NOT_INSTALLED: &str = "etcd is not installed (apt-get install etcd-server)";

/// Dropping it kills the server and removes its data.
pub(crate) struct Server {
    folder: PathBuf,
    process: Option<Child>,
}

impl Server {
    /// Returns `None` if etcd is not installed.
    pub(crate) async fn start(endpoint: &Endpoint) -> Result<Option<Self>, Failure> {
        if Command::new("etcd").arg("--version").output().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(None);
        }
        let folder = env::temp_dir().join(format!("gristmill-etcd-{:016x}", rand::random::<u64>()));
        fs::create_dir(&folder)?;
        let mut server = Self { folder, process: None };
        server.restart(endpoint).await?;
        Ok(Some(server))
    }

    /// Kills the server, starts it with the same data, and waits until it responds.
    pub(crate) async fn restart(&mut self, endpoint: &Endpoint) -> Result<(), Failure> {
        self.kill();
        let url = endpoint.uri().to_string();
        let log = self.folder.join("log");
        let url = url.trim_end_matches('/');
        let peer = "http://127.0.0.1:0";
        let process = Command::new("etcd")
            .current_dir(&self.folder)
            .args(["--data-dir", "data", "--listen-client-urls", url, "--advertise-client-urls", url])
            .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
            .args(["--initial-cluster", &format!("default={peer}")])
            // For a fast start, and leases as short as one second.
            .args(["--heartbeat-interval", "10", "--election-timeout", "100"])
            .stderr(fs::File::create(&log)?)
            .spawn()?;
        let process = self.process.insert(process);
        let client = Client::new(endpoint.clone());
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = client.list("/").await {
            if process.try_wait()?.is_some() || Instant::now() > deadline {
                return Err(format!("etcd did not start: {error}\n{}", fs::read_to_string(log)?).into());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop((process.kill(), process.wait()));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        drop(fs::remove_dir_all(&self.folder));
    }
}

/// Picks a port below the ephemeral range, so that no outgoing connection takes it before a restart.
pub(crate) fn free_endpoint() -> Result<Endpoint, Failure> {
    let mut ports = rand::random_range(10_000..30_000)..32_000;
    let port = ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).ok_or("no port is free")?;
    Ok(format!("http://127.0.0.1:{port}").parse()?)
}
