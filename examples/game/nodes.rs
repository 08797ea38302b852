//! The members, each of which is a child process.

use std::collections::VecDeque;
use std::time::Duration;

use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, Kind, Shutdown};

use crate::Failure;
use crate::child::{ChildProcess, end_of_stdin};
use crate::members::{ports, wait_for_members};
use crate::room::{MemberNumber, Room};

pub(crate) async fn run_member(number: MemberNumber, address: &str, seeds: &str) -> Result<(), Failure> {
    let config = ClusterConfig::builder("game").listen(address).seeds([seeds]).kind(Kind::with::<Room>(number));
    let (cluster, _context) = ClusterActor::start_member(config.build()?).await?;
    println!("member {} has joined", number.0);
    end_of_stdin().await;
    // This hands the rooms over to the other members. A member that is killed loses them.
    Ok(cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await?)
}

/// Stands in for an orchestrator. The members end when this process exits.
pub(crate) struct Deployment {
    seeds: String,
    /// Each member with its address, oldest first.
    running: VecDeque<(String, ChildProcess)>,
    started: u32,
}

impl Deployment {
    pub(crate) async fn start() -> Result<Self, Failure> {
        let addresses = ports()?.map(|port| format!("127.0.0.1:{port}"));
        let mut deployment = Self { seeds: addresses.join(","), running: VecDeque::new(), started: 0 };
        for address in addresses {
            deployment.start_member(address).await?;
        }
        Ok(deployment)
    }

    pub(crate) async fn connect(&self) -> Result<(Cluster, ClusterContext), Failure> {
        let config = ClusterConfig::builder("game").seeds([self.seeds.as_str()]).build()?;
        let (client, context) = ClusterActor::start_client(config).await?;
        wait_for_members(&context, self.running.len()).await?;
        Ok((client, context))
    }

    pub(crate) async fn replace_oldest(&mut self) -> Result<(), Failure> {
        let (address, oldest) = self.running.pop_front().ok_or("no member is running")?;
        oldest.stop().await?;
        self.start_member(address).await
    }

    async fn start_member(&mut self, address: String) -> Result<(), Failure> {
        self.started += 1;
        let mut member = ChildProcess::start(&[&self.started.to_string(), &address, &self.seeds])?;
        member.wait_for("has joined").await?;
        self.running.push_back((address, member));
        Ok(())
    }
}
