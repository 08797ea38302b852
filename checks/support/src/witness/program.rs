//! The program of a member or client: the running test or benchmark, executed again with other environment variables.
//!
//! It calls the grains continuously, prints its [history](super::history), and follows the protocol of
//! `testkit/src/bin/node.rs` with these commands:
//!
//! | command | response |
//! | --- | --- |
//! | `sweep OPERATION MILLISECONDS` | how many grains answered, when all were called at once with this deadline |
//! | `read-new` | how many answered, when as many journals were read that had no activation |
//! | `increment` | the lowest count of all movable and write-behind grains, after each was incremented |
//! | `flush` | empty, after all calls that have begun are in the history |
//! | `pause` | empty, after the process has stopped itself with `SIGSTOP`, continued, and read all journals |
//! | `leave MILLISECONDS` | empty, after a graceful shutdown with this grace period |
//! | `ready` | empty, or the reason that the node is not ready |
//! | `slow-sql`, `insert-orders`, `block SECONDS` | empty, after this stress has been started |
//! | `topology`, `settled` | as in `testkit/src/bin/node.rs` |
//!
//! When the node has stopped, the program prints `* stopped RESULT`. It exits when its stdin closes.

use std::ops::Range;
use std::process::{self, Command};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use futures_util::future::join_all;
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, PostgresStorage, Shutdown};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::{Notify, RwLock};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use super::grains::{self, GRAINS};
use super::history::{Operation, now};
use super::{memory, stress};
use crate::proxy;

/// The URL of the database. Its presence makes the process a node.
pub const DATABASE: &str = "GRISTMILL_NODE_DATABASE";
/// The address of a member. A node without one is a client.
pub const LISTEN: &str = "GRISTMILL_NODE_LISTEN";
/// A node without seeds uses the witness.
pub const SEEDS: &str = "GRISTMILL_NODE_SEEDS";
/// The number of worker threads.
pub const WORKERS: &str = "GRISTMILL_NODE_WORKERS";
/// If set, the node has a distant database and, once it has started, slow statements and a busy runtime.
pub const STRESS: &str = "GRISTMILL_NODE_STRESS";
/// If set, a member also hosts movable and write-behind kinds.
pub const MEMORY: &str = "GRISTMILL_NODE_MEMORY";

const STRESS_ROUND_TRIP: Duration = Duration::from_millis(20);

/// Long enough that no call fails only because the machine is busy.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// The time between two calls of the continuous load. A call does not wait for the previous one.
const INTERVAL: Duration = Duration::from_millis(20);

struct Program {
    cluster: Cluster,
    context: ClusterContext,
    /// Each call of the continuous load holds a read lock.
    in_flight: Arc<RwLock<()>>,
    leaving: Notify,
}

