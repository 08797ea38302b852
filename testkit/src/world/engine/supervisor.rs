//! Keeps the members running and performs deploys, as an orchestrator would.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gristmill::{ClusterContext, Kind};

use super::deploy::{Rollout, Step};
use super::member::Member;
use super::neighbors::Neighbors;
use crate::world::history::Version;
use crate::world::host::{Host, ProcessId, SPARE_HOSTS};
use crate::world::node::Program;
use crate::world::process::Process;
use crate::world::settings::Settings;
use crate::world::state::{CreateKinds, Shared};

pub(super) struct Supervisor {
    /// Including the spare hosts.
    pub(super) members: Vec<Member>,
    pub(super) neighbors: Neighbors,
    pub(super) next_kinds: Option<Vec<Kind>>,
    /// The end of the last fault, apart from the downtime of members.
    pub(super) faults_until: Duration,
    /// The time until which a crash keeps a member down. The timeout of the recovery begins then.
    pub(super) downtime_until: Duration,
    create_kinds: Arc<CreateKinds>,
    /// What remains of all deploys.
    steps: VecDeque<Step>,
    /// The end of the previous step.
    last_step: Duration,
    shared: Shared,
    settings: Arc<Settings>,
    seed: u64,
}

impl Supervisor {
    pub(super) fn new(shared: Shared, settings: Arc<Settings>, seed: u64) -> Self {
        Self {
            members: Vec::new(),
            neighbors: Neighbors::new(shared.clone(), seed),
            next_kinds: None,
            faults_until: Duration::ZERO,
            downtime_until: Duration::ZERO,
            create_kinds: Arc::new(Vec::new),
            steps: VecDeque::new(),
            last_step: Duration::ZERO,
            shared,
            settings,
            seed,
        }
    }

    pub(super) fn start(&mut self, create_kinds: Arc<CreateKinds>) {
        let count = self.shared.lock().members + SPARE_HOSTS;
        self.members = (0..count).map(|number| Member::new(number, self.shared.clone())).collect();
        self.create_kinds = create_kinds;
    }

    #[expect(clippy::indexing_slicing, reason = "the numbers in plans are taken modulo the number of members")]
    pub(super) fn member(&mut self, number: usize) -> &mut Member {
        &mut self.members[number]
    }

    /// `None` if it has ended.
    pub(super) fn process(&mut self, id: ProcessId) -> Option<&mut Process> {
        let Host::Member(number) = id.host else { return None };
        let own = self.members.get_mut(number).and_then(Member::process).filter(|process| process.id == id);
        own.or_else(|| self.neighbors.process(id))
    }

    /// Begins a deploy after any earlier one.
    pub(super) fn deploy(&mut self, rollout: Rollout, version: Option<Version>) {
        self.steps.extend(rollout.steps(self.shared.lock().members, version));
        self.continue_deploy();
    }

    pub(super) fn supervise(&mut self, now: Duration) {
        self.continue_deploy();
        let members = self.shared.lock().members;
        let hosts = self.shared.lock().hosts_in_use();
        // The first member forms the cluster, which is faster than a race between all.
        let mut may_join = true;
        for (number, member) in self.members.iter_mut().enumerate().take(hosts) {
            let may_start = may_join || !member.is_new() || number >= members;
            if member.process().is_none() && member.down_until <= now && may_start {
                let next_kinds = self.next_kinds.as_ref().filter(|_| member.version == Version::Next);
                let next_kinds = next_kinds.cloned().unwrap_or_default();
                let program = Program { create_kinds: Arc::clone(&self.create_kinds), next_kinds };
                member.start_process(Arc::clone(&self.settings), self.seed, program);
            }
            may_join &= member.context().is_some();
        }
    }

    pub(super) fn has_faults(&self, now: Duration) -> bool {
        now < self.faults_until
    }

    /// Checks that all members run, and that each node has exactly these in its topology.
    pub(super) fn check_agreement(&self, client: Option<&ClusterContext>) -> Result<(), String> {
        let mut contexts = Vec::new();
        let hosts = self.shared.lock().hosts_in_use();
        for member in self.members.iter().take(hosts) {
            contexts.push(member.context().ok_or_else(|| format!("{} is not running", member.host))?);
        }
        let mut ids: Vec<_> = contexts.iter().map(|context| context.id()).collect();
        ids.sort_unstable();

        for context in contexts.into_iter().chain(client) {
            context.health().map_err(|reason| format!("{} is not ready: {reason}", context.address()))?;
            if !context.topology().members().iter().map(|member| &member.id).eq(&ids) {
                return Err(format!("{} has other members in its topology", context.address()));
            }
        }
        if self.steps.is_empty() { Ok(()) } else { Err("a deploy has not finished".into()) }
    }

    pub(super) fn has_unsaved_state(&self) -> bool {
        self.members.iter().filter_map(Member::context).any(ClusterContext::__has_unsaved_state)
    }

    fn continue_deploy(&mut self) {
        let now = self.shared.lock().now;
        while let Some(step) = self.steps.front().cloned()
            && self.perform(step, now)
        {
            self.steps.pop_front();
            self.last_step = now;
        }
    }

    /// Returns whether the step is complete.
    fn perform(&mut self, step: Step, now: Duration) -> bool {
        match step {
            Step::Restart(hosts, version) => self.terminate(hosts, version),
            Step::Add(hosts, version) => {
                self.shared.lock().extra_members = hosts.len();
                let version = version.unwrap_or(self.member(0).version);
                for host in hosts {
                    self.member(host).version = version;
                }
            }
            // An orchestrator does not scale in while members are not ready. They may need these for their majority.
            Step::Remove(hosts) if self.members.iter().take(hosts.start).any(Member::is_fenced) => return false,
            Step::Remove(hosts) => {
                self.shared.lock().extra_members = 0;
                self.terminate(hosts, None);
            }
            Step::Inject(fault) => self.shared.lock().inject(Duration::ZERO, fault),
            Step::ListForeignSeed(host) => self.shared.lock().has_foreign_seed = host.map(Host::Member),
            Step::StartNeighbor(name, host) => self.neighbors.start(name, host.map(Host::Member)),
            Step::StopNeighbors => self.neighbors.stop(),
            Step::Sleep(duration) => return now >= self.last_step + duration,
            Step::AwaitStart(mut hosts) => return hosts.all(|host| self.member(host).context().is_some()),
            Step::AwaitReady(mut hosts) => return hosts.all(|host| self.member(host).has_warmed_up()),
            Step::AwaitExit(mut hosts) => return hosts.all(|host| self.member(host).process().is_none()),
        }
        true
    }

    fn terminate(&mut self, hosts: Range<usize>, next_version: Option<Version>) {
        for host in hosts {
            let member = self.member(host);
            member.version = next_version.unwrap_or(member.version);
            member.terminate();
        }
    }
}
