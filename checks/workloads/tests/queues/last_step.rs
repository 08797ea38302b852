//! The end of a job takes the place of the record of its last step, unless any code follows that step.

use std::sync::{Arc, Mutex};

use gristmill::durable::Job;
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Event, Internals as _, run_once};
use serde::{Deserialize, Serialize};

#[derive(Clone)]
struct Outbox(Arc<Mutex<Vec<u32>>>, World);

struct NoteOnDrop<'a>(&'a Outbox);

impl Drop for NoteOnDrop<'_> {
    fn drop(&mut self) {
        self.0.1.note("the guard is dropped");
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Sender;

#[gristmill::grain]
impl Sender {
    fn start(&mut self, turn: &Turn<Self>, is_wrapped: bool, depth: u32) {
        turn.send(if is_wrapped { turn.me().wrapper() } else { turn.me().send(depth) });
    }

    async fn send(job: &Job<Self>, outbox: &Outbox, depth: u32) {
        if depth > 0 {
            Box::pin(Self::send(job, outbox, depth - 1)).await;
        }
        job.step("send", async |_| {
            outbox.0.lock().unwrap().push(depth);
            Ok(())
        })
        .await;
    }

    fn start_guarded(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().guarded());
    }

    async fn guarded(job: &Job<Self>, outbox: &Outbox) {
        let _guard = NoteOnDrop(outbox);
        job.step("send", async |_| Ok(())).await;
    }

    async fn wrapper(job: &Job<Self>, outbox: &Outbox) {
        Self::send(job, outbox, 0).await;
        outbox.0.lock().unwrap().push(9);
    }
}

#[test]
fn only_the_last_step_of_the_job_itself_has_no_record() {
    for (is_wrapped, depth, sent, records) in
        [(false, 0, &[0][..], 0), (false, 2, &[0, 1, 2], 2), (true, 0, &[0, 9], 1)]
    {
        run_once(World::builder(), 0, async |world| {
            let outbox = Outbox(Arc::default(), world.clone());
            let context = world.start(1, [Kind::with::<Sender>(outbox.clone())]).await;
            SenderClient::new(&context, "a").start(is_wrapped, depth).await.unwrap();
            world.settle().await;
            assert_eq!(*outbox.0.lock().unwrap(), sent);
            let history = world.history_from(0);
            let commits = history.iter().filter(|entry| matches!(entry.event, Event::Commit { .. }));
            assert_eq!(commits.filter(|entry| entry.to_string().contains("records step")).count(), records);
        });
    }
}

#[test]
fn destructors_run_after_the_commit_of_the_last_step() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, [Kind::with::<Sender>(Outbox(Arc::default(), world.clone()))]).await;
        SenderClient::new(&context, "a").start_guarded().await.unwrap();
        world.settle().await;
        let position = |text| world.history_from(0).iter().position(|entry| entry.to_string().contains(text));
        assert_eq!(position("records step"), None);
        assert!(position("ends a job").unwrap() < position("the guard is dropped").unwrap());
    });
}

#[test]
fn last_step_runs_and_its_job_ends_despite_any_fault() {
    World::builder().seeds(0).simulate(async |world| {
        let outbox = Outbox(Arc::default(), world.clone());
        let context = world.start(2, [Kind::with::<Sender>(outbox.clone())]).await;
        let sender = SenderClient::new(&context, "a");
        world.retry(|| sender.start(false, 0).once("start")).await;
        world.settle().await;
        assert_ne!(outbox.0.lock().unwrap().len(), 0);
    });
}
