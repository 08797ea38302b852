//! Whether the injected faults entitle a cluster to continue without a running member.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use gristmill::membership::MemberId;
use gristmill::monitoring::{ClusterEvent, Operation};
use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::{Action, Event, Fault, Host, ProcessId};

use super::faults::recovery_of;
use super::{History, begins_a_shutdown, started_member};
use crate::recorder::{Moment, Observed};
use crate::setup::Membership;

/// No member is given up after a shorter silence.
const MIN_SILENCE: Duration = Duration::from_secs(2);

/// A new member counts towards the majority after this time.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// A member that has stalled in its shutdown aborts its grains, and exits this soon without learning of its eviction.
const EXIT_DELAY: Duration = Duration::from_secs(1);

impl History {
    /// Whether a process has lost its membership, and the faults of this period justify that. It may find out later.
    pub(crate) fn is_rightly_evicted(&self, process: ProcessId, period: &Range<Moment>) -> bool {
        use ClusterEvent::{ActivationsDiscarded, Fenced};

        let mut later = self.events_of(process).filter(|event| event.at.time >= period.start.time);
        self.may_be_evicted(process.host, period)
            && later.any(|event| match event.value {
                Event::Cluster(Fenced { .. } | ActivationsDiscarded { .. }) => true,
                Event::Ended => event.at.time <= period.end.time + EXIT_DELAY,
                _ => false,
            })
    }

    /// Whether the other members could take this one for dead during a period, or it could lose its majority.
    pub(crate) fn may_be_evicted(&self, host: Host, period: &Range<Moment>) -> bool {
        let own = self.faults_during(period).filter(|fault| silences(fault) && hosts_of(fault).contains(&host));
        own.map(|fault| fault.duration).sum::<Duration>() >= MIN_SILENCE || self.may_be_outnumbered(host, period)
    }

    /// Whether two hosts could each serve a grain, without a way to learn of the other. A stalled host serves nothing.
    pub(crate) fn may_be_split(&self, hosts: [Host; 2], period: &Range<Moment>) -> bool {
        let faults = || self.faults_during(period);
        let is_cut = faults().any(|fault| cuts_links(&fault) && hosts_of(&fault).iter().any(|it| hosts.contains(it)));
        is_cut && (self.setup.membership == Membership::Majority || faults().any(|fault| cuts_database(&fault)))
    }

    /// Whether a host has reason to doubt that its cluster was the only one to use the database.
    pub(crate) fn may_suspect_another_cluster(&self, host: Host, period: &Range<Moment>) -> bool {
        let faults = || self.faults_during(period);
        let has_stalled = faults().any(|fault| fault.action == Action::Stall && hosts_of(&fault).contains(&host));
        has_stalled && faults().any(|fault| cuts_database(&fault))
            || self.outages_of_all_members(period.end).next().is_some()
            || faults().any(|fault| self.may_be_evicted(Host::Member(fault.member), period))
    }

    /// The recent outages that have outlasted the ids of all members, which therefore stay recorded as the owners.
    pub(crate) fn outages_of_all_members(&self, at: Moment) -> impl Iterator<Item = Range<Moment>> {
        let is_recent = move |fault: &Observed<Fault>| fault.at < at && at.time < recovery_of(fault);
        self.faults().filter(move |fault| cuts_database(fault) && is_recent(fault)).filter_map(|fault| {
            let end = self.moment_at(fault.at.time + fault.duration + SETTLING_TIME);
            let start = self.moment_at(self.start_of_outage(fault.at.time).saturating_sub(SETTLING_TIME));
            let is_new = |process| self.member_of(process, start).is_none_or(|id| self.has_left(process, id, end));
            self.members_at(end).all(is_new).then_some(start..end)
        })
    }

    /// Whether a node has joined in this period while no other member was running, so that it has formed a cluster.
    pub(crate) fn forms_a_cluster(&self, period: &Range<Moment>) -> bool {
        let mut joins = self.events.iter().filter(|it| period.contains(&it.at) && started_member(it).is_some());
        joins.any(|join| {
            let mut others = self.members_at(join.at).filter(|other| Some(*other) != join.process);
            self.has_faults(&(join.at..join.at)) && others.all(|other| self.member_of(other, join.at).is_none())
        })
    }

    fn members_at(&self, at: Moment) -> impl Iterator<Item = ProcessId> + use<> {
        Vec::from_iter(self.processes_during(&(at..at)).filter(|it| it.host != Host::Client)).into_iter()
    }

