//! A grain that records numbers and sends them to other journals, on a member with a scripted storage.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use gristmill::{ClusterContext, ErrorCode, GrainContext, GrainError, State, Turn};
use gristmill_support::wait::poll;
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

use crate::order::Numbers;
use crate::scripted::Scripted;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(60 * 60);
pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Durable calls of `append`, one for each number.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Batch {
    #[prost(string, tag = "1")]
    to: String,
    #[prost(uint64, repeated, tag = "2")]
    numbers: Vec<u64>,
    /// Nanoseconds since 1970, for scheduled calls.
    #[prost(uint64, optional, tag = "3")]
    due: Option<u64>,
    /// The journal that gets the number if the call is rejected or given up.
    #[prost(string, optional, tag = "4")]
    fallback: Option<String>,
    /// The calls go to a kind that no member hosts.
    #[prost(bool, tag = "5")]
    is_unhosted: bool,
}

impl Batch {
    pub(crate) fn new(to: &str, numbers: Range<u64>) -> Self {
        Self { to: to.into(), numbers: numbers.collect(), ..Self::default() }
    }

    pub(crate) fn at(self, time: SystemTime) -> Self {
        let nanos = time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_nanos();
        Self { due: Some(nanos.try_into().unwrap()), ..self }
    }

    pub(crate) fn or(self, fallback: &str) -> Self {
        Self { fallback: Some(fallback.into()), ..self }
    }

    pub(crate) fn unhosted(self) -> Self {
        Self { is_unhosted: true, ..self }
    }
}

#[gristmill::grain]
pub(crate) trait Journal {
    /// Returns how many numbers the journal has.
    async fn append(&mut self, number: u64) -> Result<u64, GrainError>;
    async fn numbers(&self) -> Result<Numbers, GrainError>;
    async fn post(&mut self, batch: Batch, turn: &Turn) -> Result<(), GrainError>;
    async fn cancel(&mut self, batch: Batch, turn: &Turn) -> Result<(), GrainError>;
    /// Changes the state, and then rejects the call.
    async fn reject(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

/// How a journal misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    ActivationFails,
    ActivationPanics,
    AppendFails,
    AppendHangs,
    AppendRejects,
}

/// Shared by a test and all its journals.
#[derive(Default)]
pub(crate) struct Controls {
    /// The name of the journal that misbehaves, and how.
    pub(crate) failure: Option<(&'static str, Failure)>,
    /// The number of times that `append` has begun.
    pub(crate) attempts: usize,
}

struct Notebook {
    name: String,
    numbers: State<Numbers>,
    controls: Arc<Mutex<Controls>>,
}

impl Notebook {
    fn failure(&self) -> Option<Failure> {
        self.controls.lock().unwrap().failure.filter(|(name, _)| *name == self.name).map(|(_, failure)| failure)
    }
}

impl Journal for Notebook {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.name.clone_from(&context.identity().identity);
        match self.failure() {
            Some(Failure::ActivationFails) => return Err(GrainError::new(ErrorCode::NotFound, "no such journal")),
            // Skips the panic hook, which would print each of many attempts.
            Some(Failure::ActivationPanics) => std::panic::resume_unwind(Box::new("on purpose")),
            _ => self.numbers = State::load(context).await?,
        }
        Ok(())
    }

    async fn append(&mut self, number: u64) -> Result<u64, GrainError> {
        self.controls.lock().unwrap().attempts += 1;
        match self.failure() {
            Some(Failure::AppendFails) => return Err(GrainError::internal("on purpose")),
            Some(Failure::AppendRejects) => return Err(GrainError::new(ErrorCode::NotFound, "no such page")),
            Some(Failure::AppendHangs) => std::future::pending().await,
            _ => self.numbers.save(|numbers| numbers.all.push(number)).await?,
        }
        Ok(self.numbers.all.len() as u64)
    }

    async fn numbers(&self) -> Result<Numbers, GrainError> {
        Ok((*self.numbers).clone())
    }

    async fn post(&mut self, batch: Batch, turn: &Turn) -> Result<(), GrainError> {
        // Order is promised only for a sender with a saved state.
        self.numbers.save(|_| {}).await?;
        let target = JournalClient::new(turn.cluster(), &batch.to);
        for number in batch.numbers {
            let sent = match batch.due {
                _ if batch.is_unhosted => turn.send(crate::order::LogClient::new(turn.cluster(), "log").append(number)),
                Some(at) => turn.at(SystemTime::UNIX_EPOCH + Duration::from_nanos(at)).send(target.append(number)),
                None => turn.send(target.append(number)),
            };
            if let Some(fallback) = &batch.fallback {
                sent.or(JournalClient::new(turn.cluster(), fallback).append(number));
            }
        }
        Ok(())
    }

    async fn cancel(&mut self, batch: Batch, turn: &Turn) -> Result<(), GrainError> {
        let target = JournalClient::new(turn.cluster(), &batch.to);
        batch.numbers.into_iter().for_each(|number| turn.cancel(target.append(number)));
        Ok(())
    }

    async fn reject(&mut self, _: &Turn) -> Result<(), GrainError> {
        self.numbers.save(|numbers| numbers.all.push(u64::MAX)).await?;
        sleep(Duration::from_millis(10)).await;
        Err(GrainError::new(ErrorCode::FailedPrecondition, "on purpose"))
    }
}

/// One member that hosts journals.
pub(crate) struct Fixture {
    pub(crate) cluster: TestCluster,
    pub(crate) storage: Scripted,
    controls: Arc<Mutex<Controls>>,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        let storage = Scripted::new();
        let controls = Arc::<Mutex<Controls>>::default();
        let shared = Arc::clone(&controls);
        let new = move || Notebook { name: String::new(), numbers: State::default(), controls: Arc::clone(&shared) };
        Self { cluster: storage.start(Notebook::kind(new)).await, storage, controls }
    }

    pub(crate) fn context(&self) -> &ClusterContext {
        self.cluster.member(0).context()
    }

    pub(crate) fn controls(&self) -> MutexGuard<'_, Controls> {
        self.controls.lock().unwrap()
    }

    pub(crate) fn journal(&self, name: &str) -> JournalClient {
        JournalClient::new(self.context(), name)
    }

    pub(crate) fn now(&self) -> SystemTime {
        time_of_day(&self.cluster)
    }

    /// The numbers of a journal. Errors are retried, since the grain may be deactivating.
    pub(crate) async fn numbers(&self, name: &str) -> Vec<u64> {
        let journal = self.journal(name);
        poll(MINUTE, async || journal.numbers().await, Result::is_ok).await.unwrap().all
    }

    /// The numbers of a journal once it has `count` of them, or after a minute.
    pub(crate) async fn received(&self, name: &str, count: usize) -> Vec<u64> {
        poll(MINUTE, async || self.numbers(name).await, |numbers| numbers.len() >= count).await
    }

    /// The reasons of all dead letters.
    pub(crate) async fn dead_letters(&self) -> Vec<String> {
        self.context().refused_calls().await.unwrap().iter().map(|call| call.refusal().to_owned()).collect()
    }

    pub(crate) fn stored_calls_wait(&self) -> Duration {
        self.context().metrics().unwrap().stored_calls_wait
    }
}

pub(crate) fn time_of_day(cluster: &TestCluster) -> SystemTime {
    cluster.member(0).grain_context(("clock", "clock")).time_of_day()
}

/// Waits until a value equals the expected one.
pub(crate) async fn becomes<T: PartialEq + Debug>(what: &str, expected: T, read: impl AsyncFnMut() -> T) {
    assert_eq!(poll(MINUTE, read, |value| *value == expected).await, expected, "{what}");
}
