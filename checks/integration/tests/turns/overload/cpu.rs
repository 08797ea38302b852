//! Members on TCP with one worker thread each, in real time. A method sleeps in place of computing.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gristmill::report::Wanted;
use gristmill::storage::MemoryStorage;
use gristmill::{CallError, Cluster, ClusterActor, ClusterConfig, ClusterContext, Kind, RequestError, Turn};
use gristmill_support::wait::{Wait, eventually};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::journal::MINUTE;

const METHOD_TIME: Duration = Duration::from_millis(8);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const GRAINS: u32 = 2_000;

/// The load, as a multiple of the capacity.
const MULTIPLE: u32 = 4;

/// The number of consecutive calls that are judged together, for each member.
const BATCH: u32 = 2_000;

static NEXT_ID: AtomicU32 = AtomicU32::new(0);
static SHED_IN_TASKS: AtomicU32 = AtomicU32::new(0);
static EXECUTED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());
static SHED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

#[gristmill::value]
#[derive(Default, Clone)]
struct Solver {
    solved: u32,
}

#[gristmill::grain(name_type = u32)]
impl Solver {
    fn read(&self, id: u32) -> u32 {
        EXECUTED.lock().unwrap().insert(id);
        thread::sleep(METHOD_TIME);
        self.solved
    }

    fn change(&mut self, id: u32) {
        self.solved = self.read(id) + 1;
    }

    fn count_in_task(&mut self, turn: &Turn<Self>) {
        self.count();
        let call = SolverClient::new(turn, GRAINS + 1).count();
        turn.spawn(async move {
            let sent = Instant::now();
            // A call can also expire in a mailbox, before the member has detected the overload.
            let is_shed = call.await.is_err() && sent.elapsed() < DEFAULT_TIMEOUT / 2;
            SHED_IN_TASKS.fetch_add(is_shed.into(), Ordering::Relaxed);
        });
    }

    fn count(&mut self) {
        self.solved += 1;
    }
}

#[derive(Debug, Clone, Copy)]
enum Form {
    Read,
    Keyed,
    Atomic,
}

struct Node {
    context: ClusterContext,
    _cluster: Cluster,
    runtime: Runtime,
}

#[derive(Debug, Default)]
struct Tally {
    in_time: u32,
    shed: u32,
    other: u32,
}

impl Form {
    async fn call(self, context: &ClusterContext, id: u32) -> Result<(), CallError> {
        let solver = |number| SolverClient::new(context, number % GRAINS);
        match self {
            Self::Read => solver(id).read(id).await.map(drop),
            Self::Keyed => solver(id).change(id).once(id.to_string()).await,
            Self::Atomic => {
                context.atomically((solver(id).change(id), solver(id + GRAINS / 2).count())).await.map(drop)
            }
        }
    }
}

impl Node {
    fn member(storage: &MemoryStorage) -> Self {
        let config = ClusterConfig::builder("test").storage(storage.clone()).witness().kind(Kind::of::<Solver>());
        Self::start(async { ClusterActor::start_member(config.build().unwrap()).await.unwrap() })
    }

    fn client_of(member: &Self) -> Self {
        let config = ClusterConfig::builder("test").seeds([member.context.address().clone()]);
        Self::start(async { ClusterActor::start_client(config.build().unwrap()).await.unwrap() })
    }

