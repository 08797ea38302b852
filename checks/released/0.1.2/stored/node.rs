//! A member with the witness and the admin API.

use std::time::SystemTime;

use axum::Router;
use axum::http::Request;
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainStorage, Kind, MemoryNetwork};
use gristmill_admin::{Admin, Role, User};
use gristmill_testkit::TestCluster;

/// The worker, the status and the number of recorded steps of each job in the stored data.
pub const STORED_JOBS: [&str; 10] = [
    "cancelled running 4",
    "failing failing 3",
    "fallback running 3",
    "refused refused 3",
    "running running 3",
    "scheduled scheduled 0",
    "signalled running 4",
    "sleeping running 4",
    "timeout running 4",
    "waiting waiting 0",
];

/// Sets the clock of this runtime, before any member starts. The result has no members, and can move the clock.
pub async fn set_clock(time: SystemTime) -> TestCluster {
    let clock = TestCluster::builder().members(0).start().await;
    clock.jump(time.duration_since(SystemTime::now()).unwrap());
    clock
}

pub struct Node {
    pub cluster: Cluster,
    pub context: ClusterContext,
    admin: Router,
}

impl Node {
    pub async fn start(network: &MemoryNetwork, port: u16, storage: impl GrainStorage, kinds: &[Kind]) -> Self {
        let config = ClusterConfig::builder("shop").network(std::sync::Arc::new(network.host("localhost")));
        let config = config.listen(format!("localhost:{port}")).storage(storage).witness();
        let config = kinds.iter().cloned().fold(config, |config, kind| config.kind(kind)).build().unwrap();
        let admin = Admin::new(&config).login(|_| Some(User::new("guest", Role::Viewer).with_data_access()));
        let admin = admin.router().unwrap();
        let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
        Self { cluster, context, admin }
    }

    pub async fn get(&self, path: &str) -> serde_json::Value {
        let (status, body) = crate::send(&self.admin, Request::get(path).header("host", "localhost"), "").await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Lists the jobs in the form of [`STORED_JOBS`].
    pub async fn jobs(&self) -> Vec<String> {
        let page = self.get("/api/calls?job=true").await;
        let mut jobs = Vec::new();
        for job in page["calls"].as_array().unwrap() {
            let steps = job["steps"].as_u64().unwrap_or(0);
            jobs.push(format!("{} {} {steps}", job["name"].as_str().unwrap(), job["status"].as_str().unwrap()));
        }
        jobs.sort();
        jobs
    }
}
