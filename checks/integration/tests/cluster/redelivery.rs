//! One-way messages are redelivered to the next activation when their grain deactivates.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{
    Call, ClusterContext, ErrorCode, Grain, GrainContext, GrainError, GrainRef, HostedCall, Kind, Reply, RequestError,
};
use gristmill_testkit::TestCluster;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::runtime::Handle;
use tokio::sync::Notify;

#[gristmill::grain]
trait Notes {
    #[call(one_way)]
    async fn note(&mut self, number: u64);
    /// Returns the number of notes.
    async fn count(&mut self) -> Result<u64, GrainError>;
    async fn fail(&mut self) -> Result<(), GrainError>;
    /// Fails after a delay, so that other messages queue up behind this one.
    async fn fail_late(&mut self) -> Result<(), GrainError>;
}

/// Observations shared by all activations.
#[derive(Default)]
struct Observations {
    notes: Mutex<Vec<u64>>,
    activations: AtomicU32,
    /// Activations that have yet to fail.
    failures: AtomicU32,
}

struct Writer(Arc<Observations>);

impl Notes for Writer {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        self.0.activations.fetch_add(1, Ordering::SeqCst);
        let failures = self.0.failures.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        failures.map_or(Ok(()), |_| Err(GrainError::new(ErrorCode::Internal, "told to fail")))
    }

    async fn note(&mut self, number: u64) {
        self.0.notes.lock().unwrap().push(number);
    }

    async fn count(&mut self) -> Result<u64, GrainError> {
        Ok(self.0.notes.lock().unwrap().len() as u64)
    }

    async fn fail(&mut self) -> Result<(), GrainError> {
        panic!("told to")
    }

    async fn fail_late(&mut self) -> Result<(), GrainError> {
        tokio::time::sleep(Duration::from_millis(200)).await;
        panic!("told to")
    }

    /// Receives a note through the untyped API.
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.note(call.decode::<u64>()?).await;
        Reply::empty()
    }
}

/// The API through which a note is sent.
enum Sender {
    Typed(NotesClient),
    Reference(GrainRef),
    Context(ClusterContext, String),
}

impl Sender {
    fn all(context: &ClusterContext, name: &str) -> [Self; 3] {
        [
            Self::Typed(NotesClient::new(context, name)),
            Self::Reference(context.grain(("notes", name))),
            Self::Context(context.clone(), name.into()),
        ]
    }

    async fn send(&self, number: u64) -> Result<(), RequestError> {
        match self {
            Self::Typed(client) => client.note(number).await,
            Self::Reference(grain) => grain.notify(number).await,
            Self::Context(context, name) => context.notify(("notes", name), number).await,
        }
    }
}

/// Starts two members and a client, and returns the grains' shared observations.
async fn start(idle_after: Option<Duration>) -> (TestCluster, Arc<Observations>) {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Writer::kind(move || Writer(Arc::clone(&shared))).idle_after(idle_after);
    let mut cluster = TestCluster::builder().members(2).kind(kind).start().await;
    assert_eq!(cluster.add_client().await, 2);
    (cluster, seen)
}

/// Waits until no grain is active.
async fn all_deactivated(cluster: &TestCluster) {
    let active = |node: usize| cluster.member(node).context().metrics().unwrap().activations;
    cluster.eventually("the grain deactivates", |_| active(0) + active(1) == 0).await;
}

impl Observations {
    /// Waits for `count` notes, and checks their order.
    async fn expect_in_order(&self, cluster: &TestCluster, count: u64) {
        assert_eq!(self.take(cluster, count).await, (0..count).collect::<Vec<_>>());
    }