    /// Faults of the database that overlap are one outage.
    fn start_of_outage(&self, during: Duration) -> Duration {
        let mut earlier = self.faults().filter(|it| cuts_database(it) && it.at.time < during);
        let overlapping = earlier.find(|it| during <= it.at.time + it.duration + SETTLING_TIME);
        overlapping.map_or(during, |fault| self.start_of_outage(fault.at.time))
    }

    fn has_left(&self, process: ProcessId, id: MemberId, by: Moment) -> bool {
        self.member_of(process, by) != Some(id) || self.shutdown_of(process).is_some_and(|it| it.start < by)
    }

    /// Whether a member was unresponsive, so that others may have had to wait for it.
    pub(crate) fn has_silent_member(&self, period: &Range<Moment>) -> bool {
        self.faults_during(period).any(|fault| silences(&fault) || is_crash(&fault))
    }

    /// Whether another host has crashed within this period, or has fallen silent for long enough to be evicted.
    pub(crate) fn has_new_failure_beside(&self, host: Host, period: &Range<Moment>) -> bool {
        let mut faults = self.faults().filter(|fault| period.contains(&fault.at) && hosts_of(fault) != [host; 2]);
        faults.any(|fault| is_crash(&fault) || silences(&fault) && fault.duration >= MIN_SILENCE)
    }

    /// Whether half of the members have failed, or were joining or leaving during a failure.
    fn may_be_outnumbered(&self, host: Host, period: &Range<Moment>) -> bool {
        let has_witness = self.setup.membership == Membership::Witness;
        // With a witness, only a side that runs and reaches the database can win.
        let divides = |fault: &Fault| match fault.action {
            Action::Partition | Action::CutLink | Action::SlowNetwork => true,
            _ => !has_witness && (silences(fault) || is_crash(fault)),
        };
        let faults: Vec<_> = self.faults_during(period).collect();
        let Some(first) = self.faults().find(|fault| divides(fault) && faults.contains(fault)) else { return false };
        let silence = |fault: &Fault| if is_crash(fault) { MIN_SILENCE } else { fault.duration };
        let failures = || faults.iter().filter(|fault| silences(fault) || is_crash(fault));

        let mut absent: BTreeSet<_> = failures().flat_map(hosts_of).collect();
        absent.extend(faults.iter().filter(|fault| has_witness && cuts_database(fault)).flat_map(hosts_of));
        absent.extend(self.changing_hosts(self.moment_at(first.at.time.saturating_sub(SETTLING_TIME))..period.end));
        // The witness also evicts an unaffected member if its side is no larger than the other.
        let other_side: BTreeSet<_> = faults.iter().filter(|fault| divides(fault)).flat_map(hosts_of).collect();
        let may_lose = !has_witness || absent.contains(&host) || absent.len() + other_side.len() >= self.setup.members;
        may_lose && failures().map(silence).sum::<Duration>() >= MIN_SILENCE && 2 * absent.len() >= self.setup.members
    }

    fn changing_hosts(&self, period: Range<Moment>) -> impl Iterator<Item = Host> {
        let events = self.events.iter().filter(move |event| period.contains(&event.at));
        let is_command = |event: &Event| {
            matches!(event, Event::Cluster(ClusterEvent::Ordered { operation: Operation::Drain | Operation::Host, .. }))
        };
        let changes = events.filter(move |it| begins_a_shutdown(it) || is_command(it) || started_member(it).is_some());
        changes.filter_map(|event| Some(event.process?.host)).filter(|host| *host != Host::Client)
    }
}

/// Both ends of a link, or else twice the same host.
fn hosts_of(fault: &Fault) -> [Host; 2] {
    let peer = if fault.action == Action::CutLink { fault.peer } else { fault.member };
    [fault.member, peer].map(Host::Member)
}

/// Each crash of a crash loop is a fault of its own.
fn is_crash(fault: &Fault) -> bool {
    fault.action.kind() == Some(FaultKind::Crash) && fault.action != Action::CrashLoop
}

/// A connection that was reset is opened again at once.
const fn silences(fault: &Fault) -> bool {
    cuts_links(fault) || matches!(fault.action, Action::Stall | Action::SlowNetwork)
}

const fn cuts_links(fault: &Fault) -> bool {
    match fault.action {
        Action::Partition | Action::Disconnect => true,
        // Otherwise it is the link to the client.
        Action::CutLink => fault.peer != fault.member,
        _ => false,
    }
}

const fn cuts_database(fault: &Fault) -> bool {
    matches!(fault.action, Action::Disconnect | Action::LoseDatabase | Action::StaggeredOutage | Action::Outage)
}
