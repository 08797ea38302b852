//! Handlers that are slow, or that do more than change their state.

use std::num::NonZeroUsize;

use gristmill::durable::Job;
use gristmill::storage::Sql;

use super::*;

/// What the handler of a clerk does after it has noted a number.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Duty {
    Insert,
    Forward,
    StartJob,
    LeaveAt(u32),
    DeleteAt(u32),
    /// Takes so many seconds for the number 1, and then fails.
    Hang(u32),
    Dawdle,
    /// Takes so many seconds for each number.
    Take(u32),
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Clerk {
    duty: Option<Duty>,
    numbers: Vec<u32>,
    finished: u32,
}

#[gristmill::grain]
impl Clerk {
    pub(crate) fn hire(&mut self, turn: &Turn<Self>, is_durable: bool, duty: Duty) {
        self.duty = Some(duty);
        turn.subscribe(&topic(is_durable));
    }

    #[call(subscriber)]
    async fn number(&mut self, turn: &Turn<Self>, script: &Arc<Script>, number: u32) -> Result<(), CallError> {
        script.runs.lock().unwrap().push((turn.name().clone(), number, turn.id()));
        self.numbers.push(number);
        match self.duty.unwrap() {
            Duty::Insert => turn.execute(Sql::new("INSERT INTO numbers VALUES ($1)").bind(number)),
            Duty::Forward if number < 10 => turn.publish(&NEWS, &(number + 10)),
            Duty::StartJob => drop(turn.send(turn.me().work())),
            Duty::LeaveAt(last) if number == last => turn.unsubscribe(&NEWS),
            Duty::DeleteAt(last) if number == last => turn.delete_grain(),
            Duty::Hang(seconds) if number == 1 => {
                sleep(seconds * SECOND).await;
                return Err(CallError::failed("the service did not answer"));
            }
            Duty::Dawdle => sleep(SECOND / 10).await,
            Duty::Take(seconds) => sleep(seconds * SECOND).await,
            _ => {}
        }
        Ok(())
    }

    async fn work(job: &Job<Self>) {
        job.update("finish", |clerk, _| clerk.finished += 1).await;
    }

    pub(crate) fn progress(&self) -> (Vec<u32>, u32) {
        (self.numbers.clone(), self.finished)
    }
}

async fn start_with(configure: impl FnOnce(Kind) -> Kind) -> (TestCluster, Arc<Script>) {
    let script = Arc::<Script>::default();
    let builder = builder().tables("CREATE TABLE numbers (number INT UNIQUE)").kind(Kind::of::<Author>());
    (builder.kind(configure(Kind::with::<Clerk>(Arc::clone(&script)))).start().await, script)
}

/// Subscribes a clerk, and then publishes the numbers.
async fn employ(cluster: &TestCluster, is_durable: bool, duty: Duty, numbers: Vec<u32>) -> ClerkClient {
    let context = cluster.member(0).context();
    let clerk = ClerkClient::new(context, "clerk");
    clerk.hire(is_durable, duty).await.unwrap();
    AuthorClient::new(context, "author").write(is_durable, numbers).await.unwrap();
    clerk
}

#[tokio::test(start_paused = true)]
async fn handler_commits_its_effects_with_its_position() {
    let cases = [
        (Duty::Insert, vec![1, 2, 3], 0, 1),
        (Duty::Forward, vec![1, 2, 2, 3, 11, 12, 12, 13], 0, 0),
        (Duty::StartJob, vec![1, 2, 2, 3], 4, 0),
        (Duty::LeaveAt(2), vec![1, 2], 0, 0),
        (Duty::DeleteAt(2), vec![], 0, 0),
    ];
    for (duty, numbers, jobs, dead_letters) in cases {
        let (cluster, script) = start_with(|kind| kind).await;
        let clerk = employ(&cluster, true, duty, vec![1, 2, 2, 3]).await;
        cluster.eventually("the handler has run", |_| !script.runs("clerk", 2).is_empty()).await;
        becomes(async || clerk.progress().await.ok(), Some((numbers.clone(), jobs))).await;
        becomes(|| rows(&cluster, "log"), 0).await;
        assert_eq!(clerk.progress().await, Ok((numbers, jobs)));
        assert_eq!(calls(cluster.member(0).context(), DurableCallStatus::Refused).await.len(), dead_letters);
    }
}

#[tokio::test(start_paused = true)]
async fn handler_that_times_out_becomes_a_dead_letter() {
    // The turn is interrupted, or the topic stops waiting for it.
    for limit in [Some(SECOND), None] {
        let (cluster, script) = start_with(|kind| kind.turn_timeout(limit)).await;
        let clerk = employ(&cluster, true, Duty::Hang(31), vec![1, 2]).await;
        while script.runs("clerk", 2).is_empty() {
            assert!(script.runs("clerk", 1).len() < 30, "it never becomes a dead letter");
            cluster.jump(6 * 60 * 60 * SECOND);
            sleep(6 * SECOND).await;
        }
        becomes(async || clerk.progress().await.ok(), Some((vec![2], 0))).await;
        assert_eq!(calls(cluster.member(0).context(), DurableCallStatus::Refused).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn burst_larger_than_the_mailbox_is_not_lost() {
    for is_durable in [true, false] {
        let (cluster, _) = start_with(|kind| kind.mailbox(NonZeroUsize::new(4).unwrap())).await;
        let clerk = employ(&cluster, is_durable, Duty::Dawdle, (0..100).collect()).await;
        becomes(async || clerk.progress().await.ok(), Some(((0..100).collect(), 0))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_handler_neither_fails_nor_misses_a_message() {
    for (is_durable, seconds, messages) in [(true, 40, 2), (true, 1, 70), (false, 1, 70)] {
        let (cluster, script) = start_with(|kind| kind.turn_timeout(None)).await;
        let clerk = employ(&cluster, is_durable, Duty::Take(seconds), (0..messages).collect()).await;
        let deadline = Instant::now() + (seconds * messages + 3) * SECOND;
        while clerk.progress().await != Ok(((0..messages).collect(), 0)) {
            assert!(Instant::now() < deadline, "{:?}", clerk.progress().await);
            sleep(SECOND).await;
        }
        assert_eq!(script.runs.lock().unwrap().len(), messages as usize);
        assert_eq!(cluster.member(0).context().metrics().unwrap().failed_stored_calls, 0);
    }
}

#[derive(Default, Clone)]
pub(crate) struct Forgetful;

#[gristmill::grain(memory)]
impl Forgetful {
    pub(crate) fn follow(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    fn number(&mut self, turn: &Turn<Self>, script: &Arc<Script>, number: u32) {
        script.runs.lock().unwrap().push((turn.name().clone(), number, turn.id()));
    }
}

#[tokio::test(start_paused = true)]
async fn memory_grain_keeps_its_subscription_and_position() {
    let script = Arc::<Script>::default();
    let cluster = builder().kind(Kind::with::<Forgetful>(Arc::clone(&script))).start().await;
    let context = cluster.member(0).context();
    let grain = ForgetfulClient::new(context, "grain");
    grain.follow().await.unwrap();
    for number in 0..3 {
        grain.as_ref().deactivate().await.unwrap();
        NEWS.publish(context, &number).await.unwrap();
        cluster.eventually("it has the message", |_| !script.runs("grain", number).is_empty()).await;
        becomes(|| rows(&cluster, "log"), 0).await;
    }
    assert_eq!(script.runs.lock().unwrap().len(), 3);
}
