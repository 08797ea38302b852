//! The grains. Healthy traffic and faults use different kinds, except for the methods that query a table.

use std::time::Duration;

use gristmill::durable::{Job, JobLimit, StepError};
use gristmill::pubsub::Topic;
use gristmill::storage::Sql;
use gristmill::{CallError, Collection, Kind, Turn, View};
use serde::{Deserialize, Serialize};

use crate::journal::{CallId, Journal};
use crate::scenario::{Behaviour, HealthyJob, Queues, SECOND};

pub(crate) const TABLES: &str = "CREATE TABLE prices (cents INTEGER) STRICT";
const QUERY: &str = "SELECT cents FROM prices";

const NEWS: Topic<CallId> = Topic::durable("news");

/// The delay of a scheduled call.
pub(crate) const DELAY: Duration = Duration::from_secs(1);

/// The grain that runs the queued jobs, and the queue of the healthy ones.
pub(crate) const QUEUES: &str = "queue";
const HEALTHY_QUEUE: &str = "tenant";

pub(crate) const ROOM_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

const LONG_SLEEP: Duration = Duration::from_secs(3 * 24 * 3_600);

/// The changes that the job of an import makes. Each is several times as heavy as that of a call.
const UPDATES: usize = 3;
const LINES_PER_UPDATE: usize = 10;

pub(crate) fn kinds(journal: &Journal) -> [Kind; 8] {
    [
        Kind::of::<Account>(),
        Kind::with::<Mailer>(journal.clone()),
        Kind::of::<Session>(),
        Kind::of::<Tracker>(),
        Kind::of::<Crowd>(),
        Kind::with::<Worker>(journal.clone()),
        Kind::with::<Profile>(journal.clone()),
        Kind::with::<Room>(journal.clone()).idle_after(ROOM_IDLE_TIMEOUT),
    ]
}

/// Each form of call has its own method, and so its own queue.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    cents: u64,
}

#[gristmill::grain]
impl Account {
    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }

    pub(crate) fn add(&mut self) {
        self.cents += 1;
    }

    pub(crate) fn deposit(&mut self) {
        self.cents += 1;
    }

    pub(crate) fn open(&mut self) {
        self.cents += 1;
    }

    pub(crate) fn transfer(&mut self) {
        self.cents += 1;
    }

    pub(crate) fn notify(&mut self, turn: &Turn<Self>, call: CallId) {
        turn.send(MailerClient::new(turn, turn.name()).receive(call));
    }

    pub(crate) fn remind(&mut self, turn: &Turn<Self>, call: CallId) {
        turn.after(DELAY).send(MailerClient::new(turn, turn.name()).receive(call));
    }

    pub(crate) fn announce(&mut self, turn: &Turn<Self>, call: CallId) {
        turn.publish(&NEWS, &call);
    }

    pub(crate) async fn quote(&self, view: &View<Self>, queries: bool) -> Result<(), CallError> {
        if queries {
            view.query(Sql::new(QUERY)).await?;
        }
        Ok(())
    }

    pub(crate) async fn buy(&mut self, turn: &Turn<Self>, queries: bool) -> Result<(), CallError> {
        if queries {
            turn.query(Sql::new(QUERY)).await?;
        }
        self.cents += 1;
        Ok(())
    }
}

/// Does the healthy background work.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Mailer {
    received: u64,
    queues: Queues,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, queue: Option<String>) -> JobLimit {
        match (queue, self.queues.steps_per_second) {
            (Some(_), Some(steps)) => JobLimit::new().concurrency(10).rate(steps, SECOND),
            _ => JobLimit::new().concurrency(20),
        }
    }

    pub(crate) fn configure(&mut self, queues: Queues) {
        self.queues = queues;
    }

    pub(crate) fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    fn hear(&mut self, journal: &Journal, call: CallId) {
        self.receive(journal, call);
    }

    pub(crate) fn receive(&mut self, journal: &Journal, call: CallId) {
        self.received += 1;
        journal.complete(call);
    }

    pub(crate) fn enqueue(&mut self, turn: &Turn<Self>, call: CallId) {
        turn.send(turn.me().deliver(call, self.queues.healthy_jobs).queue(HEALTHY_QUEUE));
    }

    pub(crate) fn enqueue_batch(&mut self, turn: &Turn<Self>, items: Vec<u32>, behaviour: Behaviour) {
        let shares_queue = matches!(behaviour, Behaviour::Fail(_) | Behaviour::Poll(_));
        for item in items {
            turn.send(turn.me().misbehave(item, behaviour).queue(if shares_queue { HEALTHY_QUEUE } else { "batch" }));
        }
    }

    async fn deliver(job: &Job<Self>, journal: &Journal, call: CallId, shape: HealthyJob) {
        job.step("send", |step| async move {
            if shape == HealthyJob::Retried && step.failures == 0 {
                return Err(StepError::from("too many requests").retry_after(SECOND / 2));
            }
            journal.complete(call);
            Ok(())
        })
        .await;
        if shape == HealthyJob::Sleeping {
            job.sleep("pause", LONG_SLEEP).await;
        }
    }

    async fn misbehave(job: &Job<Self>, journal: &Journal, item: u32, behaviour: Behaviour) {
        let send = async |_| {
            journal.complete_import(&item.to_string());
            match behaviour {
                Behaviour::Fail(delay) => return Err(StepError::from("too many requests").retry_after(delay)),
                Behaviour::Crash { one_in, after } if item.is_multiple_of(one_in) => {
                    tokio::time::sleep(after).await;
                    journal.crash().await;
                }
                _ => {}
            }
            Ok(())
        };
        loop {
            job.step("send", &send).await;
            match behaviour {
                Behaviour::Sleep => job.sleep("pause", LONG_SLEEP).await,
                Behaviour::Poll(pause) => job.sleep("pause", pause).await,
                Behaviour::Fail(_) | Behaviour::Crash { .. } => return,
            }
        }
    }
}

