//! What becomes of the calls to an activation that is discarded.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use gristmill::{
    ClusterEvent, GrainContext, GrainError, GrainStorage, HostedCall, Kind, MemoryStorage, Record, Reply, State,
    Timing, Turn,
};
use gristmill_core::ownership::{Owners, record};
use gristmill_support::wait::Wait;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{Add, TestCluster, Total};
use prost::Message;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::sleep;

/// The turn with this number waits for the gate.
const SLOW: u64 = 0;

/// What the grains of a test have begun to do, and a gate that they may wait for.
#[derive(Clone, Default)]
struct Observer {
    /// The activation and the number of each turn.
    turns: Arc<Mutex<Vec<(String, u64)>>>,
    actor_starts: Arc<Mutex<usize>>,
    deactivations: Arc<Mutex<usize>>,
    gate: watch::Sender<bool>,
}

impl Observer {
    async fn begin(&self, activation: String, number: u64) {
        self.turns.lock().unwrap().push((activation, number));
        if number == SLOW {
            self.opened().await;
        }
    }

    async fn opened(&self) {
        self.gate.subscribe().wait_for(|is_open| *is_open).await.unwrap();
    }

    fn numbers(&self) -> Vec<u64> {
        self.turns.lock().unwrap().iter().map(|(_, number)| *number).collect()
    }

    /// The turns of the activation that ran the first one.
    fn of_first_activation(&self) -> Vec<u64> {
        let turns = self.turns.lock().unwrap();
        turns.iter().filter(|(activation, _)| *activation == turns[0].0).map(|(_, number)| *number).collect()
    }
}

#[derive(Clone, PartialEq, Message)]
struct Numbers {
    #[prost(uint64, repeated, tag = "1")]
    numbers: Vec<u64>,
}

#[gristmill::grain]
trait List {
    async fn push(&mut self, number: u64, turn: &Turn) -> Result<(), GrainError>;
    #[call(one_way)]
    async fn note(&mut self, number: u64);
    /// Pushes the numbers to the list "target" with durable calls.
    async fn forward(&mut self, numbers: Numbers, turn: &Turn) -> Result<(), GrainError>;
    /// Schedules as many calls as a turn may.
    async fn fill(&mut self, round: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn read(&self) -> Result<Numbers, GrainError>;
}

struct StoredList {
    observer: Observer,
    activation: String,
    state: State<Numbers>,
}

impl List for StoredList {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.state = State::load(context).await?;
        self.activation = context.activation().to_string();
        Ok(())
    }

    async fn push(&mut self, number: u64, _: &Turn) -> Result<(), GrainError> {
        self.note(number).await;
        Ok(self.state.save(|state| state.numbers.push(number)).await?)
    }

    async fn note(&mut self, number: u64) {
        self.observer.begin(self.activation.clone(), number).await;
    }

    async fn forward(&mut self, Numbers { numbers }: Numbers, turn: &Turn) -> Result<(), GrainError> {
        for number in numbers {
            turn.send(ListClient::new(turn.cluster(), "target").push(number));
        }
        Ok(())
    }

    async fn fill(&mut self, round: u64, turn: &Turn) -> Result<(), GrainError> {
        for number in round * 1_000..(round + 1) * 1_000 {
            turn.after(Duration::from_secs(3_600)).send(ListClient::new(turn.cluster(), "later").push(number));
        }
        Ok(())
    }

    async fn read(&self) -> Result<Numbers, GrainError> {
        Ok((*self.state).clone())
    }
}

struct Hosted(Observer);

impl Actor for Hosted {
    type Msg = HostedCall;
    type State = Arc<GrainContext>;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        _: ActorRef<HostedCall>,
        context: Arc<GrainContext>,
    ) -> Result<Arc<GrainContext>, ActorProcessingErr> {
        *self.0.actor_starts.lock().unwrap() += 1;
        Ok(context)
    }

    async fn handle(
        &self,
        _: ActorRef<HostedCall>,
        call: HostedCall,
        context: &mut Arc<GrainContext>,
    ) -> Result<(), ActorProcessingErr> {
        let (add, answer) = call.open(|call, answer| (call.decode::<Add>().unwrap(), answer));
        self.0.begin(context.activation().to_string(), add.amount.unsigned_abs()).await;
        answer.send(Reply::message(&Total { value: add.amount }));
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<HostedCall>, _: &mut Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        *self.0.deactivations.lock().unwrap() += 1;
        Ok(())
    }
}

struct Fixture {
    cluster: TestCluster,
    observer: Observer,
    backend: MemoryStorage,
    storage: FaultyStorage,
}

