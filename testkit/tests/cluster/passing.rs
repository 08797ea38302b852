//! One-way messages reach the next activation of their grain when the last one has ended.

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
    /// How many notes there are.
    async fn count(&mut self) -> Result<u64, GrainError>;
    async fn fail(&mut self) -> Result<(), GrainError>;
    /// Fails when other messages wait behind this one.
    async fn fail_late(&mut self) -> Result<(), GrainError>;
}

/// What all activations did together.
#[derive(Default)]
struct Seen {
    notes: Mutex<Vec<u64>>,
    activations: AtomicU32,
    /// Activations that have yet to fail.
    failures: AtomicU32,
}

struct Writer(Arc<Seen>);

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

    /// The same note without a type.
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.note(call.decode::<u64>()?).await;
        Reply::empty()
    }
}

/// How a note is sent.
enum Sender {
    Typed(NotesClient),
    Kept(GrainRef),
    Context(ClusterContext, String),
}

impl Sender {
    fn all(context: &ClusterContext, name: &str) -> [Self; 3] {
        [
            Self::Typed(NotesClient::new(context, name)),
            Self::Kept(context.grain(("notes", name))),
            Self::Context(context.clone(), name.into()),
        ]
    }

    async fn send(&self, number: u64) -> Result<(), RequestError> {
        match self {
            Self::Typed(client) => client.note(number).await,
            Self::Kept(grain) => grain.notify(number).await,
            Self::Context(context, name) => context.notify(("notes", name), number).await,
        }
    }
}

/// Two members and a client, and what the grains of the members did.
async fn start(idle_after: Option<Duration>) -> (TestCluster, Arc<Seen>) {
    let seen = Arc::new(Seen::default());
    let shared = Arc::clone(&seen);
    let kind = Writer::kind(move || Writer(Arc::clone(&shared))).idle_after(idle_after);
    let mut cluster = TestCluster::builder().members(2).kind(kind).start().await;
    assert_eq!(cluster.add_client().await, 2);
    (cluster, seen)
}

/// Waits until no grain is active.
async fn ends(cluster: &TestCluster) {
    let active = |node: usize| cluster.member(node).context().metrics().unwrap().activations;
    cluster.eventually("the grain ends", |_| active(0) + active(1) == 0).await;
}

impl Seen {
    /// Waits for so many notes, which have to be in order.
    async fn has(&self, cluster: &TestCluster, count: u64) {
        assert_eq!(self.take(cluster, count).await, (0..count).collect::<Vec<_>>());
    }

