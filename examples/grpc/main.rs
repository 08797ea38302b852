//! Three members serve `tally.proto` over gRPC. A client adds to a tally, with an idempotency key on each call, and
//! fails over to another member when its own is killed. Each call is applied exactly once:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example grpc
//! killing the member that has the grain and the client's connection
//! ok: 300 calls, each sent at least twice, were applied once
//! ```
//!
//! The client uses tonic, unless the arguments name another command: `.ci/grpc` runs `client.go` and `client.py`.

mod client;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use gristmill::calls::MetadataKey;
use gristmill::storage::SqliteStorage;
use gristmill::{ClusterContext, GrainContext, GrainError, State};
use gristmill_grpc::Gateway;
use gristmill_testkit::ProcessCluster;
use tokio::time::{sleep, timeout};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::generated::{Amount, Tally, TallyClient, Total};

#[allow(unreachable_pub)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/example.rs"));
}

type Failure = Box<dyn std::error::Error>;

/// The number of calls. Each adds 1 to the tally "votes".
const CALLS: i64 = 300;

/// Each user has their own idempotency keys. A real service takes the user from its authentication, not from a header.
const USER: MetadataKey<String> = MetadataKey::new("user").idempotency_scope();

#[derive(Default)]
struct Sum(State<i64>);

impl Tally for Sum {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self, amount: Amount, _: &GrainContext) -> Result<Total, GrainError> {
        self.0.save(|sum| *sum += amount.value).await?;
        Ok(Total { sum: *self.0 })
    }
}

/// Listens on a free port, and writes the address to a file named after the member.
async fn serve(context: ClusterContext, folder: &Path) -> Result<(), Failure> {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?.with_nodelay(Some(true));
    std::fs::write(folder.join(context.id().to_string()), incoming.local_addr()?.to_string())?;
    let routes = Gateway::new(&context).service::<TallyClient>().header(USER, "user").redact_errors().routes()?;
    Ok(Server::builder().add_routes(routes).serve_with_incoming(incoming).await?)
}

#[tokio::main]
#[expect(clippy::unwrap_used, reason = "a member that cannot start fails the example")]
async fn main() -> Result<(), Failure> {
    let cluster = ProcessCluster::start_with(
        3,
        async |config, folder| {
            config.kind(Sum::kind(Sum::default)).storage(SqliteStorage::open(folder.join("state")).unwrap())
        },
        async |context, folder| serve(context, folder).await.unwrap(),
    );
    timeout(Duration::from_secs(100), show(cluster.await)).await?
}

async fn show(mut cluster: ProcessCluster) -> Result<(), Failure> {
    let endpoints = endpoints(&cluster).await;
    let votes = TallyClient::new(cluster.context(), "votes").idempotent();
    let kill = async {
        while votes.add(Amount { value: 0 }).await?.sum < CALLS / 10 {}
        println!("killing the member that has the grain and the client's connection");
        cluster.kill(cluster.owner(("tally", "votes"))).await;
        Ok(())
    };
    let client = async {
        let Some(program) = std::env::args().nth(1) else { return client::run(&endpoints).await };
        let mut client = tokio::process::Command::new(program);
        let status = client.args(std::env::args().skip(2)).args(&endpoints).kill_on_drop(true).status().await?;
        if status.success() { Ok(()) } else { Err(format!("the client failed: {status}").into()) }
    };
    tokio::try_join!(kill, client)?;
    assert_eq!(votes.add(Amount { value: 0 }).await?.sum, CALLS);
    println!("ok: {CALLS} calls, each sent at least twice, were applied once");
    Ok(())
}

/// Returns the members' gRPC addresses, starting with the owner of the grain.
async fn endpoints(cluster: &ProcessCluster) -> Vec<String> {
    let owner = cluster.context().owner(("tally", "votes"));
    let mut members = cluster.context().topology().members().to_vec();
    members.sort_by_key(|member| Some(member) != owner.as_ref());
    loop {
        let files = members.iter().map(|member| std::fs::read_to_string(cluster.folder().join(member.id.to_string())));
        if let Some(all) = files.map(|file| file.ok().filter(|text| text.parse::<SocketAddr>().is_ok())).collect() {
            return all;
        }
        sleep(Duration::from_millis(10)).await;
    }
}