impl Fixture {
    async fn start(members: usize) -> Self {
        let observer = Observer::default();
        let backend = MemoryStorage::new();
        let storage = FaultyStorage::new(backend.clone());
        let of_lists = observer.clone();
        let of_actors = observer.clone();
        let shared = storage.clone();
        let list =
            move || StoredList { observer: of_lists.clone(), activation: String::new(), state: State::default() };
        let builder = TestCluster::builder().members(members).timing(Timing::lan()).kind(StoredList::kind(list));
        let builder = builder.kind(Kind::actor("hosted", move || Hosted(of_actors.clone())));
        let cluster = builder.configure(move |config| config.storage(shared.clone()).witness()).start().await;
        Self { cluster, observer, backend, storage }
    }

    fn list(&self, through: usize, name: &str) -> ListClient {
        ListClient::new(self.cluster.member(through).context(), name)
    }

    /// Starts a new generation, as another cluster would.
    async fn change_generation(&self) {
        let stored = self.backend.load(&record()).await.unwrap().unwrap();
        let owners = Owners::decode(stored.data).unwrap();
        let data = Owners { generation: owners.generation.wrapping_add(1), ..owners }.encode_to_vec().into();
        let changed = Record { version: stored.version ^ 1, schema: 0, data };
        self.backend.replace(&record(), Some(stored.version), Some(changed)).await.unwrap();
    }

    async fn discard(&self) {
        self.change_generation().await;
        let is_discard = |event: &ClusterEvent| matches!(event, ClusterEvent::ActivationsDiscarded { .. });
        self.cluster.eventually("a member discards", |cluster| cluster.running().any(|it| it.saw(is_discard))).await;
    }

    async fn discard_and_open(&self) {
        self.discard().await;
        self.observer.gate.send_replace(true);
    }

    /// Makes these operations wait for the gate.
    fn hold(&self, is_held: fn(&StorageOperation) -> bool) {
        let observer = self.observer.clone();
        self.storage.before(move |operation| {
            let observer = observer.clone();
            async move {
                if is_held(&operation) {
                    observer.opened().await;
                }
                Ok(())
            }
        });
    }

    async fn await_turns(&self, count: usize) {
        self.cluster.eventually("the turns have begun", |_| self.observer.numbers().len() >= count).await;
    }

    async fn await_stored(&self, name: &str, count: usize) -> Vec<u64> {
        let stored = async || self.list(0, name).read().await.unwrap().numbers;
        Wait::up_to(Duration::from_secs(60)).poll(stored, |stored| stored.len() >= count).await
    }
}

fn is_commit_of_a_list(operation: &StorageOperation) -> bool {
    let StorageOperation::Commit(commit) = operation else { return false };
    commit.state.as_ref().is_none_or(|state| state.grain.kind == "list")
}

#[tokio::test(start_paused = true)]
async fn queued_calls_run_once_on_the_next_activation() {
    for (through, is_keyed) in [(0, false), (1, false), (0, true), (1, true)] {
        let test = Fixture::start(2).await;
        let name = test.cluster.owned_by(0, "list").next().unwrap().identity;
        let list = test.list(through, &name);
        let push = async |number: u64| {
            if is_keyed { list.once(number.to_string()).push(number).await } else { list.push(number).await }
        };
        let discard = async {
            test.await_turns(1).await;
            test.discard_and_open().await;
        };
        let (results, ()) = tokio::join!(join_all((0..20).map(push)), discard);
        assert_eq!(results, vec![Ok(()); 20]);
        assert_eq!(test.observer.of_first_activation(), [SLOW]);
        let mut stored = list.read().await.unwrap().numbers;
        stored.sort_unstable();
        assert_eq!((stored, test.observer.numbers().len()), ((0..20).collect(), 20));
    }
}

#[tokio::test(start_paused = true)]
async fn one_way_messages_keep_their_order_across_a_discard() {
    for through in [0, 1] {
        let test = Fixture::start(2).await;
        let list = test.list(through, &test.cluster.owned_by(0, "list").next().unwrap().identity);
        let send = async |numbers: std::ops::Range<u64>| {
            for number in numbers {
                list.note(number).await.unwrap();
            }
        };
        send(0..10).await;
        test.await_turns(1).await;
        test.discard().await;
        let open = async {
            sleep(Duration::from_secs(1)).await;
            test.observer.gate.send_replace(true);
        };
        tokio::join!(send(10..30), open);
        test.await_turns(30).await;
        assert_eq!(test.observer.numbers(), (0..30).collect::<Vec<_>>());
        assert_eq!(test.observer.of_first_activation(), [SLOW]);
    }
}

