//! Local calls, one-way messages, activation, idle memory and draining of grains, compared with a plain ractor actor;
//! and a typed grain compared with an untyped one. `GRAINS` (200000) is the number of grains to activate.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::time::{Duration, Instant};

use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainError, Kind, Shutdown};
use gristmill_benches::{
    IN_FLIGHT, Number, NumberGrain, OtherProcess, Told, argument, compare_calls, repetitions, report, resident, run,
    say, setting, wanted,
};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

const TELLS: u64 = 1_000_000;

fn grains() -> usize {
    setting("GRAINS", 200_000) as usize
}

#[gristmill::grain]
trait Typed {
    async fn echo(&mut self, number: Number) -> Result<Number, GrainError>;
}

#[derive(Default)]
struct TypedNumber(u64);

impl Typed for TypedNumber {
    async fn echo(&mut self, number: Number) -> Result<Number, GrainError> {
        self.0 = self.0.wrapping_add(number.value);
        Ok(number)
    }
}

async fn start() -> (Cluster, ClusterContext) {
    let kinds = [Kind::new("number", NumberGrain::default), TypedNumber::kind(TypedNumber::default)];
    let config = kinds.into_iter().fold(ClusterConfig::builder("bench"), |config, kind| {
        config.kind(kind.mailbox(usize::MAX.try_into().unwrap()))
    });
    let config = config.build().unwrap();
    ClusterActor::start_member(config).await.unwrap()
}

async fn node() -> ClusterContext {
    start().await.1
}

struct NumberActor;

enum NumberMessage {
    Tell(Number),
    Call(Number, RpcReplyPort<Number>),
}

impl Actor for NumberActor {
    type Msg = NumberMessage;
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<NumberMessage>, (): ()) -> Result<u64, ActorProcessingErr> {
        Ok(0)
    }

    async fn handle(
        &self,
        _: ActorRef<NumberMessage>,
        message: NumberMessage,
        told: &mut u64,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NumberMessage::Tell(number) => *told = told.wrapping_add(number.value),
            NumberMessage::Call(number, reply) => drop(reply.send(number)),
        }
        Ok(())
    }
}

async fn spawn() -> ActorRef<NumberMessage> {
    Actor::spawn(None, NumberActor, ()).await.unwrap().0
}

