use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{
    ClusterActor, ClusterConfig, ClusterContext, ClusterEvent, EventStream, MemberId, MemberStatus, OnEviction, Timing,
};
use gristmill_testkit::{Probe, Said, Say};
use turmoil::Sim;

use crate::history::{History, Seen};
use crate::network::TurmoilNetwork;

/// In simulated time. Only a failing test waits this long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

const PORT: u16 = 7000;

/// How many grains are called.
pub(crate) const GRAINS: usize = 50;

/// A simulation of hosts `node1`, `node2`, …, each of which runs a node.
pub(crate) struct World {
    simulation: Sim<'static>,
    network: TurmoilNetwork,
    shared: Arc<Shared>,
}

struct Shared {
    history: Mutex<History>,
    /// The running process of each host: its name in the history, and its context.
    running: Mutex<BTreeMap<usize, (String, ClusterContext)>>,
    /// Whether each node calls the grains in a loop.
    calling: Mutex<bool>,
    probe: Probe,
}

impl World {
    /// Starts the nodes at the same time, and waits until all agree. The first two hosts are the seeds.
    pub(crate) fn start(nodes: usize, seed: u64) -> Self {
        Self::with_latency(nodes, seed, 1, 20)
    }

    /// Like [`start`](Self::start), with the minimum and maximum network latency in milliseconds.
    pub(crate) fn with_latency(nodes: usize, seed: u64, min: u64, max: u64) -> Self {
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(seed)
            .enable_random_order()
            .simulation_duration(Duration::from_secs(3600))
            .tick_duration(Duration::from_millis(5))
            .min_message_latency(Duration::from_millis(min))
            .max_message_latency(Duration::from_millis(max))
            .tcp_capacity(1 << 14);
        let (history, running, calling) = Default::default();
        let shared = Arc::new(Shared { history, running, calling, probe: Probe::new() });
        let network = TurmoilNetwork::default();
        let mut simulation = builder.build();
        for number in 1..=nodes {
            let shared = Arc::clone(&shared);
            let network = network.clone();
            let starts = Rc::default();
            simulation
                .host(host(number), move || run(number, Rc::clone(&starts), Arc::clone(&shared), network.clone()));
        }
        let mut world = Self { simulation, network, shared };
        world.agree(&(1..=nodes).collect::<Vec<_>>());
        world
    }

    /// Partitions the nodes in `these` from the nodes in `those`, in both directions.
    pub(crate) fn partition(&self, these: &[usize], those: &[usize]) {
        for (one, other) in these.iter().flat_map(|one| those.iter().map(move |other| (*one, *other))) {
            self.cut(one, other);
            self.cut(other, one);
        }
    }

