//! Generates calls, and summarizes their outcomes.

use std::cell::Cell;
use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{CallError, ClusterContext, RequestError};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::grains::{CounterClient, SaverClient, WorkerClient};
use super::{Fixture, SECOND, prepare};

/// A form of call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Keyed,
    Plain,
    /// A plain change of a grain that also has a write-behind method.
    Worker,
    /// `State::save` in a trait grain, outside a transaction.
    Save,
    /// A keyed change that awaits something other than storage for this time.
    Slow(Duration),
    /// A keyed change that activates its grain.
    First,
    /// The same, with a timeout of one second.
    UrgentFirst,
    /// A read that activates its grain.
    FirstRead,
    /// A change without a key that activates its grain.
    FirstPlain,
    /// The same for a method of a trait grain that writes nothing.
    FirstInMailbox,
    /// Two keyed changes at once, which activate their grain. It succeeds if one of them does.
    FirstPair,
    /// An atomic call that activates its two grains.
    FirstAtomic,
    /// A keyed change that sends a durable call.
    Durable,
    /// A keyed atomic call of two grains.
    Atomic,
    /// The same for two random grains of this many, so that calls wait for each other's grains.
    Transfer(u32),
    /// A keyed change, always of the same grain.
    Hot,
    /// A change that awaits a second one, which awaits a third.
    Nested,
}

/// Calls of one form, which go to the grains in rotation.
pub(super) struct Load {
    context: ClusterContext,
    form: Form,
    grains: u32,
    next_id: Cell<u32>,
}

pub(super) struct Outcome {
    pub(super) id: u32,
    pub(super) sent: Instant,
    pub(super) latency: Duration,
    pub(super) error: Option<RequestError>,
}

pub(super) struct Outcomes(Vec<Outcome>);

impl Load {
    /// Activates the grains.
    pub(super) async fn new(fixture: &Fixture, form: Form, grains: u32) -> Self {
        let context = fixture.context().clone();
        let saver = |number: u32| SaverClient::new(&context, number.to_string());
        match form {
            Form::First | Form::UrgentFirst | Form::FirstPair | Form::FirstAtomic | Form::Hot => {}
            Form::FirstRead | Form::FirstPlain | Form::FirstInMailbox => {}
            Form::Worker => prepare(grains, async |number| fixture.worker(number).is_done().await).await,
            Form::Save => prepare(grains, async |number| saver(number).count().await.map_err(CallError::Failed)).await,
            // A part costs more without a record, as in `FirstAtomic`.
            Form::Atomic | Form::Transfer(_) => {
                prepare(grains, async |number| fixture.counter(number).add(u32::MAX).await).await;
            }
            _ => prepare(grains, async |number| fixture.counter(number).count().await).await,
        }
        Self { context, form, grains, next_id: Cell::new(0) }
    }

    /// Sends the calls from another node.
    pub(super) fn on(self, context: &ClusterContext) -> Self {
        Self { context: context.clone(), ..self }
    }

    pub(super) async fn burst(&self, calls: u32) -> Outcomes {
        Outcomes((0..calls).map(|number| self.call(number)).collect::<JoinSet<_>>().join_all().await)
    }

    /// Each caller has grains of its own, and waits for each answer.
    pub(super) async fn closed_loop(&self, callers: u32, calls_each: u32) -> Outcomes {
        let caller = async |number| {
            let mut outcomes = Vec::new();
            for _ in 0..calls_each {
                outcomes.push(self.call(number).await);
            }
            outcomes
        };
        Outcomes(join_all((0..callers).map(caller)).await.into_iter().flatten().collect())
    }

    /// Offers Poisson arrivals at this rate per second until `end` completes, and then waits for their outcomes.
    pub(super) async fn open_loop(&self, rate: f64, end: impl Future) -> Outcomes {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(self.next_id.get().into());
        let mut end = pin!(end);
        let mut calls = JoinSet::new();
        let mut next = Instant::now();
        while timeout_at(next, &mut end).await.is_err() {
            calls.spawn(self.call(self.next_id.get()));
            next += Duration::from_secs_f64(-(1.0 - random.random::<f64>()).ln() / rate);
        }
        Outcomes(calls.join_all().await)
    }

    fn call(&self, target: u32) -> impl Future<Output = Outcome> + use<> {
        let Self { form, grains, .. } = *self;
        let id = self.next_id.replace(self.next_id.get() + 1);
        let grain = match form {
            Form::First | Form::UrgentFirst | Form::FirstPair => id,
            Form::FirstRead | Form::FirstPlain | Form::FirstInMailbox => id,
            Form::FirstAtomic => 2 * id,
            Form::Hot => 0,
            Form::Atomic => 2 * target % grains,
            _ => target % grains,
        };
        let context = self.context.clone();
        async move {
            let sent = Instant::now();
            let error = form.call(&context, grain, id).await.err();
            Outcome { id, sent, latency: sent.elapsed(), error }
        }
    }
}