    fn start(start: impl Future<Output = (Cluster, ClusterContext)>) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (cluster, context) = runtime.block_on(start);
        Self { context, _cluster: cluster, runtime }
    }

    async fn is_short_of_cpu(&self) -> bool {
        self.context.report(Wanted::default().diagnostics()).await.diagnostics.unwrap().short_of_cpu_since.is_some()
    }

    /// The task returns `None` if the answer is late, counted from now.
    fn spawn_call(&self, form: Form) -> JoinHandle<Option<Result<(), CallError>>> {
        let context = self.context.clone();
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let arrival = Instant::now();
        self.runtime.spawn(async move {
            let result = form.call(&context, id).await;
            // An atomic call undoes its parts.
            if matches!(result, Err(CallError::Failed(RequestError::Overloaded))) && !matches!(form, Form::Atomic) {
                SHED.lock().unwrap().insert(id);
            }
            (arrival.elapsed() < DEFAULT_TIMEOUT).then_some(result)
        })
    }

    /// Overloads the members until they use at least half of their capacity, and shed all other calls in time.
    fn flood_until_stable(&self, form: Form, members: u32) {
        let arrive = || {
            thread::sleep(METHOD_TIME);
            (0..MULTIPLE * members).map(|_| self.spawn_call(form))
        };
        let batch = || {
            let calls = Vec::from_iter((0..BATCH / MULTIPLE).flat_map(|_| arrive()));
            let end = Instant::now() + DEFAULT_TIMEOUT;
            while Instant::now() < end && !calls.iter().all(JoinHandle::is_finished) {
                arrive().for_each(drop);
            }
            let mut tally = Tally::default();
            for call in calls {
                match call.is_finished().then(|| self.runtime.block_on(call).unwrap()).flatten() {
                    Some(Ok(())) => tally.in_time += 1,
                    Some(Err(CallError::Failed(RequestError::Overloaded))) => tally.shed += 1,
                    _ => tally.other += 1,
                }
            }
            println!("{form:?}: {tally:?}");
            tally
        };
        let capacity = members * BATCH / MULTIPLE;
        let is_stable = |tally: &Tally| tally.other == 0 && tally.shed > capacity && tally.in_time > capacity / 2;
        Wait::up_to(2 * MINUTE).value_blocking(|| [batch(), batch()], |both| both.iter().all(is_stable));
        assert!(SHED.lock().unwrap().is_disjoint(&EXECUTED.lock().unwrap()), "a call that was shed has run");
    }
}

fn sheds_and_recovers(member: &Node, caller: &Node, form: Form) {
    caller.flood_until_stable(form, 1);
    member.runtime.block_on(async {
        assert!(member.is_short_of_cpu().await);
        let report = member.context.report(Wanted::default().diagnostics()).await;
        assert!(report.diagnostics.unwrap().cpu_shed_calls > 0);
        eventually("the shortage ends", async || !member.is_short_of_cpu().await).await;
    });
    caller.runtime.block_on(caller.spawn_call(form)).unwrap().unwrap().unwrap();
}

#[test]
#[ignore = "drill"]
fn member_sheds_the_calls_of_its_own_process() {
    thread::scope(|scope| {
        for form in [Form::Read, Form::Keyed, Form::Atomic] {
            scope.spawn(move || {
                let member = Node::member(&MemoryStorage::new());
                sheds_and_recovers(&member, &member, form);
            });
        }
    });
}

#[test]
#[ignore = "long"]
fn three_members_shed_remote_calls_and_stay_in_the_cluster() {
    let storage = MemoryStorage::new();
    let members = [(); 3].map(|()| Node::member(&storage));
    let client = Node::client_of(&members[2]);
    let ids = || members.each_ref().map(|member| member.context.id());
    let before = ids();
    client.flood_until_stable(Form::Read, 3);
    assert_eq!(ids(), before);
    assert!(members.iter().all(|member| member.context.topology().members().len() == 3));
}

#[test]
#[ignore = "drill"]
fn long_timeouts_and_calls_of_grains_are_not_shed() {
    let member = Node::member(&MemoryStorage::new());
    let solver = SolverClient::new(&member.context, GRAINS);
    thread::scope(|scope| {
        let flood = scope.spawn(|| member.flood_until_stable(Form::Read, 1));
        while !flood.is_finished() {
            member.runtime.block_on(solver.count_in_task().deadline(MINUTE)).unwrap();
            thread::sleep(10 * METHOD_TIME);
        }
    });
    assert_eq!(SHED_IN_TASKS.load(Ordering::Relaxed), 0);
}