    async fn take(&self, cluster: &TestCluster, count: u64) -> Vec<u64> {
        let all = |_: &TestCluster| self.notes.lock().unwrap().len() as u64 >= count;
        cluster.eventually("all notes arrive", all).await;
        std::mem::take(&mut *self.notes.lock().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn one_way_messages_reactivate_an_idle_grain() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let name = cluster.owned_by(owner, "notes").next().unwrap().identity;
        for sender in Sender::all(cluster.member(node).context(), &name) {
            let before = seen.activations.load(Ordering::SeqCst);
            for number in 0..10 {
                sender.send(number).await.unwrap();
                let noted = |_: &TestCluster| seen.notes.lock().unwrap().len() as u64 > number;
                cluster.eventually("it arrives", noted).await;
                all_deactivated(&cluster).await;
            }
            seen.expect_in_order(&cluster, 10).await;
            assert_eq!(seen.activations.load(Ordering::SeqCst) - before, 10, "the grain was deactivated each time");
        }
    }
    for node in [0, 1] {
        assert_eq!(cluster.member(node).context().metrics().unwrap().lost_messages, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn one_way_messages_keep_order_across_deactivations() {
    let (cluster, seen) = start(None).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let name = cluster.owned_by(owner, "notes").next().unwrap().identity;
        for sender in Sender::all(cluster.member(node).context(), &name) {
            let grain = cluster.member(owner).context().grain(("notes", &name));
            for number in 0..300 {
                sender.send(number).await.unwrap();
                match number % 20 {
                    7 => grain.deactivate().await.unwrap(),
                    // Later messages queue behind those that the failed activation leaves.
                    14 => drop(NotesClient::new(cluster.member(owner).context(), &name).fail().await),
                    _ => {}
                }
            }
            seen.expect_in_order(&cluster, 300).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn messages_rejected_during_a_drain_stay_last() {
    let (cluster, seen) = start(None).await;
    let name = cluster.owned_by(0, "notes").next().unwrap().identity;
    let notes = NotesClient::new(cluster.member(2).context(), &name);
    notes.note(0).await.unwrap();
    // The paused clock does not advance while a message is in flight.
    let arrives = || tokio::time::sleep(Duration::from_millis(20));
    let send = async {
        arrives().await;
        notes.note(1).await.unwrap();
        arrives().await;
        cluster.member(0).context().grain(("notes", &name)).deactivate().await.unwrap();
        arrives().await;
        // The draining grain accepts no more messages, and fails before it handles the queued one.
        notes.note(2).await.unwrap();
    };
    let (failed, ()) = tokio::join!(notes.fail_late(), send);
    assert!(failed.is_err(), "{failed:?}");
    seen.expect_in_order(&cluster, 3).await;
}

#[tokio::test(start_paused = true)]
async fn calls_follow_earlier_one_way_messages() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let name = cluster.owned_by(owner, "notes").next().unwrap().identity;
        let notes = NotesClient::new(cluster.member(node).context(), &name);
        for number in 0..10 {
            notes.note(number).await.unwrap();
            assert_eq!(notes.count().await, Ok(number + 1));
            all_deactivated(&cluster).await;
        }
        seen.expect_in_order(&cluster, 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_way_messages_follow_a_grain_that_moves() {
    let (mut cluster, seen) = start(None).await;
    let name = cluster.owned_by(0, "notes").next().unwrap().identity;
    for sender in Sender::all(&cluster.member(2).context().clone(), &name) {
        let owner = cluster.member(2).context().owner(("notes", &name)).unwrap().id;
        let owner = (0..).find(|node| cluster.member(*node).id() == owner).unwrap();
        sender.send(0).await.unwrap();
        cluster.eventually("it runs", |_| seen.notes.lock().unwrap().len() == 1).await;
        cluster.add_member().await;
        let sending = async {
            for number in 1..10 {
                sender.send(number).await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let (left, ()) = tokio::join!(cluster.shutdown(owner), sending);
        left.unwrap();
        // Some were sent to the former owner, and some to the new one.
        let mut notes = seen.take(&cluster, 10).await;
        notes.sort_unstable();
        assert_eq!(notes, (0..10).collect::<Vec<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn failed_activation_loses_no_one_way_message() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    let name = cluster.owned_by(0, "notes").next().unwrap().identity;
    // The call triggers the activation, and the one-way message waits for it too.
    seen.failures.store(1, Ordering::SeqCst);
    let notes = NotesClient::new(cluster.member(0).context(), &name);
    let (called, told) = tokio::join!(notes.count(), notes.note(0));
    assert!(called.is_err(), "{called:?}");
    assert_eq!(told, Ok(()));
    seen.expect_in_order(&cluster, 1).await;
    // The client has cached a stopped activation, and the next activation fails.
    for sender in Sender::all(cluster.member(2).context(), &name) {
        sender.send(0).await.unwrap();
        cluster.eventually("it arrives", |_| !seen.notes.lock().unwrap().is_empty()).await;
        all_deactivated(&cluster).await;
        seen.failures.store(1, Ordering::SeqCst);
        sender.send(1).await.unwrap();
        seen.expect_in_order(&cluster, 2).await;
    }
}

/// Stops after each message whose number is a multiple of the second field, leaving the rest in its mailbox.
struct StoppingActor(Arc<Observations>, u64);

impl Actor for StoppingActor {
    type Msg = HostedCall;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<HostedCall>,
        call: HostedCall,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let number = call.open(|call, _| call.decode::<u64>())?;
        self.0.notes.lock().unwrap().push(number);
        match number % (2 * self.1) {
            0 => return Err("told to fail".into()),
            rest if rest == self.1 => myself.stop(None),
            _ => {}
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_actor_leaves_messages_to_the_next_activation() {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("quitter", move || StoppingActor(Arc::clone(&shared), 1));
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    for owner in [0, 1] {
        let grain = cluster.member(0).context().grain(cluster.owned_by(owner, "quitter").next().unwrap());
        for number in 0..10 {
            grain.notify::<u64>(number).await.unwrap();
        }
        seen.expect_in_order(&cluster, 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_left_by_actors_keep_their_order() {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("quitter", move || StoppingActor(Arc::clone(&shared), 100));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let grain = cluster.member(0).context().grain(("quitter", "a"));
    for number in 0..900 {
        grain.notify::<u64>(number).await.unwrap();
    }
    seen.expect_in_order(&cluster, 900).await;
}

/// The steps of [`an_actor_that_fails_during_a_delivery_keeps_order`], in order.
static ALL_SENT: Notify = Notify::const_new();
static DELIVERING: Notify = Notify::const_new();
static FAILED: Notify = Notify::const_new();

/// Its conversion runs between the admission of a message and its arrival in the mailbox, and can hold it there.
struct Delayed(HostedCall);

/// The number of conversions so far.
static CONVERTED: AtomicU32 = AtomicU32::new(0);

impl From<HostedCall> for Delayed {
    fn from(call: HostedCall) -> Self {
        // Five notes go to the first activation. The seventh conversion is that of note 2 for the second one.
        if CONVERTED.fetch_add(1, Ordering::SeqCst) == 6 {
            DELIVERING.notify_one();
            // This times out if deactivation waits for the delivery, which is the correct behaviour.
            let failed = tokio::time::timeout(Duration::from_millis(300), FAILED.notified());
            drop(tokio::task::block_in_place(|| Handle::current().block_on(failed)));
        }
        Self(call)
    }
}

/// Fails after notes 0 and 1.
struct Failing(Arc<Observations>);

impl Actor for Failing {
    type Msg = Delayed;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<Delayed>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Delayed>, call: Delayed, (): &mut ()) -> Result<(), ActorProcessingErr> {
        let number = call.0.open(|call, _| call.decode::<u64>())?;
        self.0.notes.lock().unwrap().push(number);
        let Some(step) = [&ALL_SENT, &DELIVERING].get(number as usize).copied() else { return Ok(()) };
        step.notified().await;
        Err("told to fail".into())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_actor_that_fails_during_a_delivery_keeps_order() {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("failing", move || Failing(Arc::clone(&shared)));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let context = cluster.member(0).context();
    let grain = context.grain(("failing", "a"));
    for number in 0..5 {
        grain.notify::<u64>(number).await.unwrap();
    }
    ALL_SENT.notify_one();
    cluster.eventually("the second activation runs", |_| seen.notes.lock().unwrap().len() >= 2).await;
    cluster
        .eventually("the activation has stopped", |_| {
            context.metrics().unwrap().activations == 0 || seen.notes.lock().unwrap().len() > 2
        })
        .await;
    FAILED.notify_one();
    seen.expect_in_order(&cluster, 5).await;
}

/// Kills itself after each note. Its first activation kills itself during startup.
struct Killed(Arc<Observations>);

impl Actor for Killed {
    type Msg = HostedCall;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn post_start(&self, myself: ActorRef<HostedCall>, (): &mut ()) -> Result<(), ActorProcessingErr> {
        if self.0.activations.fetch_add(1, Ordering::SeqCst) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            myself.kill();
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<HostedCall>,
        call: HostedCall,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        self.0.notes.lock().unwrap().push(call.open(|call, _| call.decode::<u64>())?);
        // Time advances once the other notes are in the mailbox.
        tokio::time::sleep(Duration::from_millis(1)).await;
        myself.kill();
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn killed_actor_leaves_messages_to_the_next_activation() {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("killed", move || Killed(Arc::clone(&shared)));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let grain = cluster.member(0).context().grain(("killed", "a"));
    for number in 0..10 {
        grain.notify::<u64>(number).await.unwrap();
    }
    seen.expect_in_order(&cluster, 10).await;
}

/// Drains itself, and drops each message unopened.
struct Ignoring(Arc<Observations>);

impl Actor for Ignoring {
    type Msg = HostedCall;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        // A loop would never let the paused clock advance.
        assert!(self.0.activations.fetch_add(1, Ordering::SeqCst) < 10);
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<HostedCall>,
        _call: HostedCall,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Ok(myself.drain().map_err(|error| error.to_string())?)
    }
}

#[tokio::test(start_paused = true)]
async fn message_dropped_by_an_actor_is_not_redelivered() {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("ignoring", move || Ignoring(Arc::clone(&shared)));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    cluster.member(0).context().grain(("ignoring", "a")).notify(1_u64).await.unwrap();
    // The paused clock advances only when nothing is left to do.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(seen.activations.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_task_keeps_the_order_of_concurrent_messages() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 1)] {
        for calls in [0, 1, 2] {
            let context = cluster.member(node).context();
            let name = cluster.owned_by(owner, "notes").nth(calls as usize).unwrap().identity;
            // In the second round the first activation has stopped, so it rejects calls and forwards one-way messages.
            for _ in 0..if calls == 2 { 1 } else { 2 } {
                let grain = context.grain(("notes", &name));
                let send = async |number: u64| match calls {
                    0 => grain.notify(number).await,
                    1 => grain.request::<_, ()>(number).await,
                    _ if number.is_multiple_of(2) => context.notify(("notes", &name), number).await,
                    _ => context.request::<_, ()>(("notes", &name), number).await,
                };
                join_all((0..500).map(send)).await.into_iter().for_each(|sent| sent.unwrap());
                seen.expect_in_order(&cluster, 500).await;
                all_deactivated(&cluster).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_grain_may_stop_while_it_activates() {
    let seen = Arc::new(Observations::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::new("brief", move || Brief(Arc::clone(&shared)));
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "brief").next().unwrap();
        for number in 0..3_u64 {
            let () = cluster.member(0).context().request(&identity, number).await.unwrap();
            all_deactivated(&cluster).await;
        }
        assert_eq!(seen.activations.swap(0, Ordering::SeqCst), 3);
        seen.expect_in_order(&cluster, 3).await;
    }
}

/// Handles one message in each activation.
struct Brief(Arc<Observations>);

impl Grain for Brief {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0.activations.fetch_add(1, Ordering::SeqCst);
        context.stop();
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.0.notes.lock().unwrap().push(call.decode::<u64>()?);
        Reply::empty()
    }
}
