//! The limits, the order, the pauses and the counts of queued jobs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use gristmill::durable::{Job, JobLimit, StepContext, StepError};
use gristmill::{Kind, Turn, View};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::grains::SECOND;
use crate::becomes;

/// The time that each step takes.
const STEP: Duration = SECOND;

#[derive(Clone)]
pub struct Provider {
    limit: fn(Option<&str>) -> JobLimit,
    /// The queue, the number and the beginning of each step.
    steps: Arc<Mutex<Vec<(String, u32, Instant)>>>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Sender {
    paused: BTreeSet<Option<String>>,
    held_until: Option<SystemTime>,
}

#[gristmill::grain]
impl Sender {
    #[call(job_limit)]
    fn limit(&self, provider: &Provider, queue: Option<String>) -> JobLimit {
        let limit = (provider.limit)(queue.as_deref()).not_before(self.held_until);
        if self.paused.contains(&queue) { limit.concurrency(0) } else { limit }
    }

    /// Returns the number of jobs before this turn. The jobs have the name of their queue.
    fn enqueue(&mut self, turn: &Turn<Self>, queue: String, jobs: u32) -> u64 {
        for number in 0..jobs {
            turn.send(turn.me().deliver(queue.clone(), number).queue(&queue).named(&queue));
        }
        turn.job_count().total()
    }

    fn cancel(&mut self, turn: &Turn<Self>, name: String) {
        turn.cancel_named(&name);
    }

    fn pause(&mut self, queue: Option<String>) {
        self.paused.insert(queue);
    }

    fn resume(&mut self) {
        self.paused.clear();
    }

    fn hold(&mut self, turn: &Turn<Self>, delay: Duration) {
        self.held_until = Some(turn.now() + delay);
    }

    fn total(&self, view: &View<Self>) -> u64 {
        view.job_count().total()
    }

    /// The numbers of queued and open jobs.
    fn count(&self, view: &View<Self>, queue: String) -> (u64, u64) {
        let count = view.job_count_in(queue);
        (count.queued, count.open)
    }

    pub async fn deliver(job: &Job<Self>, provider: &Provider, queue: String, number: u32) -> u32 {
        let send = async |step: StepContext| {
            provider.steps.lock().unwrap().push((queue.clone(), number, Instant::now()));
            if queue == "throttled" && number == 0 && step.failures == 0 {
                return Err(StepError::from("too many requests").retry_after(20 * SECOND));
            }
            sleep(STEP).await;
            Ok(number)
        };
        job.step("send", send).await
    }
}

struct Test {
    cluster: TestCluster,
    provider: Provider,
    sender: SenderClient,
}

impl Test {
    async fn start(limit: fn(Option<&str>) -> JobLimit) -> Self {
        let provider = Provider { limit, steps: Arc::default() };
        let mut cluster = TestCluster::builder().kind(Kind::with::<Sender>(provider.clone())).start().await;
        let client = cluster.add_client().await;
        let sender = SenderClient::new(cluster.member(client).context(), "smtp");
        Self { cluster, provider, sender }
    }

    async fn enqueue(&self, queue: &str, jobs: u32) -> u64 {
        self.sender.enqueue(queue.into(), jobs).await.unwrap()
    }