/// Does not return in the process of a node.
pub fn run_if_node() {
    let Ok(url) = env::var(DATABASE) else { return };
    // The test harness may have left a line unfinished.
    println!();
    let timer: fn(&mut Writer<'_>) -> fmt::Result = |line| write!(line, "{}", now());
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("warn,gristmill=info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(timer)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
    let workers = env::var(WORKERS).unwrap().parse().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build().unwrap();
    let url = if is_stressed() { distant(&url) } else { url };
    match runtime.block_on(start(&url)) {
        Ok(program) => runtime.block_on(Arc::new(program).serve()),
        Err(error) => println!("* failed {error}"),
    }
    process::exit(0)
}

fn is_stressed() -> bool {
    env::var_os(STRESS).is_some()
}

/// Returns the URL through a proxy that adds latency.
fn distant(url: &str) -> String {
    let server = url.split(['@', '/']).nth(3).unwrap();
    url.replace(server, &proxy::with_latency(server, STRESS_ROUND_TRIP).to_string())
}

async fn start(url: &str) -> Result<Program, Box<dyn std::error::Error>> {
    let config = ClusterConfig::builder("shop")
        .secret("the same for all clusters")
        .storage(PostgresStorage::connect(url).await?);
    let config = match env::var(SEEDS) {
        Ok(seeds) => config.seeds([seeds]),
        Err(_) => config.witness(),
    };
    let (cluster, context) = match env::var(LISTEN) {
        Ok(address) => {
            let memory = memory::kinds().into_iter().filter(|_| env::var_os(MEMORY).is_some());
            let kinds = grains::kinds().into_iter().chain(memory);
            let config = kinds.fold(config.listen(address), |config, kind| config.kind(kind));
            ClusterActor::start_member(config.build()?).await?
        }
        Err(_) => ClusterActor::start_client(config.build()?).await?,
    };
    println!("* started {} {}", context.address(), context.id());
    if is_stressed() {
        stress::run_slow_sql(&context);
        stress::keep_busy();
    }
    Ok(Program { cluster, context, in_flight: Arc::default(), leaving: Notify::new() })
}

impl Program {
    async fn serve(self: Arc<Self>) {
        let program = Arc::clone(&self);
        tokio::spawn(async move {
            // Like a server, the program takes no new requests once it is told to shut down.
            tokio::select! {
                biased;
                () = program.leaving.notified() => {}
                _ = program.cluster.ended() => {}
                () = program.load() => {}
            }
            println!("* stopped {:?}", program.cluster.ended().await);
        });
        let mut commands = BufReader::new(tokio::io::stdin()).lines();
        while let Some(line) = commands.next_line().await.unwrap() {
            let program = Arc::clone(&self);
            tokio::spawn(async move {
                let (tag, command) = line.split_once(' ').unwrap();
                match program.execute(command).await {
                    Ok(answer) => println!("{tag} ok {answer}"),
                    Err(error) => println!("{tag} err {error}"),
                }
            });
        }
    }

    async fn load(&self) {
        loop {
            let operation = Operation::ALL[rand::random_range(0..3)];
            let number = rand::random_range(0..GRAINS);
            let context = self.context.clone();
            let in_flight = Arc::clone(&self.in_flight).read_owned().await;
            tokio::spawn(async move {
                grains::call(&context, operation, number, DEADLINE).await;
                drop(in_flight);
            });
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn execute(&self, command: &str) -> Result<String, Box<dyn std::error::Error>> {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["sweep", operation, milliseconds] => {
                let deadline = Duration::from_millis(milliseconds.parse()?);
                return Ok(self.sweep(Operation::parse(operation), 0..GRAINS, deadline).await.to_string());
            }
            ["read-new"] => return Ok(self.sweep(Operation::Read, GRAINS..2 * GRAINS, DEADLINE).await.to_string()),
            ["increment"] => return Ok(memory::increment(&self.context, DEADLINE).await?.to_string()),
            ["flush"] => drop(self.in_flight.write().await),
            ["ready"] => self.context.health()?,
            ["slow-sql"] => stress::run_slow_sql(&self.context),
            ["insert-orders"] => stress::insert_orders(&self.context, DEADLINE),
            ["block", seconds] => stress::block_workers(&self.context, seconds.parse()?),
            ["pause"] => {
                Command::new("kill").args(["-STOP", &process::id().to_string()]).status()?;
                self.sweep(Operation::Read, 0..GRAINS, DEADLINE).await;
            }
            ["topology"] => {
                let topology = self.context.topology();
                let mut members: Vec<_> =
                    topology.members().iter().map(|it| format!("{}={}", it.address, it.id)).collect();
                members.sort_unstable();
                return Ok(members.join(" "));
            }
            ["settled"] => return Ok(self.context.metrics()?.settled_members.to_string()),
            ["leave", milliseconds] => {
                self.leaving.notify_one();
                self.cluster.shutdown(Shutdown::graceful(Duration::from_millis(milliseconds.parse()?))).await?;
                drop(self.in_flight.write().await);
            }
            _ => return Err(format!("no such command: {command:?}").into()),
        }
        Ok(String::new())
    }

    async fn sweep(&self, operation: Operation, numbers: Range<usize>, deadline: Duration) -> usize {
        let calls = numbers.map(|number| grains::call(&self.context, operation, number, deadline));
        join_all(calls).await.into_iter().filter(|&is_answered| is_answered).count()
    }
}
