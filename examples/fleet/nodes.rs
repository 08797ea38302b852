//! The members, each of which is a child process, and the client.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::storage::{PostgresStorage, SqliteStorage};
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, Kind, Shutdown};

use crate::Failure;
use crate::child::{ChildProcess, end_of_stdin};
use crate::city::Traffic;
use crate::grains::{Audience, Geofence, Ingress, MemberNumber, Vehicle};

/// Fewer than the default of 10. If the database shares a few cores with the members, opening more connections delays a
/// handover.
const CONNECTIONS: usize = 4;

pub(crate) async fn run_member(database: &str, number: MemberNumber, traffic: Traffic) -> Result<(), Failure> {
    let config = configure(database)
        .await?
        .kind(Kind::with::<Vehicle>(number))
        .kind(Kind::of::<Geofence>())
        .kind(Kind::of::<Audience>())
        .kind(Kind::with::<Ingress>(traffic).singleton("city"));
    let (cluster, _context) = ClusterActor::start_member(config.build()?).await?;
    println!("member {} has joined", number.0);

    tokio::select! {
        () = end_of_stdin() => {}
        _ = tokio::signal::ctrl_c() => {}
        _ = cluster.ended() => {}
    }
    // Each vehicle is stored before it moves to another member.
    Ok(cluster.shutdown(Shutdown::graceful(Duration::from_secs(15))).await?)
}

pub(crate) async fn start_client(database: &str) -> Result<(Cluster, ClusterContext), Failure> {
    Ok(ClusterActor::start_client(configure(database).await?.build()?).await?)
}

async fn configure(database: &str) -> Result<ClusterConfigBuilder, Failure> {
    let config = ClusterConfig::builder("fleet").witness();
    if database.contains("://") {
        Ok(config.storage(PostgresStorage::builder(database).connections(CONNECTIONS).connect().await?))
    } else {
        Ok(config.storage(SqliteStorage::open(database)?))
    }
}

/// Stands in for an orchestrator. The members shut down when this process exits.
pub(crate) struct Members {
    database: String,
    traffic: Traffic,
    running: BTreeMap<usize, ChildProcess>,
}

impl Members {
    pub(crate) async fn start_three(database: &str, traffic: Traffic) -> Result<Self, Failure> {
        let mut members = Self { database: database.into(), traffic, running: BTreeMap::new() };
        for number in 1..=3 {
            members.start(number).await?;
        }
        Ok(members)
    }

    /// Restarts the member if it is running.
    pub(crate) async fn start(&mut self, number: usize) -> Result<(), Failure> {
        self.stop(number).await?;
        let vehicles = self.traffic.vehicles.to_string();
        let mut member = ChildProcess::start(&["member", &self.database, &number.to_string(), &vehicles])?;
        member.wait_for("has joined").await?;
        self.running.insert(number, member);
        Ok(())
    }

    pub(crate) async fn stop(&mut self, number: usize) -> Result<(), Failure> {
        let Some(member) = self.running.remove(&number) else { return Ok(()) };
        if self.running.is_empty() {
            self.running.insert(number, member);
            return Err("the last member must keep running".into());
        }
        member.stop().await
    }

    pub(crate) async fn stop_all(self) -> Result<(), Failure> {
        try_join_all(self.running.into_values().map(ChildProcess::stop)).await?;
        Ok(())
    }
}
