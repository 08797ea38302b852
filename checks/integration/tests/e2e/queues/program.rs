//! A member whose jobs send each mail over a connection of its own.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;
use std::{env, process};

use gristmill::durable::{Job, JobLimit, StepError};
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown, Turn, View};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};

/// Set for the processes that run the program.
pub(super) const DATABASE: &str = "GRISTMILL_TEST_QUEUES";

/// Of each tenant.
pub(super) const CONCURRENCY: usize = 3;

/// Of all tenants, in a second.
pub(super) const RATE: u32 = 20;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Mailer {
    paused: Option<String>,
    sent: u64,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, tenant: Option<String>) -> JobLimit {
        match tenant {
            None => JobLimit::new().rate(RATE, Duration::from_secs(1)),
            Some(_) if tenant == self.paused => JobLimit::new().concurrency(0),
            Some(_) => JobLimit::new().concurrency(CONCURRENCY),
        }
    }

    pub(super) fn enqueue(&mut self, turn: &Turn<Self>, tenant: String, numbers: Range<u32>) {
        for number in numbers {
            turn.send(turn.me().deliver(format!("{tenant} {number}\n")).queue(&tenant));
        }
    }

    pub(super) fn set_paused(&mut self, tenant: Option<String>) {
        self.paused = tenant;
    }

    /// The numbers of sent and of remaining mails.
    pub(super) fn progress(&self, view: &View<Self>) -> (u64, u64) {
        (self.sent, view.job_count().total())
    }

    async fn deliver(job: &Job<Self>, receiver: &SocketAddr, line: String) {
        job.step("send", |_| send(*receiver, &line)).await;
        job.update("count", |mailer, _| mailer.sent += 1).await;
    }
}

async fn send(receiver: SocketAddr, line: &str) -> Result<(), StepError> {
    let mut stream = TcpStream::connect(receiver).await?;
    stream.write_all(line.as_bytes()).await?;
    stream.read_u8().await?;
    Ok(())
}

/// Does not return in the process of a member.
pub(super) fn run_if_member() {
    let Ok(database) = env::var(DATABASE) else { return };
    serve(&database);
    process::exit(0);
}

#[tokio::main]
async fn serve(database: &str) {
    let mut terminated = signal(SignalKind::terminate()).unwrap();
    let variable = |name| env::var(name).unwrap();
    let config = ClusterConfig::builder("mail")
        .listen(variable("LISTEN"))
        .seeds(variable("SEEDS").split(','))
        .storage(PostgresStorage::connect(database).await.unwrap())
        .kind(Kind::with::<Mailer>(variable("RECEIVER").parse::<SocketAddr>().unwrap()));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    // The test harness may have begun a line.
    println!("\n* started {} {}", context.address(), context.id());

    terminated.recv().await;
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(17))).await.unwrap();
}
