//! `GRAINS` (50000) grains that activate, load their state and save it, with SQLite and with redb.
#![allow(clippy::unwrap_used, missing_docs)] // a benchmark reports by failing

use std::path::PathBuf;
use std::time::Instant;

use gristmill::{
    ClusterActor, ClusterConfig, GrainContext, GrainError, GrainStorage, RedbStorage, Shutdown, SqliteStorage, State,
    StorageError,
};
use gristmill_benches::{Number, repetitions, report, run, setting};
use gristmill_support::folder::Folder;

#[gristmill::grain]
trait Counter {
    async fn add(&mut self, number: Number) -> Result<Number, GrainError>;
}

#[derive(Default)]
struct Stored(State<Number>);

impl Counter for Stored {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self, number: Number) -> Result<Number, GrainError> {
        self.0.save(|sum| sum.value += number.value).await?;
        Ok(*self.0)
    }
}

/// Calls each grain once, and returns the calls per second.
async fn once(storage: &(impl GrainStorage + Clone), callers: u64, grains: u64, expected: u64) -> f64 {
    let config = ClusterConfig::builder("bench").storage(storage.clone()).kind(Stored::kind(Stored::default));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let began = Instant::now();
    let callers: Vec<_> = (0..callers)
        .map(|caller| {
            let context = context.clone();
            tokio::spawn(async move {
                for grain in (caller..grains).step_by(callers as usize) {
                    let sum = CounterClient::new(&context, grain.to_string()).add(Number { value: 1 }).await;
                    assert_eq!(sum, Ok(Number { value: expected }));
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap();
    }
    let rate = grains as f64 / began.elapsed().as_secs_f64();
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    rate
}

/// With few callers the disk limits the throughput, because each save waits for it.
async fn measure<S: GrainStorage + Clone>(name: &str, open: impl Fn(PathBuf) -> Result<S, StorageError>) {
    let folder = Folder::new(name);
    for (callers, grains) in [(1, 1_000), (100, 20_000), (1_000, setting("GRAINS", 50_000))] {
        let mut first = Vec::new();
        let mut again = Vec::new();
        for repetition in 0..repetitions() {
            let storage = open(folder.0.join(format!("{callers}-{repetition}"))).unwrap();
            first.push(once(&storage, callers, grains, 1).await);
            again.push(once(&storage, callers, grains, 2).await);
        }
        report(format!("{name} x{callers}"), "activate, load nothing, save", "grains/s", first);
        report(format!("{name} x{callers}"), "activate, load, save", "grains/s", again);
    }
}

fn main() {
    run(async {
        measure("sqlite", SqliteStorage::open).await;
        measure("redb", RedbStorage::open).await;
    });
}