    async fn take(&self, cluster: &TestCluster, count: u64) -> Vec<u64> {
        let all = |_: &TestCluster| self.notes.lock().unwrap().len() as u64 >= count;
        cluster.eventually("all notes arrive", all).await;
        std::mem::take(&mut *self.notes.lock().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn notices_reach_a_grain_after_any_pause() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let name = cluster.owned_by(owner, "notes").next().unwrap().identity;
        for sender in Sender::all(cluster.member(node).context(), &name) {
            let before = seen.activations.load(Ordering::SeqCst);
            for number in 0..10 {
                sender.send(number).await.unwrap();
                let noted = |_: &TestCluster| seen.notes.lock().unwrap().len() as u64 > number;
                cluster.eventually("it arrives", noted).await;
                ends(&cluster).await;
            }
            seen.has(&cluster, 10).await;
            assert_eq!(seen.activations.load(Ordering::SeqCst) - before, 10, "the grain had ended each time");
        }
    }
    for node in [0, 1] {
        assert_eq!(cluster.member(node).context().metrics().unwrap().lost_messages, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn notices_keep_their_order_while_activations_end() {
    let (cluster, seen) = start(None).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let name = cluster.owned_by(owner, "notes").next().unwrap().identity;
        for sender in Sender::all(cluster.member(node).context(), &name) {
            let grain = cluster.member(owner).context().grain(("notes", &name));
            for number in 0..300 {
                sender.send(number).await.unwrap();
                match number % 20 {
                    7 => grain.deactivate().await.unwrap(),
                    // Later messages wait behind those that it leaves.
                    14 => drop(NotesClient::new(cluster.member(owner).context(), &name).fail().await),
                    _ => {}
                }
            }
            seen.has(&cluster, 300).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn notices_refused_while_a_grain_ends_stay_last() {
    let (cluster, seen) = start(None).await;
    let name = cluster.owned_by(0, "notes").next().unwrap().identity;
    let notes = NotesClient::new(cluster.member(2).context(), &name);
    notes.note(0).await.unwrap();
    // Time stands still while anything is on its way.
    let arrives = || tokio::time::sleep(Duration::from_millis(20));
    let send = async {
        arrives().await;
        notes.note(1).await.unwrap();
        arrives().await;
        cluster.member(0).context().grain(("notes", &name)).deactivate().await.unwrap();
        arrives().await;
        // The grain takes no more, and fails before it handles the first.
        notes.note(2).await.unwrap();
    };
    let (failed, ()) = tokio::join!(notes.fail_late(), send);
    assert!(failed.is_err(), "{failed:?}");
    seen.has(&cluster, 3).await;
}

#[tokio::test(start_paused = true)]
async fn calls_come_behind_earlier_notices() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let name = cluster.owned_by(owner, "notes").next().unwrap().identity;
        let notes = NotesClient::new(cluster.member(node).context(), &name);
        for number in 0..10 {
            notes.note(number).await.unwrap();
            assert_eq!(notes.count().await, Ok(number + 1));
            ends(&cluster).await;
        }
        seen.has(&cluster, 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn notices_follow_a_grain_that_moves() {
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
async fn a_failed_activation_loses_no_notice() {
    let (cluster, seen) = start(Some(Duration::from_millis(50))).await;
    let name = cluster.owned_by(0, "notes").next().unwrap().identity;
    // The call begins the activation, for which the notice waits, too.
    seen.failures.store(1, Ordering::SeqCst);
    let notes = NotesClient::new(cluster.member(0).context(), &name);
    let (called, told) = tokio::join!(notes.count(), notes.note(0));
    assert!(called.is_err(), "{called:?}");
    assert_eq!(told, Ok(()));
    seen.has(&cluster, 1).await;
    // A client knows an activation that has ended, and the next one fails.
    for sender in Sender::all(cluster.member(2).context(), &name) {
        sender.send(0).await.unwrap();
        cluster.eventually("it arrives", |_| !seen.notes.lock().unwrap().is_empty()).await;
        ends(&cluster).await;
        seen.failures.store(1, Ordering::SeqCst);
        sender.send(1).await.unwrap();
        seen.has(&cluster, 2).await;
    }
}

/// Ends after each message whose number is a multiple of this, and leaves the others in its mailbox.
struct Quitter(Arc<Seen>, u64);

impl Actor for Quitter {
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
async fn actors_leave_notices_to_the_next_activation() {
    let seen = Arc::new(Seen::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("quitter", move || Quitter(Arc::clone(&shared), 1));
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    for owner in [0, 1] {
        let grain = cluster.member(0).context().grain(cluster.owned_by(owner, "quitter").next().unwrap());
        for number in 0..10 {
            grain.notify::<u64>(number).await.unwrap();
        }
        seen.has(&cluster, 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn notices_left_by_actors_keep_their_order() {
    let seen = Arc::new(Seen::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("quitter", move || Quitter(Arc::clone(&shared), 100));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let grain = cluster.member(0).context().grain(("quitter", "a"));
    for number in 0..900 {
        grain.notify::<u64>(number).await.unwrap();
    }
    seen.has(&cluster, 900).await;
}

/// The steps of [`an_actor_that_fails_during_a_delivery_keeps_order`], in their order.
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
            // The limit is reached if the end of the activation waits for this delivery, as it should.
            let failed = tokio::time::timeout(Duration::from_millis(300), FAILED.notified());
            drop(tokio::task::block_in_place(|| Handle::current().block_on(failed)));
        }
        Self(call)
    }
}

/// Fails after notes 0 and 1.
struct Failing(Arc<Seen>);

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
    let seen = Arc::new(Seen::default());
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
        .eventually("it has ended", |_| {
            context.metrics().unwrap().activations == 0 || seen.notes.lock().unwrap().len() > 2
        })
        .await;
    FAILED.notify_one();
    seen.has(&cluster, 5).await;
}

/// Kills itself after each note, and its first activation while it starts.
struct Killed(Arc<Seen>);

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
async fn a_killed_actor_leaves_notices_to_the_next_activation() {
    let seen = Arc::new(Seen::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::actor("killed", move || Killed(Arc::clone(&shared)));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let grain = cluster.member(0).context().grain(("killed", "a"));
    for number in 0..10 {
        grain.notify::<u64>(number).await.unwrap();
    }
    seen.has(&cluster, 10).await;
}

/// Drains itself, and drops each message unopened.
struct Ignoring(Arc<Seen>);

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
async fn a_notice_that_an_actor_drops_is_not_delivered_again() {
    let seen = Arc::new(Seen::default());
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
            // The second time, the first activation has ended, which refuses calls and passes notices on.
            for _ in 0..if calls == 2 { 1 } else { 2 } {
                let grain = context.grain(("notes", &name));
                let send = async |number: u64| match calls {
                    0 => grain.notify(number).await,
                    1 => grain.request::<_, ()>(number).await,
                    _ if number.is_multiple_of(2) => context.notify(("notes", &name), number).await,
                    _ => context.request::<_, ()>(("notes", &name), number).await,
                };
                join_all((0..500).map(send)).await.into_iter().for_each(|sent| sent.unwrap());
                seen.has(&cluster, 500).await;
                ends(&cluster).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_grain_may_stop_while_it_activates() {
    let seen = Arc::new(Seen::default());
    let shared = Arc::clone(&seen);
    let kind = Kind::new("brief", move || Brief(Arc::clone(&shared)));
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "brief").next().unwrap();
        for number in 0..3_u64 {
            let () = cluster.member(0).context().request(&identity, number).await.unwrap();
            ends(&cluster).await;
        }
        assert_eq!(seen.activations.swap(0, Ordering::SeqCst), 3);
        seen.has(&cluster, 3).await;
    }
}

/// Handles one message in each activation.
struct Brief(Arc<Seen>);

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
