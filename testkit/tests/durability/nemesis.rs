//! Process faults: kills and stalls one member at a time, so that a majority normally survives.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill::{ClusterContext, MemberId};
use gristmill_testkit::ProcessCluster;
use rand::seq::SliceRandom as _;
use rand::{Rng, RngExt as _};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::history::Time;
use crate::members::{self, MEMBERS};
use crate::tally::{Fault, Tally};

/// How long the cluster may take to become complete again.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a long stall waits for the eviction. None comes if the other two members have fenced themselves.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(15);

/// A new member counts for the majority within this time. An earlier stall of another member may stop all three.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// A start can fail, for example when the proxy closes its connection. A process supervisor would try again, too.
const MAX_STARTS: u32 = 5;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Nemesis {
    cluster: ProcessCluster,
    tally: Tally,
    /// The address of each member of the cluster.
    addresses: Vec<String>,
    /// The members that have left the client's topology, for any reason.
    departures: Arc<Mutex<BTreeMap<MemberId, Time>>>,
    killed: BTreeSet<MemberId>,
    observer: JoinHandle<()>,
}

impl Nemesis {
    pub(crate) fn new(cluster: ProcessCluster, tally: Tally) -> Self {
        let address = |member| {
            let mut grains = (0..1_000).map(|name| ("account", name.to_string()));
            let grain = grains.find(|grain| cluster.owner(grain.clone()) == member).expect("the member owns no grain");
            cluster.context().owner(grain).unwrap().address.to_string()
        };
        let (addresses, departures) = ((0..MEMBERS).map(address).collect(), Arc::default());
        let observer = tokio::spawn(observe(cluster.context().clone(), Arc::clone(&departures)));
        Self { cluster, tally, addresses, departures, killed: BTreeSet::new(), observer }
    }

    /// Injects faults until the round is over. Returns when all members are running again.
    pub(crate) async fn run(&mut self, mut random: impl Rng, is_over: impl Fn() -> bool) {
        let mut deck = Vec::new();
        loop {
            self.wait_until_complete().await;
            sleep(SETTLING_TIME + Duration::from_millis(random.random_range(0..500))).await;
            let member = random.random_range(0..MEMBERS);
            let duration = Duration::from_millis(random.random_range(50..1_200));
            let id = self.wait_until_complete().await[member];
            if is_over() {
                return;
            }
            if deck.is_empty() {
                deck = vec![Fault::Kill, Fault::Kill, Fault::ShortStall, Fault::ShortStall, Fault::LongStall];
                deck.shuffle(&mut random);
            }
            let fault = deck.pop().unwrap();
            self.tally.fault(fault, format!("member {id} at {}", self.addresses[member]));
            if fault == Fault::Kill {
                self.killed.insert(id);
                // The restart may come before or after the others have noticed.
                drop(tokio::join!(timeout(duration, self.cluster.kill(member)), sleep(duration)));
                self.restart(member).await;
            } else {
                self.cluster.stall(member);
                let is_evicted = || (self.id(member) != Some(id)).then_some(());
                if fault == Fault::LongStall && poll(EVICTION_TIMEOUT, is_evicted).await.is_some() {
                    self.tally.fault(Fault::Eviction, format!("member {id}"));
                }
                sleep(duration).await;
                self.cluster.resume(member);
            }
            self.tally.note(format!("the process at {} runs again", self.addresses[member]));
        }
    }

    /// The members that have departed since the last call without being killed.
    pub(crate) fn take_evictions(&mut self) -> BTreeMap<String, Time> {
        let departures = std::mem::take(&mut *self.departures.lock().unwrap());
        let evictions = departures.into_iter().filter(|(id, _)| !self.killed.remove(id));
        evictions.map(|(id, time)| (id.to_string(), time)).collect()
    }

    async fn restart(&mut self, member: usize) {
        for _ in 0..MAX_STARTS {
            if AssertUnwindSafe(self.cluster.restart(member)).catch_unwind().await.is_ok() {
                return;
            }
            self.tally.add("failed_starts", 1);
        }
        panic!("member {member} failed to start {MAX_STARTS} times; see {}", members::directory().display());
    }

    async fn wait_until_complete(&self) -> Vec<MemberId> {
        poll(JOIN_TIMEOUT, || (0..MEMBERS).map(|member| self.id(member)).collect()).await.unwrap_or_else(|| {
            let (topology, faults) = (self.cluster.context().topology(), self.tally.take_timeline());
            panic!("a member is missing in {topology:?} after {faults:#?}; see {}", members::directory().display())
        })
    }

    fn id(&self, member: usize) -> Option<MemberId> {
        let topology = self.cluster.context().topology();
        topology.members().iter().rfind(|it| it.address.as_str() == self.addresses[member]).map(|it| it.id)
    }
}

impl Drop for Nemesis {
    fn drop(&mut self) {
        self.observer.abort();
    }
}

/// Returns `None` if the condition yields nothing within the limit.
async fn poll<T>(limit: Duration, condition: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        let result = condition();
        if result.is_some() || Instant::now() > deadline {
            return result;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Records every departure, including the evictions that a busy machine causes.
async fn observe(client: ClusterContext, departures: Arc<Mutex<BTreeMap<MemberId, Time>>>) {
    let mut before = BTreeSet::new();
    loop {
        let now: BTreeSet<_> = client.topology().members().iter().map(|member| member.id).collect();
        departures.lock().unwrap().extend(before.difference(&now).map(|id| (*id, Time::now())));
        before = now;
        sleep(POLL_INTERVAL).await;
    }
}
