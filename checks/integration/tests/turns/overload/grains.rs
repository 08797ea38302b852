//! Counters serve calls, and workers do background work. Both are named by numbers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{CallError, GrainContext, GrainError, State, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

pub(super) const NEWS: Topic<bool> = Topic::durable("news");
const PAUSES: Topic<Duration> = Topic::at_most_once("pauses");

thread_local! {
    /// The time for which workers schedule their calls.
    pub(super) static DUE: Cell<Instant> = Cell::new(Instant::now());
    /// The number of pauses that counters have made.
    pub(super) static PAUSED: Cell<u32> = Cell::default();
    /// The ids of the calls whose method has begun. In paused time, all members run on the test's thread.
    static EXECUTIONS: RefCell<BTreeSet<u32>> = RefCell::default();
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Counter {
    count: u32,
}

#[gristmill::grain]
impl Counter {
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    pub(super) fn add(&mut self, id: u32) {
        record_execution(id);
        self.count += 1;
    }

    pub(super) async fn add_slowly(&mut self, id: u32, time: Duration) {
        self.add(id);
        sleep(time).await;
    }

    pub(super) fn fail(&mut self) -> Result<(), CallError> {
        Err(CallError::failed("the provider is down"))
    }

    pub(super) fn announce_pause(&mut self, turn: &Turn<Self>, time: Duration) {
        turn.publish(&PAUSES, &time);
    }

    pub(super) fn schedule_slow_call(&mut self, turn: &Turn<Self>, delay: Duration, time: Duration) {
        turn.after(delay).send(turn.me().add_slowly(0, time));
    }

    pub(super) fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&PAUSES);
    }

    #[call(subscriber)]
    async fn hear_pause(&mut self, time: Duration) {
        sleep(time).await;
        PAUSED.set(PAUSED.get() + 1);
    }

    pub(super) fn add_and_send(&mut self, turn: &Turn<Self>, id: u32) {
        self.add(id);
        turn.send(WorkerClient::new(turn, id.to_string()).finish());
    }

    /// Awaits a chain of changes of `depth` other grains.
    pub(super) async fn add_nested(&mut self, turn: &Turn<Self>, depth: u32) -> Result<(), CallError> {
        self.count += 1;
        if depth > 0 {
            CounterClient::new(turn, format!("{}+", turn.name())).add_nested(depth - 1).await?;
        }
        Ok(())
    }

    pub(super) fn forward(&mut self, turn: &Turn<Self>, target: u32) {
        turn.send(CounterClient::new(turn, target.to_string()).add(0));
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Worker {
    pub(super) is_done: bool,
    count: u32,
}

#[gristmill::grain]
impl Worker {
    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(super) fn add(&mut self, id: u32) {
        record_execution(id);
        self.count += 1;
    }

    pub(super) fn finish(&mut self) {
        self.is_done = true;
    }

    #[call(write_behind)]
    pub(super) fn finish_in_memory(&mut self) {
        self.is_done = true;
    }

    /// A delay as its argument would be late by the time for which this call has waited.
    pub(super) fn schedule_call(&mut self, turn: &Turn<Self>) {
        turn.after(DUE.get() - Instant::now()).send(turn.me().finish());
    }

    pub(super) fn schedule_job(&mut self, turn: &Turn<Self>, delay: Duration, step: Duration) {
        turn.after(delay).send(turn.me().work(step));
    }

    pub(super) fn start_sleeping_job(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().sleep_for_a_day());
    }

    pub(super) fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    fn hear(&mut self, is_done: bool) {
        self.is_done = is_done;
    }

    async fn sleep_for_a_day(job: &Job<Self>) {
        job.sleep("wait", Duration::from_secs(86_400)).await;
    }

    async fn work(job: &Job<Self>, step: Duration) {
        for _ in 0..3 {
            job.step("work", |_| async move {
                sleep(step).await;
                Ok(())
            })
            .await;
        }
        job.update("finish", |worker, _| worker.is_done = true).await;
    }
}

#[gristmill::grain]
pub(super) trait Saver {
    async fn add(&mut self, id: u32) -> Result<(), GrainError>;
    async fn count(&self) -> Result<u32, GrainError>;
    async fn remind(&mut self, millis: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn ring(&mut self, context: &GrainContext) -> Result<(), GrainError>;
}

#[derive(Default)]
pub(super) struct SavedCount(State<u32>);

impl Saver for SavedCount {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self, id: u32) -> Result<(), GrainError> {
        record_execution(id);
        Ok(self.0.save(|count| *count += 1).await?)
    }

    async fn count(&self) -> Result<u32, GrainError> {
        Ok(*self.0)
    }

    #[expect(deprecated, reason = "released programs have reminders")]
    async fn remind(&mut self, millis: u64, context: &GrainContext) -> Result<(), GrainError> {
        context.remind(Self::RING, Duration::from_millis(millis)).await?;
        Ok(())
    }

    async fn ring(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        record_execution(context.identity().identity.parse().unwrap());
        Ok(())
    }
}

pub(super) fn has_run(id: u32) -> bool {
    EXECUTIONS.with_borrow(|ids| ids.contains(&id))
}

pub(super) fn forget_executions() {
    EXECUTIONS.take();
}

fn record_execution(id: u32) {
    EXECUTIONS.with_borrow_mut(|ids| ids.insert(id));
}
