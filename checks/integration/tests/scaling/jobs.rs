//! Many jobs of one grain.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::{Kind, Turn};
use gristmill_support::wait::{TIMEOUT, Wait};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::meter::{Member, assert_linear, count_handled, until_handled};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How often the condition of a wait was evaluated.
static CHECKS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Workshop {
    changes: u64,
    is_open: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Task {
    Steps(usize),
    Sleep,
    AwaitOpening,
}

#[gristmill::grain]
impl Workshop {
    fn start(&mut self, turn: &Turn<Self>, task: Task, count: usize) {
        for _ in 0..count {
            turn.send(turn.me().run(task));
        }
    }

    fn store(&mut self, turn: &Turn<Self>, bytes: usize) {
        turn.send(turn.me().keep("x".repeat(bytes)));
    }

    async fn keep(job: &Job<Self>, goods: String) {
        drop(goods);
        count_handled();
        job.sleep("rest", DAY).await;
    }

    fn change(&mut self) {
        self.changes += 1;
    }

    fn open(&mut self) {
        self.is_open = true;
    }

    async fn run(job: &Job<Self>, task: Task) {
        match task {
            Task::Steps(count) => {
                for number in 0..count {
                    job.step("work", |_| async move { Ok(number) }).await;
                }
            }
            Task::Sleep => {
                count_handled();
                job.sleep("rest", DAY).await;
            }
            Task::AwaitOpening => {
                count_handled();
                job.until("open", DAY, Self::opening).await;
            }
        }
        count_handled();
    }
}

impl Workshop {
    fn opening(&self) -> Option<()> {
        CHECKS.fetch_add(1, Ordering::Relaxed);
        self.is_open.then_some(())
    }
}

fn workshop(member: &Member) -> WorkshopClient {
    WorkshopClient::new(&member.context(), "workshop")
}

#[test]
fn concurrent_jobs() {
    assert_linear(Kind::of::<Workshop>, 100, async |member, size| {
        workshop(member).start(Task::Steps(3), size).await.unwrap();
        until_handled(size).await;
    });
}

#[test]
fn steps_of_one_job() {
    assert_linear(Kind::of::<Workshop>, 100, async |member, size| {
        workshop(member).start(Task::Steps(size), 1).await.unwrap();
        until_handled(1).await;
    });
}

#[test]
fn starts_and_changes_alongside_sleeping_jobs() {
    assert_linear(Kind::of::<Workshop>, 50, async |member, size| {
        let workshop = workshop(member);
        for _ in 0..size {
            workshop.start(Task::Sleep, 1).await.unwrap();
            workshop.change().await.unwrap();
        }
        until_handled(size).await;
    });
}

#[test]
fn steps_alongside_waiting_jobs() {
    assert_linear(Kind::of::<Workshop>, 50, async |member, size| {
        CHECKS.store(0, Ordering::Relaxed);
        let workshop = workshop(member);
        workshop.start(Task::AwaitOpening, size).await.unwrap();
        workshop.start(Task::Steps(size), 1).await.unwrap();
        until_handled(size + 1).await;
        workshop.open().await.unwrap();
        until_handled(2 * size + 1).await;
        // Before and after its deadline is recorded, after each of the two changes, and after a wake-up.
        let checks = CHECKS.load(Ordering::Relaxed);
        assert!(checks <= 5 * size, "{size} conditions were evaluated {checks} times");
    });
}

#[test]
fn client_does_not_retain_the_jobs_of_an_ended_activation() {
    const JOB_BYTES: usize = 60_000;
    assert_linear(Kind::of::<Workshop>, 20, async |member, size| {
        let workshop = workshop(member);
        for _ in 0..size {
            workshop.store(JOB_BYTES).await.unwrap();
        }
        until_handled(size).await;
        // Otherwise the hand-over of a job would activate the grain again.
        sleep(Duration::from_secs(5)).await;

        workshop.as_ref().deactivate().await.unwrap();
        // The storage backend has one copy.
        let is_released = |bytes: &usize| *bytes < size * JOB_BYTES * 3 / 2;
        Wait::up_to(TIMEOUT).value(async || member.retained_bytes(), is_released).await;
    });
}
