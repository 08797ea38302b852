//! Process faults: kills, stalls and disconnects one member at a time, so that the cluster normally continues.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill::{ClusterContext, MemberId};
use gristmill_support::wait::Wait;
use gristmill_testkit::ProcessCluster;
use rand::seq::SliceRandom as _;
use rand::{Rng, RngExt as _};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::history::Time;
use crate::proxy::Proxy;
use crate::tally::{Fault, Tally};
use crate::{members, partition, service, trace};

/// How long the cluster may take to become complete again.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a long stall waits for the eviction. None comes if the other two members have fenced themselves.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(15);

/// A new member counts for the majority within this time. An earlier stall of another member may stop all three.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// A start can fail, for example when the proxy closes its connection. A process supervisor would try again, too.
const MAX_STARTS: u32 = 5;

/// How long a member loses the database, unless it is evicted earlier.
const MAX_OUTAGE: Duration = Duration::from_secs(12);

/// How long a fault waits for its member to run the step of a job, until one such fault has interrupted a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a fault waits for any member to write behind, until one such fault has hit unsaved changes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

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
    pub(crate) fn new(cluster: ProcessCluster, members: usize, tally: Tally) -> Self {
        let address = |member| {
            let mut grains = (0..1_000).map(|name| ("account", name.to_string()));
            let grain = grains.find(|grain| cluster.owner(grain.clone()) == member).expect("the member owns no grain");
            cluster.context().owner(grain).unwrap().address.to_string()
        };
        let addresses = (0..members).map(address).collect();
        let departures = Arc::default();
        let observer = tokio::spawn(observe(cluster.context().clone(), Arc::clone(&departures)));
        Self { cluster, tally, addresses, departures, killed: BTreeSet::new(), observer }
    }

    /// Injects faults until the round is over. Returns when all members are running again.
    pub(crate) async fn run(&mut self, proxy: &Proxy, mut random: impl Rng, is_over: impl Fn() -> bool) {
        let mut deck = Vec::new();
        loop {
            self.wait_until_complete().await;
            sleep(SETTLING_TIME + Duration::from_millis(random.random_range(0..500))).await;
            let mut member = random.random_range(0..self.addresses.len());
            let duration = Duration::from_millis(random.random_range(50..1_200));
            let ids = self.wait_until_complete().await;
            if is_over() {
                return;
            }
            if deck.is_empty() {
                deck = vec![Fault::Kill, Fault::Kill, Fault::ShortStall, Fault::ShortStall, Fault::LongStall];
                deck.extend(self.tally.requires_fault(Fault::Outage).then_some(Fault::Outage));
                deck.shuffle(&mut random);
            }
            // Faults that have not occurred yet, or have had no effect, come first.
            deck.sort_by_key(|fault| self.tally.lacks(*fault) || self.tally.lacks_loss_by(*fault));
            let fault = deck.pop().unwrap();
            let losing = match fault {
                Fault::Kill => Some(Fault::KillWhileUnsaved),
                Fault::LongStall => Some(Fault::StallWhileUnsaved),
                _ => None,
            };
            if losing.is_some_and(|it| self.tally.lacks(it)) || self.tally.lacks_loss_by(fault) {
                // A member that has just joined may have no grains yet.
                let writer = || (member..ids.len()).chain(0..member).find(|it| trace::is_writing_behind(ids[*it]));
                member = poll(WRITE_TIMEOUT, writer).await.unwrap_or(member);
            }
            let id = ids[member];
            match fault {
                Fault::Kill => self.aim_at_step(id, Fault::KillDuringStep).await,
                Fault::ShortStall | Fault::LongStall => self.aim_at_step(id, Fault::StallDuringStep).await,
                _ => {}
            }
            if let Some(losing) = losing
                && trace::is_writing_behind(id)
            {
                self.tally.fault(losing, format!("member {id}"));
            }
            self.inject(fault, (member, id), duration, proxy).await;
        }
    }

    /// Injects these faults in turn, until the round is over. Returns when all members are running again.
    pub(crate) async fn cycle(
        &mut self,
        faults: &[Fault],
        proxy: &Proxy,
        mut random: impl Rng,
        is_over: impl Fn() -> bool,
    ) {
        for fault in faults.iter().cycle() {
            self.wait_until_complete().await;
            sleep(SETTLING_TIME + Duration::from_millis(random.random_range(0..500))).await;
            let ids = self.wait_until_complete().await;
            if is_over() {
                return;
            }
            let member = random.random_range(0..ids.len());
            let duration = Duration::from_millis(random.random_range(300..1_500));
            self.inject(*fault, (member, ids[member]), duration, proxy).await;
        }
    }

    async fn inject(&mut self, fault: Fault, (member, id): (usize, MemberId), duration: Duration, proxy: &Proxy) {
        self.tally.fault(fault, format!("member {id} at {}", self.addresses[member]));
        match fault {
            Fault::Kill => {
                self.killed.insert(id);
                // The restart may come before or after the others have noticed.
                drop(tokio::join!(timeout(duration, self.cluster.kill(member)), sleep(duration)));
                self.restart(member).await;
            }
            Fault::Outage => {
                proxy.block(Some(&self.addresses[member]));
                poll(MAX_OUTAGE, || (self.id(member) != Some(id)).then_some(())).await;
                sleep(duration).await;
                proxy.block(None);
            }
            Fault::Partition => {
                let other = (member + 1) % self.addresses.len();
                partition::isolate(&[&self.addresses[member], &self.addresses[other]]);
                sleep(3 * duration).await;
                partition::isolate(&[]);
            }
            Fault::RollingRestart => self.restart_all().await,
            _ => self.stall((member, id), fault == Fault::LongStall, duration).await,
        }
        self.tally.note(format!("the process at {} runs again", self.addresses[member]));
    }

    async fn stall(&mut self, (member, id): (usize, MemberId), awaits_eviction: bool, duration: Duration) {
        self.cluster.stall(member);
        let is_evicted = || (self.id(member) != Some(id)).then_some(());
        if awaits_eviction && poll(EVICTION_TIMEOUT, is_evicted).await.is_some() {
            self.tally.fault(Fault::Eviction, format!("member {id}"));
        }
        sleep(duration).await;
        self.cluster.resume(member);
    }

    async fn restart_all(&mut self) {
        for member in 0..self.addresses.len() {
            // The faults of the proxy can make a shutdown exceed its grace period.
            let is_graceful = AssertUnwindSafe(self.cluster.shutdown(member)).catch_unwind().await.is_ok();
            self.tally.add("graceful_shutdowns", is_graceful.into());
            self.restart(member).await;
            self.wait_until_complete().await;
        }
    }

    /// The members that have departed since the last call without being killed.
    pub(crate) fn take_evictions(&mut self) -> BTreeMap<String, Time> {
        let departures = std::mem::take(&mut *self.departures.lock().unwrap());
        let evictions = departures.into_iter().filter(|(id, _)| !self.killed.remove(id));
        evictions.map(|(id, time)| (id.to_string(), time)).collect()
    }

    async fn aim_at_step(&self, member: MemberId, fault: Fault) {
        let limit = if self.tally.lacks(fault) { STEP_TIMEOUT } else { Duration::ZERO };
        if poll(limit, || service::is_called_by(member).then_some(())).await.is_some() {
            self.tally.fault(fault, format!("member {member}"));
        }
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
        poll(JOIN_TIMEOUT, || (0..self.addresses.len()).map(|member| self.id(member)).collect()).await.unwrap_or_else(
            || {
                let topology = self.cluster.context().topology();
                let faults = self.tally.take_timeline();
                panic!("a member is missing in {topology:?} after {faults:#?}; see {}", members::directory().display())
            },
        )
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
    Wait::up_to(limit).every(POLL_INTERVAL).poll(async || condition(), Option::is_some).await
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
