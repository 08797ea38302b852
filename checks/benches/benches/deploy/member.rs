//! A member, and the grains that it hosts.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gristmill::{
    Call, ClusterActor, DeactivationReason, Grain, GrainContext, GrainError, Kind, PostgresStorage, RedbStorage, Reply,
    Shutdown, State,
};
use gristmill_benches::{say, setting};

use crate::files::{CRON, DATABASE, LIMITS, LIVE, STRUCTS, append};
use crate::node::{config, end_of_input, now};
use crate::{alarm, cron, limits, live, structs, version};

/// One in this many grains persists each increment in the shared storage backend. The others save their sum when they
/// deactivate.
const STORED_ONE_IN: usize = 10;

/// The answer of a grain to a call.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Counted {
    #[prost(uint64, tag = "1")]
    pub(crate) calls: u64,
    /// Increases with each activation of the grain.
    #[prost(uint64, tag = "2")]
    pub(crate) activation: u64,
    /// The times at which the previous activation started and finished draining.
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) drained: Vec<u64>,
}

impl prost::Name for Counted {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "Counted";
}

/// Counts its calls. Its file has a line for each activation and each deactivation, in chronological order; a
/// deactivation line includes the sum.
struct Counter {
    directory: PathBuf,
    answer: Counted,
    /// Only set for a grain that persists each increment.
    stored: Option<State<u64>>,
}

const BEGINS: &str = "begins";

impl Counter {
    fn file(&self, context: &GrainContext) -> PathBuf {
        self.directory.join(&context.identity().identity)
    }
}

/// The longest time that a grain takes to save its state.
pub(crate) fn longest_drain() -> Duration {
    Duration::from_millis(setting("DRAIN_MS", 2_000))
}

/// Counts the activations that started before the previous activation of the same grain had stopped.
pub(crate) fn overlaps(directory: &Path) -> usize {
    let overlaps = std::fs::read_dir(directory).unwrap().map(|file| {
        let history = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let lines: Vec<_> = history.lines().collect();
        lines.windows(2).filter(|pair| *pair == [BEGINS; 2]).count()
    });
    overlaps.sum()
}

impl Grain for Counter {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let number: usize = context.identity().identity.parse().unwrap();
        if number.is_multiple_of(STORED_ONE_IN) {
            self.stored = Some(State::load(context).await?);
        }
        let file = self.file(context);
        append(&file, BEGINS);
        // The last lines are enough, however long the file has become.
        let mut file = File::open(file).unwrap();
        let mut history = String::new();
        let length = file.metadata().unwrap().len();
        file.seek(SeekFrom::Start(length.saturating_sub(1_024))).unwrap();
        file.read_to_string(&mut history).unwrap();
        let end = history.lines().rfind(|line| *line != BEGINS);
        let saved = end.into_iter().flat_map(|line| line.split(' ')).map(|number| number.parse().unwrap());
        let saved: Vec<u64> = saved.collect();
        let calls = self.stored.as_deref().or(saved.first()).copied().unwrap_or_default();
        self.answer = Counted { calls, activation: length, drained: saved.into_iter().skip(1).collect() };
        Ok(())
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        let began = now();
        // The clock serves as a random number. Of 2 s, half of the grains take up to 8 ms, one in eight over 700 ms.
        let random = (began % 1_000) as f64 / 1e3;
        tokio::time::sleep(longest_drain().mul_f64(random.powi(8))).await;
        append(&self.file(context), format_args!("{} {began} {}", self.answer.calls, now()));
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        match &mut self.stored {
            Some(stored) => {
                stored.save(|calls| *calls += 1).await?;
                self.answer.calls = **stored;
            }
            None => self.answer.calls += 1,
        }
        Reply::message(&self.answer)
    }
}

/// Versions before 0.1.2 have no witness. In later ones, the builder's own method takes precedence.
#[allow(dead_code)]
trait WithoutWitness: Sized {
    fn witness(self) -> Self {
        self
    }
}

impl WithoutWitness for gristmill::ClusterConfigBuilder {}

/// A member that starts before its predecessor stops listens on a new port.
fn uses_witness(listen: &str) -> bool {
    let starts_first = listen.ends_with(":0");
    match std::env::var("WITNESS").as_deref().unwrap_or("stop-first") {
        "start-first" => starts_first,
        "stop-first" => !starts_first,
        other => panic!("WITNESS is {other}, but must be start-first or stop-first"),
    }
}

/// Runs a member until its standard input closes. `directory` contains the grains' folder, and the database or its URL.
pub(crate) async fn run(directory: &Path, listen: &str, pays: bool, seeds: &[&str]) {
    let grains = directory.join("grains");
    let kind =
        Kind::new("counter", move || Counter { directory: grains.clone(), answer: Counted::default(), stored: None });
    let config = config(seeds).kind(kind).kind(alarm::kind(directory)).listen(listen);
    let config = config.warm_up(Duration::from_millis(setting("WARM_UP_MS", 0)));
    let url = std::fs::read_to_string(directory.join(DATABASE)).ok();
    let mut config = match &url {
        Some(url) => {
            let config = config.storage(PostgresStorage::connect(url).await.unwrap());
            version::kinds().into_iter().fold(config, |config, kind| config.kind(kind))
        }
        None => config.storage(RedbStorage::open(directory.join("state.redb")).unwrap()),
    };
    if directory.join(STRUCTS).exists() {
        config = structs::kinds(directory).into_iter().fold(config, |config, kind| config.kind(kind));
    }
    if directory.join(LIVE).exists() {
        config = live::kinds(directory).into_iter().fold(config, |config, kind| config.kind(kind));
    }
    if directory.join(CRON).exists() {
        config = config.kind(cron::kind());
    }
    if directory.join(LIMITS).exists() {
        config = limits::kinds(directory).into_iter().fold(config, |config, kind| config.kind(kind));
    }
    // The restarts also turn the witness on and off, if the builds differ in having it.
    if uses_witness(listen) {
        config = config.witness();
    }
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    say(context.address());
    let operator = directory.join(CRON).exists().then(|| tokio::spawn(cron::run_early(context.clone())));
    if pays && url.is_some() {
        version::pay(directory, &context).await;
    } else {
        end_of_input().await;
    }
    if let Some(operator) = operator {
        operator.abort();
    }
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await.unwrap();
    if directory.join(LIVE).exists() {
        live::record_dropped_states(directory, &context);
    }
}
