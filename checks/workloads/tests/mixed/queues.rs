//! Queues, limits, pauses and children of jobs.

mod log;
mod rules;

use std::ops::Range;
use std::time::Duration;

use gristmill::report::internal::{DiscardQueueCommand, Inspector, Pause, PauseCommand, QueueSelection};
use gristmill::{ClusterIdentity, GrainRef};
use gristmill_testkit::stored::{PendingWork, WorkKind};
use tokio::time::sleep;

use crate::caller::Caller;
use crate::feature::{Feature, operation};
use crate::grains::dispatcher::{DispatcherClient, Plan, Queue, Task};
use crate::history::History;
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(fill_queues).rarity(3),
        operation!(cancel_queued_jobs).rarity(4),
        operation!(move_queues).rarity(4),
        operation!(delete_queues).rarity(4),
        operation!(pause_queue).rarity(4),
        operation!(pause_queue_as_operator).rarity(6),
        operation!(discard_queue_as_operator).rarity(6),
        operation!(await_children).rarity(3),
    ],
    final_operations: &[operation!(resume_all_queues)],
    rules: rules::RULES,
    expected_counts: rules::EXPECTED_COUNTS,
};

const PERMANENT: [&str; 2] = ["first", "second"];
const DELETABLE: &str = "deletable";

/// The queues that only the program pauses.
const QUEUES: [Queue; 3] = [Queue::Narrow, Queue::Ordered, Queue::Paced];

/// An operation is about to send this task.
struct Planned(Task);

/// An operation is about to delete the deletable dispatcher.
#[derive(Debug)]
struct Deleting;

/// An operator's command for the operated queue of a dispatcher is about to be sent.
#[derive(Debug, Clone)]
struct Command {
    dispatcher: &'static str,
    is_paused: bool,
    started: Moment,
}

/// That command has succeeded.
#[derive(Debug)]
struct Commanded(Command);

/// An operator is about to discard the operated queue of a dispatcher.
#[derive(Debug, Clone)]
struct Discarding {
    dispatcher: &'static str,
    started: Moment,
}

/// That has succeeded.
#[derive(Debug)]
struct Discarded(Discarding);

/// Whether it may be the jobs of a queue that an operation has paused, and has failed to resume.
pub(crate) fn may_be_paused(history: &History, work: &PendingWork) -> bool {
    let commands = history.observed::<Command>().filter(|it| identity(it.dispatcher) == work.grain);
    let pauses = commands.filter(|command| command.is_paused).count();
    let replies = history.observed::<Commanded>().filter(|it| identity(it.0.dispatcher) == work.grain);
    let resumptions = replies.filter(|reply| !reply.0.is_paused && reply.at < history.settled_at()).count();
    work.kind == WorkKind::Job && resumptions < pauses
}

/// In a turn of their own grain, or as durable calls.
async fn fill_queues(mut caller: Caller) {
    let target = caller.random.pick(&PERMANENT);
    let sender = caller.random.pick(&PERMANENT);
    let tasks = tasks(&mut caller, target, &QUEUES, 0..150);
    send(&caller, sender, tasks).await;
}

async fn cancel_queued_jobs(mut caller: Caller) {
    let target = caller.random.pick(&PERMANENT);
    let tasks = tasks(&mut caller, target, &QUEUES, 0..150);
    send(&caller, target, tasks).await;
    cancel(caller, target).await;
}

async fn move_queues(mut caller: Caller) {
    let target = caller.random.pick(&PERMANENT);
    let tasks = tasks(&mut caller, target, &QUEUES, 100..400);
    send(&caller, target, tasks).await;
    for _ in 0..2 {
        sleep(caller.random.milliseconds(0..400)).await;
        drop(grain(&caller, target).deactivate().await);
    }
}

async fn delete_queues(mut caller: Caller) {
    let tasks = tasks(&mut caller, DELETABLE, &QUEUES, 0..150);
    send(&caller, PERMANENT[0], tasks).await;
    delete(caller).await;
}

/// The longest pause lets the grain deactivate.
async fn pause_queue(mut caller: Caller) {
    let target = caller.random.pick(&PERMANENT);
    let queue = caller.random.pick(&QUEUES);
    let tasks = tasks(&mut caller, target, &[queue], 0..100);
    send(&caller, target, tasks).await;
    sleep(caller.random.milliseconds(0..100)).await;
    let duration = caller.random.milliseconds(100..4_000);
    drop(DispatcherClient::new(&caller.context, target).pause(queue, duration).await);
}

async fn pause_queue_as_operator(mut caller: Caller) {
    let target = caller.random.pick(&PERMANENT);
    let tasks = tasks(&mut caller, target, &[Queue::Operated], 50..300);
    send(&caller, target, tasks.clone().split_off(tasks.len() / 2)).await;
    command(&caller, target, true).await;
    send(&caller, target, tasks.iter().take(tasks.len() / 2).cloned().collect()).await;
    sleep(caller.random.milliseconds(0..2_000)).await;
    command(&caller, target, false).await;
}

