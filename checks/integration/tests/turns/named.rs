//! Scheduled calls with a name, and cancellations that find no call.

use gristmill::{GrainContext, GrainError, State, Turn};
use gristmill_testkit::TestCluster;

use crate::journal::{SECOND, becomes};
use crate::order::Numbers;
use crate::scripted::Scripted;

/// A scheduled call of `ring`. It has no name if that is empty.
#[derive(Clone, PartialEq, prost::Message)]
struct Setting {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    number: u64,
}

#[gristmill::grain]
trait Alarm {
    /// Schedules the call in as many seconds as its number.
    async fn set(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError>;
    async fn unset(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError>;
    /// Cancels itself.
    async fn ring(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError>;
    async fn unset_and_fail(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError>;
    async fn rings(&self) -> Result<Numbers, GrainError>;
}

#[derive(Default)]
struct Clock(State<Numbers>);

impl Alarm for Clock {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn set(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError> {
        let later = turn.after(SECOND * u32::try_from(setting.number).unwrap());
        let later = if setting.name.is_empty() { later } else { later.named(&setting.name) };
        later.send(AlarmClient::new(turn.cluster(), turn.name()).ring(setting));
        Ok(())
    }

    async fn unset(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError> {
        if setting.name.is_empty() {
            turn.cancel(AlarmClient::new(turn.cluster(), turn.name()).ring(setting));
        } else {
            turn.cancel_named(&setting.name);
        }
        Ok(())
    }

    async fn ring(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError> {
        self.0.save(|rings| rings.all.push(setting.number)).await?;
        self.unset(setting, turn).await
    }

    async fn unset_and_fail(&mut self, setting: Setting, turn: &Turn) -> Result<(), GrainError> {
        self.unset(setting, turn).await?;
        Err(GrainError::internal("on purpose"))
    }

    async fn rings(&self) -> Result<Numbers, GrainError> {
        Ok((*self.0).clone())
    }
}

fn setting(name: &str, number: u64) -> Setting {
    Setting { name: name.into(), number }
}

async fn start() -> (TestCluster, Scripted, [AlarmClient; 2]) {
    let storage = Scripted::new();
    let cluster = storage.start(Clock::kind(Clock::default)).await;
    let alarms = ["alice", "bob"].map(|name| AlarmClient::new(cluster.member(0).context(), name));
    (cluster, storage, alarms)
}

async fn rings_once_idle(storage: &Scripted, alarm: &AlarmClient) -> Vec<u64> {
    becomes("rows of calls", 0, async || storage.keys(b"DQS").await.len()).await;
    alarm.rings().await.unwrap().all
}

fn misses(cluster: &TestCluster) -> u64 {
    cluster.member(0).context().metrics().unwrap().missed_cancellations
}

#[tokio::test(start_paused = true)]
async fn named_call_replaces_only_the_same_name() {
    let (_cluster, storage, [alice, bob]) = start().await;
    for (name, number) in [("wake", 5), ("wake", 30), ("tea", 10), ("", 12)] {
        alice.set(setting(name, number)).await.unwrap();
    }
    bob.set(setting("wake", 7)).await.unwrap();
    alice.grain().deactivate().await.unwrap();
    alice.set(setting("wake", 15)).await.unwrap();
    assert_eq!(rings_once_idle(&storage, &alice).await, [10, 12, 15]);
    assert_eq!(rings_once_idle(&storage, &bob).await, [7]);
}

#[tokio::test(start_paused = true)]
async fn named_call_is_cancelled_by_name_alone() {
    let (cluster, storage, [alice, bob]) = start().await;
    for alarm in [&alice, &bob] {
        alarm.set(setting("wake", 5)).await.unwrap();
        alarm.set(setting("tea", 10)).await.unwrap();
    }
    alice.grain().deactivate().await.unwrap();
    alice.unset(setting("wake", 0)).await.unwrap();
    alice.unset_and_fail(setting("tea", 0)).await.unwrap_err();
    assert_eq!(rings_once_idle(&storage, &alice).await, [10]);
    assert_eq!(rings_once_idle(&storage, &bob).await, [5, 10]);
    assert_eq!(misses(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn cancellation_without_a_call_is_counted() {
    let (cluster, storage, [alice, _]) = start().await;
    alice.set(setting("wake", 5)).await.unwrap();
    alice.unset_and_fail(setting("tea", 0)).await.unwrap_err();
    assert_eq!(misses(&cluster), 0, "the turn has failed");
    alice.unset(setting("tea", 0)).await.unwrap();
    alice.unset(setting("", 5)).await.unwrap();
    assert_eq!(misses(&cluster), 2);
    assert_eq!(rings_once_idle(&storage, &alice).await, [5]);
    alice.unset(setting("wake", 0)).await.unwrap();
    assert_eq!(misses(&cluster), 3, "the call has run already");
}

#[tokio::test(start_paused = true)]
async fn call_that_cancels_itself_is_no_miss() {
    let (cluster, storage, [alice, _]) = start().await;
    alice.set(setting("wake", 1)).await.unwrap();
    alice.set(setting("", 2)).await.unwrap();
    assert_eq!(rings_once_idle(&storage, &alice).await, [1, 2]);
    assert_eq!(misses(&cluster), 0);
}
