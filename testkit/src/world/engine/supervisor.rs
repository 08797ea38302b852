//! Keeps the members running and performs deploys, as an orchestrator would.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gristmill::{ClusterContext, Kind};

use super::member::Member;
use crate::world::history::Version;
use crate::world::host::{Host, ProcessId};
use crate::world::node::Program;
use crate::world::process::Process;
use crate::world::settings::Settings;
use crate::world::state::{CreateKinds, Shared};

pub(super) struct Supervisor {
    pub(super) members: Vec<Member>,
    pub(super) next_kinds: Option<Vec<Kind>>,
    /// The end of the last fault, apart from the downtime of members.
    pub(super) faults_until: Duration,
    /// The time until which a crash keeps a member down. The timeout of the recovery begins then.
    pub(super) downtime_until: Duration,
    create_kinds: Arc<CreateKinds>,
    /// The members that a deploy is replacing. Its next batch waits until they have started.
    restarting: Vec<usize>,
    batches: VecDeque<Batch>,
    shared: Shared,
    settings: Arc<Settings>,
    seed: u64,
}

/// The members that a deploy replaces.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rollout {
    Only(usize),
    RollingFrom(usize),
    AllAtOnce,
}

struct Batch {
    members: Vec<usize>,
    /// `None` keeps the version of each.
    version: Option<Version>,
}

impl Supervisor {
    pub(super) fn new(shared: Shared, settings: Arc<Settings>, seed: u64) -> Self {
        Self {
            members: Vec::new(),
            next_kinds: None,
            faults_until: Duration::ZERO,
            downtime_until: Duration::ZERO,
            create_kinds: Arc::new(Vec::new),
            restarting: Vec::new(),
            batches: VecDeque::new(),
            shared,
            settings,
            seed,
        }
    }

    pub(super) fn start(&mut self, create_kinds: Arc<CreateKinds>) {
        let count = self.shared.lock().members;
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
        self.member(number).process().filter(|process| process.id == id)
    }

    /// Restarts members gracefully, after any earlier deploy.
    pub(super) fn deploy(&mut self, rollout: Rollout, version: Option<Version>) {
        let count = self.members.len();
        let batches = match rollout {
            Rollout::Only(member) => vec![vec![member]],
            Rollout::RollingFrom(first) => (0..count).map(|offset| vec![(first + offset) % count]).collect(),
            Rollout::AllAtOnce => vec![(0..count).collect()],
        };
        self.batches.extend(batches.into_iter().map(|members| Batch { members, version }));
        self.continue_deploy();
    }

    pub(super) fn supervise(&mut self, now: Duration) {
        self.continue_deploy();
        // The first member forms the cluster, which is faster than a race between all.
        let mut may_join = true;
        for member in &mut self.members {
            if member.process().is_none() && member.down_until <= now && (may_join || !member.is_new()) {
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
        for member in &self.members {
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
        Ok(())
    }

    pub(super) fn has_unsaved_state(&self) -> bool {
        self.members.iter().filter_map(Member::context).any(ClusterContext::__has_unsaved_state)
    }

    fn continue_deploy(&mut self) {
        self.restarting.retain(|number| self.members.get(*number).and_then(Member::context).is_none());
        if !self.restarting.is_empty() {
            return;
        }
        let Some(Batch { members, version }) = self.batches.pop_front() else { return };
        for &number in &members {
            let member = self.member(number);
            member.version = version.unwrap_or(member.version);
            member.terminate();
        }
        self.restarting = members;
    }
}