    /// Waits until only so many jobs are left, and returns the steps so far.
    async fn steps(&self, left: u64) -> Vec<(String, u32, Instant)> {
        becomes(async || self.sender.total().await, Ok(left)).await;
        self.provider.steps.lock().unwrap().clone()
    }
}

/// The most steps that have begun within any period of this length.
fn peak(steps: &[(String, u32, Instant)], period: Duration) -> usize {
    let within = |start: Instant| steps.iter().filter(|step| (start..start + period).contains(&step.2)).count();
    steps.iter().map(|step| within(step.2)).max().unwrap()
}

fn order(steps: &[(String, u32, Instant)]) -> Vec<(&str, u32)> {
    steps.iter().map(|(queue, number, _)| (queue.as_str(), *number)).collect()
}

#[tokio::test(start_paused = true)]
async fn step_meets_the_limits_of_its_queue_and_its_grain() {
    let test = Test::start(|queue| JobLimit::new().concurrency(if queue.is_some() { 2 } else { 3 })).await;
    test.enqueue("a", 6).await;
    assert_eq!(peak(&test.steps(0).await, STEP), 2);
    test.enqueue("a", 6).await;
    test.enqueue("b", 6).await;
    assert_eq!(peak(&test.steps(0).await, STEP), 3);
}

#[tokio::test(start_paused = true)]
async fn slower_of_two_rates_spaces_the_steps_evenly() {
    let test = Test::start(|_| JobLimit::new().rate(2, 6 * SECOND).rate(100, SECOND)).await;
    test.enqueue("a", 5).await;
    let steps = test.steps(0).await;
    assert_eq!(peak(&steps, 6 * SECOND), 2);
    assert_eq!(peak(&steps, 2 * SECOND), 1);
    assert!(steps[4].2 - steps[0].2 < 14 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn limit_holds_when_the_grain_moves() {
    let mut test = Test::start(|_| JobLimit::new().rate(1, 10 * SECOND)).await;
    test.enqueue("a", 3).await;
    test.steps(2).await;
    test.cluster.add_member().await;
    test.cluster.shutdown(0).await.unwrap();
    let steps = test.steps(0).await;
    assert_eq!(steps.len(), 3);
    assert_eq!(peak(&steps, 9 * SECOND), 1);
}

#[tokio::test(start_paused = true)]
async fn failing_job_blocks_a_queue_with_strict_order() {
    let test = Test::start(|_| JobLimit::new().max_open(1)).await;
    test.enqueue("throttled", 3).await;
    let steps = test.steps(0).await;
    assert_eq!(order(&steps), [0, 0, 1, 2].map(|number| ("throttled", number)));
}

#[tokio::test(start_paused = true)]
async fn job_holds_no_permit_during_its_retry_after() {
    let test = Test::start(|_| JobLimit::new().concurrency(1)).await;
    test.enqueue("throttled", 3).await;
    let steps = test.steps(0).await;
    let attempts: Vec<_> = steps.iter().filter(|step| step.1 == 0).map(|step| step.2).collect();
    assert_eq!(steps[3].1, 0);
    assert!((19 * SECOND..25 * SECOND).contains(&(attempts[1] - attempts[0])), "{attempts:?}");
}

#[tokio::test(start_paused = true)]
async fn queue_does_not_wait_for_the_backlog_of_another() {
    let test = Test::start(|_| JobLimit::new().concurrency(1)).await;
    test.enqueue("large", 20).await;
    test.enqueue("small", 1).await;
    let steps = test.steps(0).await;
    assert!(order(&steps)[..3].contains(&("small", 0)), "{steps:?}");
}

#[tokio::test(start_paused = true)]
async fn queue_with_a_higher_priority_is_served_first() {
    let test = Test::start(|queue| JobLimit::new().concurrency(1).priority((queue == Some("urgent")).into())).await;
    test.sender.pause(None).await.unwrap();
    test.enqueue("bulk", 4).await;
    test.enqueue("urgent", 4).await;
    test.sender.resume().await.unwrap();
    let queues: Vec<_> = test.steps(0).await.into_iter().map(|step| step.0).collect();
    // A queue competes only with its open jobs, so either may get the first permit.
    assert_eq!(queues[5..], ["bulk"; 3]);
}

#[tokio::test(start_paused = true)]
async fn no_step_begins_before_its_time() {
    let test = Test::start(|_| JobLimit::default()).await;
    let start = Instant::now();
    test.sender.hold(30 * SECOND).await.unwrap();
    test.enqueue("a", 1).await;
    assert!(test.steps(0).await[0].2 - start > 29 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn paused_jobs_are_counted_and_can_be_cancelled() {
    let test = Test::start(|_| JobLimit::new()).await;
    for (queue, before) in [("cancelled", 0), ("kept", 2)] {
        test.sender.pause(Some(queue.into())).await.unwrap();
        assert_eq!(test.enqueue(queue, 2).await, before);
    }
    test.enqueue("free", 1).await;
    assert_eq!(order(&test.steps(4).await), [("free", 0)]);
    assert_eq!(test.sender.count("kept".into()).await, Ok((2, 0)));

    test.sender.cancel("cancelled".into()).await.unwrap();
    test.sender.resume().await.unwrap();
    let queues: Vec<_> = test.steps(0).await.into_iter().map(|step| step.0).collect();
    assert_eq!(queues, ["free", "kept", "kept"]);
}

#[tokio::test(start_paused = true)]
async fn name_of_a_queue_can_have_1024_bytes() {
    let test = Test::start(|_| JobLimit::new()).await;
    test.enqueue(&"a".repeat(1_024), 1).await;
    assert_eq!(test.steps(0).await.len(), 1);
}