impl Form {
    async fn call(self, context: &ClusterContext, grain: u32, id: u32) -> Result<(), RequestError> {
        let counter = CounterClient::new(context, grain.to_string());
        let key = id.to_string();
        let result: Result<(), CallError> = match self {
            Self::Keyed | Self::First | Self::Hot => counter.add(id).once(key).await,
            Self::Plain | Self::FirstPlain => counter.add(id).await,
            Self::FirstRead => counter.count().await.map(drop),
            Self::UrgentFirst => counter.add(id).once(key).deadline(SECOND).await,
            Self::Worker => WorkerClient::new(context, grain.to_string()).add(id).await,
            Self::Save => return SaverClient::new(context, grain.to_string()).add(id).await,
            Self::FirstInMailbox => return SaverClient::new(context, grain.to_string()).count().await.map(drop),
            Self::Slow(time) => counter.add_slowly(id, time).once(key).await,
            Self::Durable => counter.add_and_send(id).once(key).await,
            Self::FirstPair => {
                let (one, other) = tokio::join!(counter.add(id).once("one"), counter.add(id).once("other"));
                one.or(other)
            }
            Self::Atomic | Self::FirstAtomic => {
                let other = CounterClient::new(context, (grain + 1).to_string());
                context.atomically((counter.add(id), other.add(id))).once(key).await.map(drop)
            }
            Self::Transfer(grains) => {
                let mut random = Xoshiro256PlusPlus::seed_from_u64(id.into());
                let from = random.random_range(0..grains);
                let to = (from + random.random_range(1..grains)) % grains;
                let [from, to] = [from, to].map(|grain| CounterClient::new(context, grain.to_string()));
                context.atomically((from.add(id), to.add(id))).once(key).await.map(drop)
            }
            Self::Nested => counter.add_nested(2).await,
        };
        result.map_err(|CallError::Failed(error)| error)
    }
}

impl Outcomes {
    pub(super) fn only(mut self, keep: impl Fn(&Outcome) -> bool) -> Self {
        self.0.retain(keep);
        self
    }

    pub(super) fn successes(&self) -> impl Iterator<Item = &Outcome> {
        self.0.iter().filter(|outcome| outcome.error.is_none())
    }

    /// The successes per second that are answered in this period. Counting them by when they were sent would depend on
    /// the lengths of the queues at both of its ends.
    pub(super) fn goodput(&self, start: Instant, length: Duration) -> f64 {
        let answers = self.successes().filter(|it| (start..start + length).contains(&(it.sent + it.latency)));
        answers.count() as f64 / length.as_secs_f64()
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = &Outcome> {
        self.0.iter().filter(|outcome| outcome.error.is_some())
    }

    pub(super) fn shed(&self) -> impl Iterator<Item = &Outcome> {
        self.0.iter().filter(|outcome| outcome.error == Some(RequestError::Overloaded))
    }

    /// Prints the outcomes, and asserts that at least this percentage has succeeded.
    #[track_caller]
    pub(super) fn assert_success(&self, percent: usize) {
        println!("{self}");
        assert!(!self.0.is_empty());
        assert!(100 * self.successes().count() >= percent * self.0.len(), "less than {percent} % have succeeded");
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slowest = self.successes().map(|outcome| outcome.latency).max().unwrap_or_default();
        write!(f, "{} of {} calls succeed", self.successes().count(), self.0.len())?;
        write!(f, " (median {:?}, slowest {slowest:?})", median_latency(self.successes()))?;
        write!(f, ", {} are shed (median {:?})", self.shed().count(), median_latency(self.shed()))?;
        let mut others = self.0.iter().filter_map(|it| it.error.as_ref()).filter(|it| **it != RequestError::Overloaded);
        if let Some(first) = others.next() {
            write!(f, ", {} fail otherwise ({first})", 1 + others.count())?;
        }
        Ok(())
    }
}

/// Zero without outcomes.
pub(super) fn median_latency<'a>(outcomes: impl Iterator<Item = &'a Outcome>) -> Duration {
    let mut latencies: Vec<_> = outcomes.map(|outcome| outcome.latency).collect();
    latencies.sort_unstable();
    latencies.get(latencies.len() / 2).copied().unwrap_or_default()
}
