//! Write-behind together with durable calls, keys, jobs, topics and indexes, under random faults.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{SECOND, run_seeds};

const ENTRIES: Topic<u32> = Topic::durable("entries");

/// None of these ends a process, or keeps a moving grain from the database.
const LOSSLESS: [Action; 4] =
    [Action::UnreliableCommits, Action::Outage, Action::SlowDatabase, Action::ResetConnections];

const LOSSY: [Action; 6] =
    [Action::Crash, Action::Stall, Action::Partition, Action::Restart, Action::UnreliableCommits, Action::Outage];

#[derive(Default, Clone, Serialize, Deserialize)]
struct Journal {
    entries: Vec<u32>,
    /// The entries that have a durable effect, and those whose effect has arrived.
    sent: Vec<u32>,
    received: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Effect {
    Nothing,
    Key,
    Call,
    ScheduledCall,
    Job,
    Publication,
}

#[gristmill::grain]
impl Journal {
    const LENGTH: Index<JournalClient, Self, u64> = Index::new("length", |it| Some(it.entries.len() as u64));

    fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&ENTRIES);
    }

    /// Returns all entries.
    #[call(write_behind)]
    fn append(&mut self, turn: &Turn<Self>, entry: u32, effect: Effect) -> Vec<u32> {
        self.entries.push(entry);
        match effect {
            Effect::Nothing | Effect::Key => return self.entries.clone(),
            Effect::Call => _ = turn.send(turn.me().receive(entry)),
            Effect::ScheduledCall => _ = turn.after(SECOND).send(turn.me().receive(entry)),
            Effect::Job => _ = turn.send(turn.me().relay(entry, self.entries.len())),
            Effect::Publication => turn.publish(&ENTRIES, &entry),
        }
        self.sent.push(entry);
        self.entries.clone()
    }

    #[call(write_behind)]
    fn receive(&mut self, entry: u32) {
        self.received.push(entry);
    }

    #[call(subscriber, write_behind)]
    fn published(&mut self, entry: u32) {
        self.receive(entry);
    }

    /// As an ordinary change, it returns a stored state.
    fn commit(&mut self) -> Self {
        self.clone()
    }

    async fn relay(job: &Job<Self>, entry: u32, length: usize) {
        job.until("grown", 3 * SECOND, |journal| (journal.entries.len() > length).then_some(())).await;
        job.update("receive", move |journal, _| journal.receive(entry)).await;
    }
}

enum Answer {
    /// The entries up to this one are stored.
    Committed(Vec<u32>),
    WrittenBehind(u32),
    Undone(u32),
    Unknown,
}

async fn append(world: &World, journal: &JournalClient, entry: u32) -> Answer {
    sleep(Duration::from_millis(world.random(0..40) * 250 + world.random(0..20))).await;
    let effects = [Effect::Key, Effect::Call, Effect::ScheduledCall, Effect::Job, Effect::Publication];
    let effect = effects.get(world.random(0..15_usize)).copied().unwrap_or(Effect::Nothing);
    let call = journal.append(entry, effect);
    let call = if effect == Effect::Key { call.once(entry.to_string()) } else { call };
    match call.await {
        Ok(_) if effect == Effect::Nothing => Answer::WrittenBehind(entry),
        Ok(entries) => Answer::Committed(entries),
        Err(error) if error.may_have_committed() => Answer::Unknown,
        Err(_) => Answer::Undone(entry),
    }
}

async fn inject_faults(world: &World, actions: &[Action]) {
    for _ in 0..3 {
        sleep(Duration::from_millis(world.random(0..4_000))).await;
        let action = actions[world.random(0..actions.len())];
        world.inject(Fault::new(action, world.random(0..2), Duration::from_millis(world.random(100..3_500))));
    }
}

/// Checks what holds under any fault, and returns the acknowledged entries that were lost.
async fn lost_entries(world: &World, actions: &[Action]) -> Vec<u32> {
    let context = world.start(2, [Kind::of::<Journal>().write_behind_delay(SECOND / 2)]).await;
    let journal = JournalClient::new(&context, "main");
    journal.subscribe().await.unwrap();
    let appends = join_all((0..80).map(|entry| append(world, &journal, entry)));
    let (answers, ()) = tokio::join!(appends, inject_faults(world, actions));
    world.settle().await;

    let Journal { entries, mut sent, mut received } = world.retry(|| journal.commit()).await;
    sent.sort_unstable();
    received.sort_unstable();
    assert_eq!(received, sent, "each durable effect happens exactly once");
    assert_eq!(BTreeSet::from_iter(&entries).len(), entries.len(), "no entry is duplicated");
    assert_eq!(world.retry(|| async { context.find(Journal::LENGTH).count().await }).await, 1);
    assert_eq!(
        world.retry(|| async { context.find(Journal::LENGTH).equal(entries.len() as u64).count().await }).await,
        1
    );

    let mut lost = Vec::new();
    for answer in answers {
        match answer {
            Answer::Committed(prefix) => assert!(entries.starts_with(&prefix), "{entries:?} lacks {prefix:?}"),
            Answer::Undone(entry) => assert!(!entries.contains(&entry), "{entry} has failed, but is stored"),
            Answer::WrittenBehind(entry) if !entries.contains(&entry) => lost.push(entry),
            Answer::WrittenBehind(_) | Answer::Unknown => {}
        }
    }
    lost
}

#[test]
fn faults_of_the_database_lose_nothing() {
    run_seeds(3, async |world| assert_eq!(lost_entries(world, &LOSSLESS).await, [0_u32; 0]));
}

#[test]
#[ignore = "drill"]
fn moves_during_faults_of_the_database_lose_nothing() {
    run_seeds(3, async |world| {
        let restart = async {
            sleep(Duration::from_millis(world.random(5_000..10_000))).await;
            let member = world.random(0..2);
            let action = [Action::UnreliableCommits, Action::LoseDatabase][world.random(0..2_usize)];
            world.inject(Fault::new(action, member, 12 * SECOND));
            sleep(SECOND).await;
            world.inject(Fault::new(Action::Restart, member, SECOND));
        };
        let (lost, ()) = tokio::join!(lost_entries(world, &[Action::UnreliableCommits, Action::SlowDatabase]), restart);
        assert_eq!(lost, [0_u32; 0]);
    });
}

#[test]
fn crashes_never_weaken_exactly_once() {
    run_seeds(3, async |world| drop(lost_entries(world, &LOSSY).await));
}
