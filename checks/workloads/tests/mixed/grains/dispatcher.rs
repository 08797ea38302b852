//! The grain whose jobs have queues, limits and children. Its state is a log of what has happened to them.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::Turn;
use gristmill::durable::{ChildError, Job, JobCall, JobLimit, StepError};
use gristmill::report::internal::wall_clock;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::Refused;
use crate::recorder::{Moment, Recorder};

/// The number of steps at a time in one dispatcher, and in its narrow queue.
pub(crate) const CONCURRENCY: usize = 4;
pub(crate) const NARROW_CONCURRENCY: usize = 2;

/// The paced queue has one step in this period.
pub(crate) const PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Queue {
    Narrow,
    Ordered,
    Paced,
    /// The only one that an operator pauses.
    Operated,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) id: u32,
    /// The name by which it is cancelled.
    pub(crate) batch: u32,
    pub(crate) dispatcher: String,
    pub(crate) queue: Queue,
    pub(crate) duration: Duration,
    /// What follows its step.
    pub(crate) plan: Plan,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Plan {
    Finish,
    /// The step fails once, and asks for this delay.
    Retry(Duration),
    /// Only for a child.
    Refuse,
    /// Only for a child. It sleeps until it is cancelled.
    Hang,
    /// It awaits these children. If one of them hangs, it gives up after a second.
    Await(Vec<Task>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Entry {
    /// It has sent this task, to itself or to another dispatcher.
    Sent(u32),
    FellBack(u32),
    Cancelled(u32),
    Paused(Queue),
    Resumed(Queue),
    /// A parent has the result of this child.
    Answered(u32, Result<u32, ChildError>),
    Done(u32),
}

/// A step has begun.
#[derive(Debug)]
pub(crate) struct StepBegan {
    pub(crate) task: u32,
    /// By the clock of its member, because the simulation's own time advances by several milliseconds at once.
    pub(crate) wall_time: Duration,
    began: Moment,
}

/// That step has returned, or was dropped.
pub(crate) struct StepEnded(Moment);

struct Running<'a>(&'a Recorder, Moment);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Dispatcher {
    pub(crate) entries: Vec<Entry>,
}

#[gristmill::grain]
impl Dispatcher {
    #[call(job_limit)]
    fn limit(&self, queue: Option<String>) -> JobLimit {
        let limit = JobLimit::new();
        match Queue::ALL.into_iter().find(|known| queue.as_deref() == Some(known.name())) {
            None => limit.concurrency(CONCURRENCY),
            Some(queue) if is_paused(&self.entries, queue) => limit.concurrency(0),
            Some(Queue::Narrow) => limit.concurrency(NARROW_CONCURRENCY),
            Some(Queue::Ordered) => limit.max_open(1).priority(1),
            Some(Queue::Paced) => limit.rate(1, PERIOD),
            Some(Queue::Operated) => limit,
        }
    }

    pub fn send(&mut self, turn: &Turn<Self>, tasks: Vec<Task>) {
        for task in tasks {
            self.entries.push(Entry::Sent(task.id));
            let call = job_for(&DispatcherClient::new(turn, &task.dispatcher), &task).named(&task.batch.to_string());
            turn.send(call).or(turn.me().fall_back(task.id));
        }
    }

    pub fn cancel(&mut self, turn: &Turn<Self>, batch: u32) {
        self.entries.push(Entry::Cancelled(batch));
        turn.cancel_named(&batch.to_string());
    }

    pub fn pause(&mut self, turn: &Turn<Self>, queue: Queue, duration: Duration) {
        self.entries.push(Entry::Paused(queue));
        turn.after(duration).send(turn.me().resume(queue));
    }

    pub fn remaining(&self, view: &gristmill::View<Self>) -> u64 {
        view.job_count().total()
    }

    fn resume(&mut self, queue: Queue) {
        self.entries.push(Entry::Resumed(queue));
    }

    fn fall_back(&mut self, task: u32) {
        self.entries.push(Entry::FellBack(task));
    }

    async fn run(job: &Job<Self>, recorder: &Recorder, task: Task) -> Result<u32, Refused> {
        job.step("work", |step| work(recorder, &task, step.failures)).await;
        let mut entries = match &task.plan {
            Plan::Finish | Plan::Retry(_) => Vec::new(),
            Plan::Refuse => return Err(Refused(crate::change::ExecutionId(task.id))),
            Plan::Hang => {
                job.sleep("hang", Duration::from_hours(1)).await;
                Vec::new()
            }
            Plan::Await(children) if task.has_hanging_child() => tokio::select! {
                biased;
                answers = await_children(job, children) => answers,
                () = job.sleep("limit", Duration::from_secs(1)) => Vec::new(),
            },
            Plan::Await(children) => await_children(job, children).await,
        };
        entries.push(Entry::Done(task.id));
        job.update("finish", move |dispatcher, _| dispatcher.entries.extend(entries)).await;
        Ok(task.id)
    }
}

impl Queue {
    pub(crate) const ALL: [Self; 4] = [Self::Narrow, Self::Ordered, Self::Paced, Self::Operated];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Narrow => "narrow",
            Self::Ordered => "ordered",
            Self::Paced => "paced",
            Self::Operated => "operated",
        }
    }
}

impl Task {
    pub(crate) fn children(&self) -> &[Self] {
        if let Plan::Await(children) = &self.plan { children } else { &[] }
    }

    pub(crate) fn has_hanging_child(&self) -> bool {
        self.children().iter().any(|child| matches!(child.plan, Plan::Hang))
    }
}

impl StepEnded {
    pub(crate) fn is_of(&self, step: &StepBegan) -> bool {
        self.0 == step.began
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.record(StepEnded(self.1));
    }
}

pub(crate) fn is_paused(entries: &[Entry], queue: Queue) -> bool {
    let last = entries.iter().rfind(|entry| [Entry::Paused(queue), Entry::Resumed(queue)].contains(entry));
    last == Some(&Entry::Paused(queue))
}

fn job_for(dispatcher: &DispatcherClient, task: &Task) -> JobCall<u32, String> {
    dispatcher.run(task.clone()).queue(task.queue.name())
}

async fn await_children(job: &Job<Dispatcher>, children: &[Task]) -> Vec<Entry> {
    let answer = async |child: &Task| {
        let call = job_for(&DispatcherClient::new(job, &child.dispatcher), child);
        Entry::Answered(child.id, job.child(&child.id.to_string(), call).await)
    };
    join_all(children.iter().map(answer)).await
}

async fn work(recorder: &Recorder, task: &Task, failures: u32) -> Result<(), StepError> {
    let running = Running(recorder, recorder.now());
    let wall_time = Duration::from_millis(wall_clock());
    recorder.record_and_note(StepBegan { task: task.id, wall_time, began: running.1 });
    sleep(task.duration).await;
    match task.plan {
        Plan::Retry(delay) if failures == 0 => Err(StepError::from("as planned").retry_after(delay)),
        _ => Ok(()),
    }
}