async fn discard_queue_as_operator(mut caller: Caller) {
    let dispatcher = caller.random.pick(&PERMANENT);
    let tasks = tasks(&mut caller, dispatcher, &[Queue::Operated], 50..300);
    send(&caller, dispatcher, tasks).await;
    sleep(caller.random.milliseconds(0..100)).await;

    let discarding = Discarding { dispatcher, started: caller.recorder.now() };
    caller.recorder.record_and_note(discarding.clone());
    let jobs = QueueSelection { queue: Some(Queue::Operated.name().into()) };
    let command = DiscardQueueCommand { grain: identity(dispatcher), jobs };
    if Inspector(caller.context.clone()).discard_queue(command).await.is_ok() {
        caller.recorder.record_and_note(Discarded(discarding));
    }
}

/// The parent and each child can be in any dispatcher. None is ordered, because a parent would block that queue.
async fn await_children(mut caller: Caller) {
    let any = [PERMANENT[0], PERMANENT[1], DELETABLE];
    let mut children = Vec::new();
    for _ in 0..caller.random.range(1..4) {
        let dispatcher = caller.random.pick(&any);
        let mut child = task(&mut caller, dispatcher, &[Queue::Narrow, Queue::Paced], 0..250);
        match caller.random.range(0..6) {
            0 => child.plan = Plan::Refuse,
            1 => child.plan = Plan::Hang,
            _ => {}
        }
        children.push(child);
    }
    let target = caller.random.pick(&any);
    let parent = Task { plan: Plan::Await(children), ..task(&mut caller, target, &[Queue::Narrow], 0..20) };
    send(&caller, if target == DELETABLE { PERMANENT[0] } else { target }, vec![parent]).await;
    match caller.random.range(0..4) {
        0 if target != DELETABLE => cancel(caller, target).await,
        1 => delete(caller).await,
        _ => {}
    }
}

/// An operation may have ended with its member, before it has resumed its queue.
async fn resume_all_queues(caller: Caller) {
    const DRAINS_WITHIN: Duration = Duration::from_secs(20);

    for dispatcher in PERMANENT {
        if caller.recorder.recorded::<Command>(|command| command.dispatcher == dispatcher) == 0 {
            continue;
        }
        command(&caller, dispatcher, false).await;
        let end = caller.recorder.now().time + DRAINS_WITHIN;
        let client = DispatcherClient::new(&caller.context, dispatcher);
        while client.remaining().await != Ok(0) && caller.recorder.now().time < end {
            sleep(Duration::from_millis(200)).await;
        }
    }
}

fn tasks(caller: &mut Caller, dispatcher: &str, queues: &[Queue], milliseconds: Range<usize>) -> Vec<Task> {
    let queues = if caller.random.one_in(2) { &[caller.random.pick(queues)] } else { queues };
    (0..caller.random.range(2..6)).map(|_| task(caller, dispatcher, queues, milliseconds.clone())).collect()
}

fn task(caller: &mut Caller, dispatcher: &str, queues: &[Queue], milliseconds: Range<usize>) -> Task {
    Task {
        id: caller.next_id(),
        batch: caller.operation,
        dispatcher: dispatcher.into(),
        queue: caller.random.pick(queues),
        duration: caller.random.milliseconds(milliseconds),
        plan: if caller.random.one_in(8) { Plan::Retry(caller.random.milliseconds(100..500)) } else { Plan::Finish },
    }
}

async fn send(caller: &Caller, sender: &str, tasks: Vec<Task>) {
    for task in tasks.iter().flat_map(|task| task.children().iter().chain([task])) {
        caller.recorder.record(Planned(task.clone()));
    }
    caller.recorder.world.note(format!("{sender} sends {tasks:?}"));
    drop(DispatcherClient::new(&caller.context, sender).send(tasks).await);
}

async fn cancel(mut caller: Caller, dispatcher: &str) {
    sleep(caller.random.milliseconds(0..300)).await;
    if caller.random.one_in(3) {
        drop(grain(&caller, dispatcher).deactivate().await);
    }
    drop(DispatcherClient::new(&caller.context, dispatcher).cancel(caller.operation).await);
}

async fn delete(mut caller: Caller) {
    sleep(caller.random.milliseconds(0..300)).await;
    caller.recorder.record_and_note(Deleting);
    drop(grain(&caller, DELETABLE).delete().await);
}

async fn command(caller: &Caller, dispatcher: &'static str, is_paused: bool) {
    let command = Command { dispatcher, is_paused, started: caller.recorder.now() };
    caller.recorder.record_and_note(command.clone());
    let pause = Pause { queue: Some(Queue::Operated.name().into()), is_paused };
    if Inspector(caller.context.clone()).pause(PauseCommand { grain: identity(dispatcher), pause }).await.is_ok() {
        caller.recorder.record_and_note(Commanded(command));
    }
}

fn grain(caller: &Caller, dispatcher: &str) -> GrainRef {
    caller.context.grain(identity(dispatcher))
}

fn identity(dispatcher: &str) -> ClusterIdentity {
    ClusterIdentity::new("dispatcher", dispatcher)
}