/// Picks the next target. Each task calls many targets, in its own order.
fn target<T>(targets: &'static [T], turn: &mut usize) -> &'static T {
    *turn += 101;
    &targets[*turn % targets.len()]
}

async fn call(counts: &[usize], (case, other): (&str, &str), count: usize) {
    let context = node().await;
    let grains: Vec<_> = (0..count).map(|index| context.grain(("number", index.to_string()))).collect();
    let mut actors = Vec::new();
    for _ in 0..count {
        actors.push(spawn().await);
    }
    // Leaked, because all callers would contend on a reference count.
    let grains: &'static [_] = grains.leak();
    let actors: &'static [_] = actors.leak();
    let call_grain = |task| {
        let mut turn = task * 7_919;
        move || {
            let grain = target(grains, &mut turn);
            async move {
                let _: Number = grain.request(Number { value: 1 }).await.unwrap();
            }
        }
    };
    let call_actor = |task| {
        let mut turn = task * 7_919;
        move || {
            let actor = target(actors, &mut turn);
            async move {
                actor.call(|reply| NumberMessage::Call(Number { value: 1 }, reply), None).await.unwrap().unwrap();
            }
        }
    };
    compare_calls(counts, (case, call_grain), (other, call_actor)).await;
}

async fn call_typed() {
    let context = node().await;
    let typed: &'static _ = Box::leak(Box::new(TypedClient::new(&context, "typed")));
    let untyped: &'static _ = Box::leak(Box::new(context.grain(("number", "untyped"))));
    let call_typed = |_| {
        move || async {
            let _ = typed.echo(Number { value: 1 }).await.unwrap();
        }
    };
    let call_untyped = |_| {
        move || async {
            let _: Number = untyped.request(Number { value: 1 }).await.unwrap();
        }
    };
    compare_calls(&IN_FLIGHT, ("typed", call_typed), ("untyped", call_untyped)).await;
}

async fn tell() {
    let context = node().await;
    let mut rates = Vec::new();
    let mut others = Vec::new();
    for _ in 0..repetitions() {
        let grain = context.grain(("number", "told"));
        let began = Instant::now();
        for told in 0..TELLS {
            grain.notify(Told { value: 1 }).await.unwrap();
            if told % 1_024 == 0 {
                tokio::task::yield_now().await;
            }
        }
        let _: Number = grain.deadline(Duration::from_secs(60)).request(Number { value: 1 }).await.unwrap();
        rates.push(TELLS as f64 / began.elapsed().as_secs_f64());

        let actor = spawn().await;
        let began = Instant::now();
        for told in 0..TELLS {
            actor.cast(NumberMessage::Tell(Number { value: 1 })).unwrap();
            if told % 1_024 == 0 {
                tokio::task::yield_now().await;
            }
        }
        actor.call(|reply| NumberMessage::Call(Number { value: 1 }, reply), None).await.unwrap().unwrap();
        others.push(TELLS as f64 / began.elapsed().as_secs_f64());
    }
    let ratios = rates.iter().zip(&others).map(|(rate, other)| rate / other).collect();
    report("grain", "tell", "msg/s", rates);
    report("ractor", "tell", "msg/s", others);
    report("grain", "tell relative to ractor", "times", ratios);
}

/// Activates many grains by calling them, in a separate process. Prints the throughput, the memory per grain after the
/// call and when idle, and the throughput of draining them in a shutdown.
async fn activate() {
    let (cluster, context) = start().await;
    let before = resident();
    let began = Instant::now();
    let tasks: Vec<_> = (0..1_000)
        .map(|task| {
            let context = context.clone();
            tokio::spawn(async move {
                for index in (task..grains()).step_by(1_000) {
                    let _: Number = context.request(("number", index.to_string()), Number { value: 1 }).await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let count = grains() as f64;
    let warm = resident();
    let rate = count / began.elapsed().as_secs_f64();
    // Two sweeps later all of them are cold.
    tokio::time::sleep(Duration::from_secs(11)).await;
    let idle = resident();
    let began = Instant::now();
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(60))).await.unwrap();
    let drained = count / began.elapsed().as_secs_f64();
    say(format_args!("{rate} {} {} {drained}", (warm - before) / count, (idle - before) / count));
}

/// The same for actors: the same number of tasks each spawn and call their share.
async fn spawn_actors() {
    let before = resident();
    let began = Instant::now();
    let tasks: Vec<_> = (0..1_000)
        .map(|task| {
            tokio::spawn(async move {
                let mut actors = Vec::new();
                for _ in (task..grains()).step_by(1_000) {
                    let actor = spawn().await;
                    actor.call(|reply| NumberMessage::Call(Number { value: 1 }, reply), None).await.unwrap().unwrap();
                    actors.push(actor);
                }
                actors
            })
        })
        .collect();
    let mut actors = Vec::new();
    for task in tasks {
        actors.extend(task.await.unwrap());
    }
    let rate = grains() as f64 / began.elapsed().as_secs_f64();
    let each = (resident() - before) / grains() as f64;
    say(format_args!("{rate} {each} {each}"));
}

fn in_other_processes(case: &str, argument: &str) {
    let mut rates = Vec::new();
    let mut warm = Vec::new();
    let mut cold = Vec::new();
    let mut drained = Vec::new();
    for _ in 0..repetitions() {
        let other = OtherProcess::start(argument);
        let mut figures = other.said.split(' ').map(|figure| figure.parse::<f64>().unwrap());
        rates.extend(figures.next());
        warm.extend(figures.next());
        cold.extend(figures.next());
        drained.extend(figures.next());
    }
    report(case, format_args!("activate and call {}", grains()), "grains/s", rates);
    report(case, "after a call", "bytes", warm);
    report(case, "idle", "bytes", cold);
    if !drained.is_empty() {
        report(case, "drain", "grains/s", drained);
    }
}

fn main() {
    match argument().as_deref() {
        Some("activate") => return run(activate()),
        Some("spawn") => return run(spawn_actors()),
        _ => {}
    }
    run(async {
        call(&IN_FLIGHT, ("grain", "ractor"), 1).await;
        call(&[1_000], ("10k grains", "10k ractor"), 10_000).await;
        call_typed().await;
    });
    if wanted("tell") {
        run(tell());
    }
    if wanted("activate") {
        in_other_processes("grain", "activate");
        in_other_processes("ractor", "spawn");
    }
}