    /// Drops what one node sends to another.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.network.cut(&self.simulation, &host(from), &host(to));
    }

    pub(crate) fn heal(&self) {
        self.network.heal(&self.simulation);
    }

    /// Kills a process; its host refuses connections.
    pub(crate) fn kill(&mut self, number: usize) {
        self.shared.running.lock().unwrap().remove(&number);
        self.network.kill(&mut self.simulation, &host(number));
    }

    /// Crashes a host, which stops responding.
    pub(crate) fn crash(&mut self, number: usize) {
        self.shared.running.lock().unwrap().remove(&number);
        self.simulation.crash(host(number));
    }

    /// Starts a process on the same address, and does not wait for it to join.
    pub(crate) fn bounce(&mut self, number: usize) {
        self.network.bounce(&mut self.simulation, &host(number));
    }

    /// Starts or stops the call load on every node.
    pub(crate) fn call(&self, calling: bool) {
        *self.shared.calling.lock().unwrap() = calling;
    }

    /// Advances the simulation by the given time.
    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.simulation.step().unwrap();
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.simulation.elapsed()
    }

    pub(crate) fn history(&self) -> History {
        self.shared.history.lock().unwrap().clone()
    }

    fn running(&self, number: usize) -> Option<(String, ClusterContext)> {
        self.shared.running.lock().unwrap().get(&number).cloned()
    }

    pub(crate) fn id(&self, number: usize) -> MemberId {
        self.running(number).expect("it runs").1.id()
    }

    /// The names in the history of the processes that run on these hosts.
    pub(crate) fn names(&self, numbers: &[usize]) -> Vec<String> {
        numbers.iter().map(|number| self.running(*number).expect("it runs").0).collect()
    }

    /// Runs until the condition holds.
    pub(crate) fn eventually(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = self.now() + WAIT_TIMEOUT;
        while !condition(self) {
            assert!(self.now() < deadline, "timed out waiting until {what}\n{}", self.history());
            self.simulation.step().unwrap();
        }
    }

    /// Runs until the process on a host has seen a matching event.
    pub(crate) fn sees(&mut self, number: usize, what: &str, is_it: impl Fn(&ClusterEvent) -> bool) {
        let name = self.names(&[number]).remove(0);
        self.eventually(&format!("{name} sees: {what}"), |world| {
            world.shared.history.lock().unwrap().events(&name).any(|(_, event)| is_it(event))
        });
    }

    /// Runs until these processes see a member as dead.
    pub(crate) fn see_dead(&mut self, numbers: &[usize], id: MemberId) {
        for number in numbers {
            self.sees(*number, "a death", |event| {
                matches!(event, ClusterEvent::MemberStatusChanged { member, to: MemberStatus::Dead, .. }
                    if member.id == id)
            });
        }
    }

    /// Whether the process on a host was fenced and has not rejoined.
    pub(crate) fn is_fenced(&self, number: usize) -> bool {
        let Some((name, _)) = self.running(number) else { return false };
        let history = self.shared.history.lock().unwrap();
        let last = history.events(&name).rev().find_map(|(_, event)| match event {
            ClusterEvent::Fenced { .. } => Some(true),
            ClusterEvent::Started { .. } | ClusterEvent::Rejoined { .. } => Some(false),
            _ => None,
        });
        last == Some(true)
    }

    /// Runs until each node's topology consists of exactly these nodes.
    pub(crate) fn agree(&mut self, numbers: &[usize]) {
        self.eventually(&format!("{numbers:?} agree"), |world| {
            let running: Option<Vec<_>> = numbers.iter().map(|number| world.running(*number)).collect();
            running.is_some_and(|running| {
                let ids: BTreeSet<_> = running.iter().map(|(_, context)| context.id()).collect();
                let members = |context: &ClusterContext| -> BTreeSet<_> {
                    context.topology().members().iter().map(|member| member.id).collect()
                };
                // The events may come later than the topology.
                let names: Vec<_> = running.iter().map(|(name, _)| name.clone()).collect();
                running.iter().all(|(_, context)| members(context) == ids)
                    && world.shared.history.lock().unwrap().all_agree(&names).is_ok()
            })
        });
    }

    /// FT-7: each grain was called, and never had two activations at once.
    pub(crate) fn no_grain_was_active_twice(&self) {
        for number in 0..GRAINS {
            let most = self.shared.probe.most_alive(("test", format!("grain-{number}")));
            assert_eq!(most, 1, "activations of grain-{number} at once");
        }
    }

    /// Runs until these nodes agree, and checks the invariants of every history.
    pub(crate) fn end(&mut self, numbers: &[usize]) -> History {
        self.agree(numbers);
        let history = self.history();
        history.no_member_returns(Timing::lan().membership.quarantine_ttl / 2).unwrap();
        history.turns_answer_once().unwrap();
        history
    }
}

fn host(number: usize) -> String {
    format!("node{number}")
}

/// Runs a host's process until the host crashes. `starts` counts the host's node instances, to give each a unique name.
async fn run(number: usize, starts: Rc<Cell<usize>>, shared: Arc<Shared>, network: TurmoilNetwork) -> turmoil::Result {
    let address = |number| format!("{}:{PORT}", host(number));
    let timing = Timing::lan();
    let (name, _cluster, context) = loop {
        let name = format!("{}{}", host(number), "'".repeat(starts.get()));
        starts.set(starts.get() + 1);
        let config = ClusterConfig::builder("turmoil")
            .listen(address(number))
            .seeds([address(1), address(2)])
            .network(Arc::new(network.host(&host(number))))
            .timing(timing.clone())
            .on_eviction(OnEviction::Rejoin)
            .kind(shared.probe.kind("test"))
            .build()?;
        tokio::spawn(record(config.events(), name.clone(), Arc::clone(&shared)));
        if let Ok((cluster, context)) = ClusterActor::start_member(config).await {
            break (name, cluster, context);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    shared.running.lock().unwrap().insert(number, (name.clone(), context.clone()));
    let mut turn = 0;
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        if !*shared.calling.lock().unwrap() {
            continue;
        }
        // Each node iterates over the same grains with its own stride.
        turn += number;
        let grain = format!("grain-{}", turn % GRAINS);
        let seen = match context.request::<_, Said>(("test", grain.as_str()), Say::new("hello")).await {
            Ok(Said { member, activation, turn, .. }) => {
                Seen::Answered { grain, activation: format!("{member}/{activation}"), turn }
            }
            Err(error) => Seen::Failed(error.to_string()),
        };
        see(&shared, &name, seen);
    }
}

async fn record(mut events: EventStream, name: String, shared: Arc<Shared>) {
    while let Some(event) = events.next().await {
        see(&shared, &name, Seen::Event(event));
    }
}

fn see(shared: &Shared, name: &str, seen: Seen) {
    let at = turmoil::sim_elapsed().expect("within the simulation");
    shared.history.lock().unwrap().record(at, name, seen);
}