#[tokio::test(start_paused = true)]
async fn durable_calls_continue_on_the_next_activation() {
    let test = Fixture::start(2).await;
    test.list(0, "source").forward(Numbers { numbers: (0..20).collect() }).await.unwrap();
    test.await_turns(1).await;
    test.discard().await;
    // The owner of the target may be the last to notice.
    sleep(Duration::from_secs(1)).await;
    test.observer.gate.send_replace(true);
    assert_eq!(test.await_stored("target", 20).await, (0..20).collect::<Vec<_>>());
    assert_eq!(test.observer.of_first_activation(), [SLOW]);
}

#[tokio::test(start_paused = true)]
async fn next_activation_waits_for_the_commit_in_flight() {
    let test = Fixture::start(1).await;
    let list = test.list(0, "a");
    test.hold(is_commit_of_a_list);
    let read = async {
        test.await_turns(3).await;
        test.discard().await;
        let open = async {
            sleep(Duration::from_secs(1)).await;
            test.observer.gate.send_replace(true);
        };
        tokio::join!(list.read(), open).0
    };
    let (results, read) = tokio::join!(join_all((1..4).map(async |number| list.push(number).await)), read);
    assert_eq!((results, read.unwrap().numbers), (vec![Ok(()); 3], vec![1, 2, 3]));
}

#[tokio::test(start_paused = true)]
async fn call_behind_a_full_pipeline_runs_after_the_discard() {
    behind_a_full_pipeline(false).await;
}

#[tokio::test(start_paused = true)]
async fn keyed_call_behind_a_full_pipeline_does_too() {
    behind_a_full_pipeline(true).await;
}

async fn behind_a_full_pipeline(is_keyed: bool) {
    let test = Fixture::start(1).await;
    let list = test.list(0, "a");
    list.push(1).await.unwrap();
    test.hold(is_commit_of_a_list);
    // One commit is in flight, and the following turns fill the next one.
    let first = list.fill(0);
    let others = async {
        sleep(Duration::from_millis(10)).await;
        join_all((1..11).map(async |round| list.fill(round).await)).await
    };
    let last = async {
        sleep(Duration::from_millis(20)).await;
        if is_keyed { list.once("key").push(2).await } else { list.push(2).await }
    };
    let discard = async {
        sleep(Duration::from_millis(30)).await;
        assert_eq!(test.observer.numbers(), [1], "the pipeline is full");
        test.discard_and_open().await;
    };
    let (_, _, pushed, ()) = tokio::join!(first, others, last, discard);
    assert_eq!((pushed, test.observer.numbers()), (Ok(()), vec![1, 2]));
    assert_eq!(test.observer.of_first_activation(), [1]);
}

#[tokio::test(start_paused = true)]
async fn keyed_call_in_its_lookup_runs_on_the_next_activation() {
    let test = Fixture::start(1).await;
    let list = test.list(0, "a");
    list.push(1).await.unwrap();
    test.hold(|operation| matches!(operation, StorageOperation::Scan { .. }));
    let (pushed, ()) = tokio::join!(async { list.once("key").push(2).await }, test.discard_and_open());
    assert_eq!((pushed, test.observer.numbers()), (Ok(()), vec![1, 2]));
    assert_eq!(test.observer.of_first_activation(), [1]);
}

#[tokio::test(start_paused = true)]
async fn discard_does_not_revive_a_call_that_has_timed_out() {
    let test = Fixture::start(1).await;
    let list = test.list(0, "a");
    list.push(1).await.unwrap();
    test.hold(|operation| matches!(operation, StorageOperation::Scan { .. }));
    let (pushed, ()) = tokio::join!(async { list.once("key").push(2).await }, test.discard());
    assert!(pushed.is_err());
    sleep(Duration::from_secs(1)).await;
    test.observer.gate.send_replace(true);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(test.observer.numbers(), [1]);
}

