//! Whether the injected faults entitle a cluster to continue without a running member.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use gristmill::monitoring::{ClusterEvent, Operation};
use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::{Action, Event, Fault, Host, ProcessId};

use super::faults::recovery_of;
use super::{Activation, History, begins_a_shutdown, started_member};
use crate::recorder::{Moment, Observed};
use crate::setup::Membership;

/// No member is given up after a shorter silence.
const MIN_SILENCE: Duration = Duration::from_secs(2);

/// A new member counts towards the majority after this time.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// A member that has stalled in its shutdown aborts its grains, and exits this soon without learning of its eviction.
/// After a drain, it rejoins instead.
const EXIT_DELAY: Duration = Duration::from_secs(1);

impl History {
    /// Whether a process has lost its membership, and the faults of this period justify that. It may find out later.
    pub(crate) fn is_rightly_evicted(&self, process: ProcessId, period: &Range<Moment>) -> bool {
        use ClusterEvent::{ActivationsDiscarded, Fenced, Rejoined};

        let mut later = self.events_of(process).filter(|event| event.at.time >= period.start.time);
        self.may_be_evicted(process.host, period)
            && later.any(|event| match event.value {
                Event::Cluster(Fenced { .. } | ActivationsDiscarded { .. }) => true,
                Event::Ended => event.at.time <= period.end.time + EXIT_DELAY,
                Event::Cluster(Rejoined { .. }) => {
                    self.drain_of(process, period.end).is_some()
                        && event.at.time <= period.end.time + EXIT_DELAY + SETTLING_TIME
                }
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
            || hosts.iter().any(|host| self.has_late_network(*host, period))
    }

    /// Whether a host may form a cluster of its own, because its connections are refused.
    pub(crate) fn has_late_network(&self, host: Host, period: &Range<Moment>) -> bool {
        self.faults_during(period).any(|fault| fault.action == Action::RefuseAll && Host::Member(fault.member) == host)
    }

    /// Whether an activation has begun on such a host, while the existing cluster had its grain too.
    pub(crate) fn is_late_rival(&self, activation: &Activation) -> bool {
        let began = activation.began;
        let last = self.activations.iter().rfind(|it| it.grain == activation.grain && it.began < began);
        // The state in transit may be given up before its grain starts. The late state then only has to be lost too.
        let is_lost = |it: &Activation| it.has_moved() && !self.passes_state_on(it);
        // It may also remain, if a request has ended the other one.
        let life = began..activation.ended.unwrap_or(began);
        let is_explained = is_lost(activation)
            || activation.reason.as_deref() == Some("discarded")
            || self.is_deactivation_requested(activation.grain, &life);
        let yields = last.is_some_and(is_lost) && is_explained;
        let members =
            last.filter(|it| it.process != activation.process).and_then(|it| it.member).zip(activation.member);
        let has_merged = members.is_some_and(|(old, new)| self.share_a_topology(old, new, &(..began)));
        self.has_late_network(activation.process.host, &(began..began))
            && (yields && !has_merged || self.rivals_of(activation).next().is_some())
    }

    /// Whether a second cluster has ended with an activation, while a stalled member kept an earlier state. No process
    /// then knows that the grain has run there.
    pub(crate) fn is_forgotten_rival(&self, activation: &Activation) -> bool {
        let process = activation.process;
        let Some(end) = self.crash_of(process).or(self.shutdown_of(process).map(|it| it.start)) else { return false };
        let last_chance = self.moment_at(end.time.saturating_sub(SETTLING_TIME))..end;
        !self.setup.has_database()
            && !self.passes_state_on(activation)
            && self.rivals_of(activation).any(|rival| self.is_silent(rival.process, &last_chance))
    }

    /// The earlier activations in other processes that still run, or whose state is in transit and arrives later.
    fn rivals_of<'a>(&'a self, activation: &'a Activation) -> impl Iterator<Item = &'a Activation> {
        let is_earlier = |it: &&Activation| it.grain == activation.grain && it.began < activation.began;
        let start = self.start_of(activation);
        let is_in_transit = move |it: &Activation| self.arrivals_from(it).any(|arrival| arrival.at > start);
        let earlier = self.activations.iter().filter(is_earlier).filter(|it| it.process != activation.process);
        earlier.filter(move |it| it.overlaps(activation) || is_in_transit(it))
    }

    pub(crate) fn passes_state_on(&self, activation: &Activation) -> bool {
        self.arrivals_from(activation).next().is_some()
    }

    /// When a host has recently stalled. Without a database, it starts no hook until a second after that.
    pub(crate) fn stall_before(&self, host: Host, at: Moment) -> Option<Moment> {
        let mut stalls = self.faults().filter(|it| it.action == Action::Stall && Host::Member(it.member) == host);
        let is_recent = |it: &Observed<Fault>| it.at < at && at.time < it.at.time + it.duration + 2 * SETTLING_TIME;
        stalls.find(is_recent).filter(|_| !self.setup.has_database()).map(|stall| stall.at)
    }

    /// Whether a member may have formed a second cluster, which only a merge ends.
    pub(crate) fn may_have_second_cluster(&self, period: &Range<Moment>) -> bool {
        let is_recent = |fault: &Observed<Fault>| fault.at < period.end && period.start.time < recovery_of(fault);
        let hides_members = |fault: &Observed<Fault>| {
            let during = fault.at..self.moment_at(fault.at.time + fault.duration + SETTLING_TIME);
            fault.action == Action::RefuseAll
                || silences(fault) && self.events_during(&during).any(|event| started_member(event).is_some())
        };
        !self.setup.has_database() && self.faults().any(|fault| is_recent(&fault) && hides_members(&fault))
    }

    /// Whether a host has reason to doubt that its cluster was the only one to use the database.
    pub(crate) fn may_suspect_another_cluster(&self, host: Host, period: &Range<Moment>) -> bool {
        let faults = || self.faults_during(period);
        let has_stalled = faults().any(|fault| fault.action == Action::Stall && hosts_of(&fault).contains(&host));
        let new_hosts =
            BTreeSet::from_iter(self.joins_in_an_outage(period.end).filter_map(|it| Some(it.process?.host)));
        // The ownership record then names no member that this one knows.
        let are_owners_replaced = self.setup.membership == Membership::Majority
            && new_hosts.iter().filter(|it| **it != Host::Client).count() + 1 >= self.setup.members;
        has_stalled && faults().any(|fault| cuts_database(&fault))
            || new_hosts.contains(&host)
            || are_owners_replaced
            || faults().any(|fault| self.may_be_evicted(Host::Member(fault.member), period))
    }

    /// The joins during a recent fault of the database. Such a member serves before it has acquired the ownership.
    pub(crate) fn joins_in_an_outage(&self, at: Moment) -> impl Iterator<Item = &Observed<Event>> {
        let is_recent = move |fault: &Observed<Fault>| fault.at < at && at.time < recovery_of(fault);
        self.faults().filter(move |fault| fails_writes(fault) && is_recent(fault)).flat_map(move |fault| {
            let outage = self.start_of_outage(fault.at.time)..fault.at.time + fault.duration + SETTLING_TIME;
            let joins = self.events.iter().filter(move |it| it.at < at && started_member(it).is_some());
            joins.filter(move |join| outage.contains(&join.at.time))
        })
    }

    /// Whether no other member was running within the reach of the node that joins.
    pub(crate) fn forms_a_cluster(&self, join: &Observed<Event>) -> bool {
        let Some(own) = join.process else { return false };
        let is_absent = |other: ProcessId| {
            self.member_of(other, join.at).is_none()
                || self.has_lost_majority(other, join.at)
                || self.is_unknown_to(other, own, join.at)
                || [own, other].iter().any(|it| self.is_partitioned(it.host, join.at))
        };
        let moment = join.at..join.at;
        self.processes_during(&moment).filter(|it| it.host != Host::Client && *it != own).all(is_absent)
    }

    /// Whether a process has stopped its grains since its last join, and the faults justify that.
    fn has_lost_majority(&self, process: ProcessId, at: Moment) -> bool {
        let earlier = self.events_of(process).rev().filter(|event| event.at < at);
        let mut since_join = earlier.take_while(|event| started_member(event).is_none());
        let fenced = since_join.find(|event| matches!(event.value, Event::Cluster(ClusterEvent::Fenced { .. })));
        fenced.is_some_and(|event| self.may_be_evicted(process.host, &(event.at..event.at)))
    }

    /// Faults of the database that overlap are one outage.
    fn start_of_outage(&self, during: Duration) -> Duration {
        let mut earlier = self.faults().filter(|it| fails_writes(it) && it.at.time < during);
        let overlapping = earlier.find(|it| during <= it.at.time + it.duration + SETTLING_TIME);
        overlapping.map_or(during, |fault| self.start_of_outage(fault.at.time))
    }

    /// Whether a process crashes during a period, or a fault in it keeps the process from responding.
    pub(crate) fn is_silent(&self, process: ProcessId, period: &Range<Moment>) -> bool {
        let hits = |fault: &Observed<Fault>| silences(fault) && hosts_of(fault).contains(&process.host);
        let overlaps =
            |fault: &Observed<Fault>| fault.at < period.end && period.start.time < fault.at.time + fault.duration;
        self.crash_of(process).is_some_and(|crash| period.contains(&crash))
            || self.faults().any(|fault| hits(&fault) && overlaps(&fault))
    }

    /// Whether a process does not respond when a stalled member resumes within a period.
    pub(crate) fn is_silent_after_a_stall(&self, process: ProcessId, period: &Range<Moment>) -> bool {
        let ends = self.faults().filter(|fault| fault.action == Action::Stall).map(|it| it.at.time + it.duration);
        let mut ends = ends.filter(|end| (period.start.time..=period.end.time).contains(end));
        ends.any(|end| self.is_silent(process, &(self.moment_at(end)..self.moment_at(end + 2 * SETTLING_TIME))))
    }

    /// Whether a member was unresponsive, so that others may have had to wait for it.
    pub(crate) fn has_silent_member(&self, period: &Range<Moment>) -> bool {
        self.faults_during(period).any(|fault| silences(&fault) || is_crash(&fault))
    }

    /// Whether another process begins to shut down or crashes within this period, or a fault justifies its eviction.
    pub(crate) fn loses_process_beside(&self, own: ProcessId, period: &Range<Moment>) -> bool {
        let mut others = self.processes_during(period).filter(|it| *it != own && it.host != Host::Client);
        others.any(|other| {
            let ends = [self.crash_of(other), self.shutdown_of(other).map(|shutdown| shutdown.start)];
            ends.iter().flatten().any(|end| period.contains(end)) || self.is_rightly_evicted(other, period)
        })
    }

    /// Whether faults separate a host from all other members at this moment. It does not matter which side they name.
    pub(crate) fn is_isolated(&self, host: Host, at: Moment) -> bool {
        let moment = at..at;
        let others = self.processes_during(&moment).map(|process| process.host);
        let others = Vec::from_iter(others.filter(|other| ![host, Host::Client].contains(other)));
        self.is_partitioned(host, at)
            || !others.is_empty() && others.iter().all(|other| self.is_partitioned(*other, at))
    }

    /// Whether a process has stalled for the whole life of a newer one, or since well before its last rejoin. That one
    /// therefore cannot know it at this moment.
    pub(crate) fn is_unknown_to(&self, stalled: ProcessId, newer: ProcessId, at: Moment) -> bool {
        let start = self.events_of(newer).next().unwrap().at;
        let last_join = self.events_of(newer).rfind(|it| it.at <= at && started_member(it).is_some());
        let before_join = last_join.map(|join| self.moment_at(join.at.time.saturating_sub(MIN_SILENCE)));
        let stall = self.stall_at(stalled.host, before_join.map_or(start, |moment| moment.max(start)));
        stalled != newer && stall.is_some_and(|stall| at.time < stall.at.time + stall.duration + SETTLING_TIME)
    }

    /// The stall of a host that is in progress at this moment.
    fn stall_at(&self, host: Host, at: Moment) -> Option<Observed<Fault>> {
        let stalls = self.faults().filter(|it| it.action == Action::Stall && Host::Member(it.member) == host);
        let current = stalls.filter(|stall| stall.at < at && at.time < stall.at.time + stall.duration);
        current.max_by_key(|stall| stall.at.time + stall.duration)
    }

    fn is_partitioned(&self, host: Host, at: Moment) -> bool {
        self.faults().any(|fault| {
            matches!(fault.action, Action::Partition | Action::Disconnect)
                && Host::Member(fault.member) == host
                && (fault.at.time..fault.at.time + fault.duration).contains(&at.time)
        })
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
        let unsettled = self.moment_at(first.at.time.saturating_sub(SETTLING_TIME))..period.end;
        absent.extend(self.changing_hosts(unsettled.clone()));
        if !has_witness {
            absent.extend(self.exiting_hosts(unsettled));
            absent.extend(self.draining_hosts(first.at));
        }
        // The witness also evicts an unaffected member if its side is no larger than the other.
        let other_side: BTreeSet<_> = faults.iter().filter(|fault| divides(fault)).flat_map(hosts_of).collect();
        let may_lose = !has_witness || absent.contains(&host) || absent.len() + other_side.len() >= self.setup.members;
        may_lose && failures().map(silence).sum::<Duration>() >= MIN_SILENCE && 2 * absent.len() >= self.setup.members
    }

    /// The members that shut down during a period. They do not count towards a majority.
    fn exiting_hosts(&self, period: Range<Moment>) -> Vec<Host> {
        let overlaps = |shutdown: Range<Moment>| shutdown.start < period.end && period.start <= shutdown.end;
        let exits = |process: &ProcessId| self.shutdown_of(*process).is_some_and(overlaps);
        let hosts = self.processes_during(&period).filter(exits).map(|process| process.host);
        hosts.filter(|host| *host != Host::Client).collect()
    }

    /// The members that have begun a drain, and have not joined again. They do not count towards a majority.
    fn draining_hosts(&self, at: Moment) -> Vec<Host> {
        let moment = at..at;
        let processes = self.processes_during(&moment).filter(|process| self.drain_of(*process, at).is_some());
        processes.map(|process| process.host).collect()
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

fn fails_writes(fault: &Fault) -> bool {
    cuts_database(fault) || fault.action == Action::UnreliableCommits
}
