//! A node process with a line-based control protocol. The end-to-end tests run clusters of these.
//!
//! ```text
//! node [--listen HOST:PORT] [--seed HOST:PORT]… [--cluster NAME] [--fast] [--rejoin] [--movable] [--warm-up SECONDS]
//! ```
//!
//! With `--movable`, a grain of kind `echo` keeps its count when it moves, and `leader` is a singleton of that kind.
//!
//! A request on stdin is `TAG COMMAND`; its response on stdout is `TAG ok …` or `TAG err …`. Responses may be out of
//! order.
//!
//! | command | response |
//! | --- | --- |
//! | `call IDENTITY MILLISECONDS` | `ADDRESS TURN` of the grain of kind `echo` |
//! | `queue IDENTITY COUNT` | empty, after `COUNT` one-way messages to the grain of kind `slow` |
//! | `begun` | when a `slow` grain last started a turn or hook on this node, in microseconds since the Unix epoch |
//! | `where IDENTITY` | the address of the owner |
//! | `topology` | `ADDRESS=ID…`, sorted |
//! | `settled` | the number of settled members |
//! | `clock` | the wall clock, in seconds since the Unix epoch |
//! | `leave` | empty, after a graceful shutdown |
//!
//! The other lines on stdout are `* started ADDRESS ID`, `* failed REASON`, and `* event …`: status changes as `status
//! ADDRESS BEFORE NOW`, other events in their `Debug` format. The process exits when its stdin closes.

use std::error::Error;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterContext, ClusterEvent, DeactivationReason, EventStream, Grain,
    GrainContext, GrainError, Kind, OnEviction, Reply, Shutdown, Timing,
};
use gristmill_core::membership;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines, Stdin};

type Failure = Box<dyn Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    let config = config(std::env::args().skip(1))?;
    tokio::spawn(print_events(config.events()));
    match ClusterActor::start_member(config).await {
        Ok((cluster, context)) => {
            println!("* started {} {}", context.address(), context.id());
            serve(&mut commands, Arc::new(cluster), context).await?;
        }
        Err(error) => {
            println!("* failed {error}");
            while commands.next_line().await?.is_some() {}
        }
    }
    Ok(())
}

async fn serve(
    commands: &mut Lines<BufReader<Stdin>>,
    cluster: Arc<Cluster>,
    context: ClusterContext,
) -> Result<(), Failure> {
    while let Some(line) = commands.next_line().await? {
        let cluster = Arc::clone(&cluster);
        let context = context.clone();
        tokio::spawn(async move {
            let (tag, command) = line.split_once(' ').unwrap_or((&line, ""));
            match execute(&cluster, &context, command).await {
                Ok(answer) => println!("{tag} ok {answer}"),
                Err(error) => println!("{tag} err {error}"),
            }
        });
    }
    Ok(())
}

async fn execute(cluster: &Cluster, context: &ClusterContext, command: &str) -> Result<String, Failure> {
    let words: Vec<&str> = command.split(' ').collect();
    match words[..] {
        ["call", identity, milliseconds] => {
            let grain = context.grain(("echo", identity)).deadline(Duration::from_millis(milliseconds.parse()?));
            // Tests match on the name of the error variant.
            let turn: Turn = grain.request(Turn::default()).await.map_err(|error| format!("{error:?}"))?;
            Ok(format!("{} {}", turn.member, turn.number))
        }
        ["queue", identity, count] => {
            let grain = context.grain(("slow", identity));
            for _ in 0..count.parse()? {
                grain.notify(Turn::default()).await?;
            }
            Ok(String::new())
        }
        ["begun"] => Ok(BEGUN.load(Ordering::Relaxed).to_string()),
        ["where", identity] => Ok(context.owner(("echo", identity)).ok_or("no owner")?.address.to_string()),
        ["topology"] => {
            let topology = context.topology();
            let mut members: Vec<_> =
                topology.members().iter().map(|member| format!("{}={}", member.address, member.id)).collect();
            members.sort_unstable();
            Ok(members.join(" "))
        }
        ["settled"] => Ok(context.metrics()?.settled_members.to_string()),
        ["clock"] => Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs().to_string()),
        ["leave"] => {
            cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await?;
            Ok(String::new())
        }
        _ => Err(format!("no such command: {command:?}").into()),
    }
}

async fn print_events(mut events: EventStream) {
    while let Some(event) = events.next().await {
        match event {
            ClusterEvent::MemberStatusChanged { member, from, to, .. } => {
                let from = from.map_or_else(|| "unknown".to_owned(), |from| from.to_string());
                println!("* event status {} {from} {to}", member.address);
            }
            other => println!("* event {other:?}"),
        }
    }
}

fn config(mut arguments: impl Iterator<Item = String>) -> Result<ClusterConfig, Failure> {
    let mut cluster = "e2e".to_owned();
    let mut listen = "127.0.0.1:0".to_owned();
    let mut seeds = Vec::new();
    let mut fast = false;
    let mut is_movable = false;
    let mut warm_up = Duration::ZERO;
    let mut on_eviction = OnEviction::default();
    while let Some(flag) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{flag} needs a value"));
        match flag.as_str() {
            "--cluster" => cluster = value()?,
            "--listen" => listen = value()?,
            "--seed" => seeds.push(value()?),
            "--fast" => fast = true,
            "--rejoin" => on_eviction = OnEviction::Rejoin,
            "--movable" => is_movable = true,
            "--warm-up" => warm_up = Duration::from_secs(value()?.parse()?),
            _ => return Err(format!("unknown flag: {flag}").into()),
        }
    }
    let echo = Kind::new("echo", move || Echo { turns: 0, is_movable }).idle_after(None);
    let mut builder = ClusterConfig::builder(cluster)
        .listen(listen)
        .seeds(seeds)
        .secret("e2e")
        .event_buffer(NonZeroUsize::MIN.saturating_add(1 << 16))
        .on_eviction(on_eviction)
        .warm_up(warm_up)
        .kind(if is_movable { echo.singleton("leader") } else { echo })
        .kind(Kind::new("slow", || Slow));
    if fast {
        let membership = membership::Config::fast_lan();
        builder = builder.timing(Timing { membership, rediscovery: Duration::from_secs(1), ..Timing::lan() });
    }
    Ok(builder.build()?)
}

/// Counts its turns, so that a test can tell activations apart.
#[derive(Debug)]
struct Echo {
    turns: u64,
    is_movable: bool,
}

impl Grain for Echo {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.turns = context.handed_over().unwrap_or_default();
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        self.turns += 1;
        Reply::message(&Turn { member: context.cluster().address().to_string(), number: self.turns })
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        if self.is_movable {
            context.hand_over(&self.turns);
        }
    }
}

/// When a [`Slow`] grain last started a turn or hook.
static BEGUN: AtomicU64 = AtomicU64::new(0);

/// A grain whose turns are slow enough for messages to queue up.
struct Slow;

impl Slow {
    fn begin() {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        BEGUN.fetch_max(now.as_micros() as u64, Ordering::Relaxed);
    }
}

impl Grain for Slow {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        Self::begin();
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Self::begin();
        tokio::time::sleep(Duration::from_millis(10)).await;
        Reply::empty()
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {
        Self::begin();
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Turn {
    #[prost(string, tag = "1")]
    member: String,
    #[prost(uint64, tag = "2")]
    number: u64,
}

impl prost::Name for Turn {
    const NAME: &'static str = "Turn";
    const PACKAGE: &'static str = "e2e";
}