#[tokio::test(start_paused = true)]
async fn running_turn_has_ten_seconds_to_finish() {
    let test = Fixture::start(1).await;
    let list = test.list(0, "a").deadline(Duration::from_secs(60));
    let discard = async {
        test.await_turns(1).await;
        test.discard().await;
        sleep(Duration::from_secs(9)).await;
        test.observer.gate.send_replace(true);
    };
    assert_eq!(tokio::join!(async { list.push(SLOW).await }, discard).0, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn hosted_actor_hands_its_mailbox_to_the_next_one() {
    for through in [0, 1] {
        let test = Fixture::start(2).await;
        let actor = test.cluster.member(through).context().grain(test.cluster.owned_by(0, "hosted").next().unwrap());
        for amount in 0..10 {
            actor.notify(Add { amount }).await.unwrap();
        }
        test.await_turns(1).await;
        let calls = join_all((10..20).map(|amount| actor.request::<_, Total>(Add { amount })));
        let (results, ()) = tokio::join!(calls, test.discard_and_open());
        assert_eq!(results, (10..20).map(|value| Ok(Total { value })).collect::<Vec<_>>());
        test.await_turns(20).await;
        assert_eq!(test.observer.numbers()[..10], (0..10).collect::<Vec<_>>());
        assert_eq!((test.observer.numbers().len(), test.observer.of_first_activation()), (20, vec![SLOW]));
        assert_eq!(*test.observer.deactivations.lock().unwrap(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_discards_lose_and_repeat_no_call() {
    let test = Fixture::start(3).await;
    test.storage.before(|_| sleep(Duration::from_millis(rand::random_range(0..30))).map(Ok));
    let caller = async |caller: u64| {
        let through = usize::try_from(caller % 3).unwrap();
        let source = test.list(through, &format!("source-{caller}"));
        let target = test.list(through, "target");
        for number in (1..=60).map(|step| caller * 100 + step) {
            let result = match number % 3 {
                0 => target.push(number).await,
                1 => target.once(number.to_string()).push(number).await,
                _ => source.forward(Numbers { numbers: vec![number] }).await,
            };
            assert_eq!(result, Ok(()));
            sleep(Duration::from_millis(rand::random_range(0..200))).await;
        }
    };
    let discards = async {
        for _ in 0..12 {
            sleep(Duration::from_millis(700)).await;
            test.change_generation().await;
        }
    };
    tokio::join!(join_all((0..6).map(caller)), discards);
    let mut stored = test.await_stored("target", 360).await;
    stored.sort_unstable();
    assert_eq!(stored, (0..6).flat_map(|caller| (1..=60).map(move |step| caller * 100 + step)).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn no_call_runs_between_a_stall_and_its_discard() {
    let test = Fixture::start(1).await;
    let list = test.list(0, "target");
    let actor = test.cluster.member(0).context().grain(("hosted", "a"));
    list.push(1).await.unwrap();
    actor.request::<_, Total>(Add { amount: 2 }).await.unwrap();
    let stale: Vec<_> = test.observer.turns.lock().unwrap().drain(..).map(|(activation, _)| activation).collect();
    test.storage.after(|_| sleep(Duration::from_millis(100)).map(Ok));
    test.change_generation().await;
    tokio::time::advance(Duration::from_secs(3)).await;
    let results = tokio::join!(
        async { list.push(3).await },
        async { list.once("key").push(4).await },
        async { list.note(5).await },
        async { test.list(0, "source").forward(Numbers { numbers: vec![6] }).await },
        async { actor.request::<_, Total>(Add { amount: 7 }).await.map(drop) },
        async { actor.notify(Add { amount: 8 }).await },
    );
    assert_eq!(results, (Ok(()), Ok(()), Ok(()), Ok(()), Ok(()), Ok(())));
    test.await_turns(6).await;
    let turns = test.observer.turns.lock().unwrap();
    assert!(turns.len() == 6 && turns.iter().all(|(activation, _)| !stale.contains(activation)), "{turns:?}");
}

#[tokio::test(start_paused = true)]
async fn no_actor_starts_between_a_stall_and_its_discard() {
    let test = Fixture::start(1).await;
    let actor = test.cluster.member(0).context().grain(("hosted", "a"));
    test.storage.after(|_| sleep(Duration::from_millis(100)).map(Ok));
    test.change_generation().await;
    tokio::time::advance(Duration::from_secs(3)).await;
    actor.notify(Add { amount: 1 }).await.unwrap();
    assert_eq!(actor.request::<_, Total>(Add { amount: 2 }).await, Ok(Total { value: 2 }));
    test.await_turns(2).await;
    assert_eq!(*test.observer.actor_starts.lock().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn discard_of_many_grains_loses_no_message() {
    let test = Fixture::start(1).await;
    for name in 0..150 {
        let list = test.list(0, &name.to_string());
        for number in 0..50 {
            list.note(number).await.unwrap();
        }
    }
    test.discard_and_open().await;
    test.await_turns(150 * 50).await;
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_discarded_grain_survive_a_shutdown() {
    let mut test = Fixture::start(2).await;
    let list = test.list(1, &test.cluster.owned_by(0, "list").next().unwrap().identity);
    for number in 0..10 {
        list.note(number).await.unwrap();
    }
    test.await_turns(1).await;
    test.discard().await;
    let open = async {
        sleep(Duration::from_secs(1)).await;
        test.observer.gate.send_replace(true);
    };
    tokio::join!(test.cluster.shutdown(0), open).0.unwrap();
    test.await_turns(10).await;
    assert_eq!(test.observer.numbers(), (0..10).collect::<Vec<_>>());
}