#[derive(Default, Clone)]
pub(crate) struct Session {
    visits: u64,
}

#[gristmill::grain(memory)]
impl Session {
    pub(crate) async fn touch(&mut self, turn: &Turn<Self>, queries: bool) -> Result<(), CallError> {
        if queries {
            turn.query(Sql::new(QUERY)).await?;
        }
        self.visits += 1;
        Ok(())
    }

    pub(crate) fn visit(&mut self, turn: &Turn<Self>, commits: bool) {
        self.visits += 1;
        if commits {
            turn.send(AccountClient::new(turn, turn.name()).add());
        }
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Tracker {
    position: u64,
}

#[gristmill::grain]
impl Tracker {
    #[call(write_behind)]
    pub(crate) fn track(&mut self) {
        self.position += 1;
    }
}

/// Receives the floods.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Crowd {
    count: u64,
}

#[gristmill::grain]
impl Crowd {
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn push(&mut self) {
        self.count += 1;
    }

    pub(crate) fn forward(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().push());
    }

    pub(crate) async fn report(&self, view: &View<Self>, queries: u32) -> Result<(), CallError> {
        for _ in 0..queries {
            view.query(Sql::new(QUERY)).await?;
        }
        Ok(())
    }

    /// Other calls fill the queue between its start and its query.
    pub(crate) async fn audit(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        tokio::time::sleep(Duration::from_millis(50)).await;
        turn.query(Sql::new(QUERY)).await?;
        self.count += 1;
        Ok(())
    }
}

/// Does the work of an import.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Worker {
    changes: u64,
}

#[gristmill::grain]
impl Worker {
    const LINES: Collection<u64, bool> = Collection::new("lines");

    pub(crate) fn import(&mut self, turn: &Turn<Self>, items: Vec<u32>, has_jobs: bool) {
        for item in items {
            turn.send(WorkerClient::new(turn, item.to_string()).start(has_jobs));
        }
    }

    fn start(&mut self, turn: &Turn<Self>, journal: &Journal, has_job: bool) {
        self.changes += 1;
        if has_job {
            turn.send(turn.me().work());
        } else {
            journal.complete_import(turn.name());
        }
    }

    fn store(&mut self, turn: &Turn<Self>) {
        for _ in 0..LINES_PER_UPDATE {
            self.changes += 1;
            Self::LINES.insert(turn, &self.changes, &true);
        }
    }

    async fn work(job: &Job<Self>, journal: &Journal) {
        for _ in 0..UPDATES {
            job.update("store", |worker, turn| worker.store(turn)).await;
        }
        journal.complete_import(job.name());
    }
}

/// Is erased.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Profile {
    visits: u64,
}

#[gristmill::grain]
impl Profile {
    #[call(on_activate)]
    fn start(&mut self, journal: &Journal) {
        journal.records().profile_hooks += 1;
    }

    pub(crate) fn visit(&mut self) {
        self.visits += 1;
    }
}

/// May be unable to start.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Room {
    players: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    #[call(on_activate)]
    fn start(&mut self, journal: &Journal) -> Result<(), CallError> {
        Ok(journal.start_room()?)
    }

    pub(crate) fn join(&mut self) {
        self.players += 1;
    }

    /// Its wakes go on for as long as the room cannot start.
    pub(crate) fn plan(&mut self, turn: &Turn<Self>, after: Duration) {
        turn.after(after).send(turn.me().expire());
    }

    fn expire(&mut self) {}

    pub(crate) fn players(&self) -> u32 {
        self.players
    }
}
