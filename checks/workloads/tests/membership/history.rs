//! The cluster events of all members, and their invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use gristmill::{ClusterEvent, MemberId, MemberStatus};
use gristmill_testkit::internal::{self, Event, Host, ProcessId};

/// The events in order. A failed check prints the full history.
#[derive(Default)]
pub(crate) struct History(Vec<Entry>);

#[derive(Debug)]
pub(crate) struct Entry {
    at: Duration,
    by: ProcessId,
    pub(crate) event: ClusterEvent,
}

/// A description of a violation, followed by the history.
pub(crate) struct Violation(String);

impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl History {
    pub(crate) fn extend(&mut self, entries: Vec<internal::Entry>) {
        for entry in entries {
            if let internal::Entry { at, process: Some(by), event: Event::Cluster(event) } = entry
                && by.host != Host::Client
            {
                self.0.push(Entry { at, by, event });
            }
        }
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.0
    }

    pub(crate) fn events(&self, by: ProcessId) -> impl DoubleEndedIterator<Item = &Entry> {
        self.0.iter().filter(move |entry| entry.by == by)
    }

    /// Whether a member was fenced, and has not joined since.
    pub(crate) fn is_fenced(&self, member: usize) -> bool {
        let entries = self.0.iter().filter(|entry| entry.by.host == Host::Member(member));
        let last = entries.rev().find_map(|entry| match entry.event {
            ClusterEvent::Fenced { .. } => Some(true),
            ClusterEvent::Started { .. } | ClusterEvent::Rejoined { .. } => Some(false),
            _ => None,
        });
        last == Some(true)
    }

    fn violation(&self, what: impl fmt::Display) -> Violation {
        Violation(format!("{what}\n{self}"))
    }

    /// FT-1, FT-5: once a node sees a member as dead, removed or gone from the topology, it does so until
    /// `forgotten_after` has passed since the removal.
    pub(crate) fn no_member_returns(&self, forgotten_after: Duration) -> Result<(), Violation> {
        let mut views = BTreeMap::<ProcessId, Option<View>>::new();
        for entry in &self.0 {
            let event = &entry.event;
            let view = views.entry(entry.by).or_insert_with(|| Some(View::default()));
            match event {
                ClusterEvent::Started { .. } | ClusterEvent::Rejoined { .. } | ClusterEvent::WithdrawalEnded { .. } => {
                    *view = Some(View::default())
                }
                // Between two node instances, events of both may arrive.
                ClusterEvent::Fenced { .. } => *view = None,
                ClusterEvent::MemberStatusChanged {
                    member,
                    from: Some(MemberStatus::Leaving),
                    to: MemberStatus::Removed,
                    ..
                } if member.address.as_str() == entry.by.host.address() => *view = None,
                _ => {}
            }
            if let Some(view) = view {
                view.follow(entry.at, event, forgotten_after)
                    .map_err(|what| self.violation(format!("{what}: {entry:?}")))?;
            }
        }
        Ok(())
    }

    /// FT-2: all `observers` detect within `limit` that a member stopped at `since`.
    pub(crate) fn all_detect_failure(
        &self,
        observers: &[ProcessId],
        member: MemberId,
        since: Duration,
        limit: Duration,
    ) -> Result<(), Violation> {
        let knows = |event: &ClusterEvent| match event {
            ClusterEvent::MemberStatusChanged { member: other, to, .. } => other.id == member && is_over(*to),
            ClusterEvent::TopologyUpdated(updated) => updated.topology.member(member).is_none(),
            _ => false,
        };
        for observer in observers {
            match self.events(*observer).find(|entry| entry.at >= since && knows(&entry.event)) {
                Some(entry) if entry.at - since <= limit => {}
                late => {
                    return Err(self.violation(format!("{observer:?} misses the failure of {member}: {late:?}")));
                }
            }
        }
        Ok(())
    }

    /// FT-3: no node instance of these processes was ever declared dead.
    pub(crate) fn no_false_death(&self, healthy: &[ProcessId]) -> Result<(), Violation> {
        let mut ids = BTreeSet::new();
        for process in healthy {
            ids.extend(self.events(*process).filter_map(|entry| match &entry.event {
                ClusterEvent::Started { member: id }
                | ClusterEvent::Rejoined { new: id, .. }
                | ClusterEvent::WithdrawalEnded { new: id, .. } => Some(*id),
                _ => None,
            }));
        }
        if ids.len() < healthy.len() {
            return Err(self.violation("one of them has never started"));
        }
        for Entry { by, event, .. } in &self.0 {
            let dies = match event {
                ClusterEvent::MemberStatusChanged { member, to, .. } => {
                    *to == MemberStatus::Dead && ids.contains(&member.id)
                }
                ClusterEvent::Fenced { member, .. } => ids.contains(member),
                _ => false,
            };
            if dies {
                return Err(self.violation(format!("{by:?}: {event:?}")));
            }
        }
        Ok(())
    }

    /// FT-4: the last topologies of these processes have the same content.
    pub(crate) fn all_agree(&self, observers: &[ProcessId]) -> Result<(), Violation> {
        let last = |observer: &ProcessId| {
            self.events(*observer).rev().find_map(|entry| match &entry.event {
                ClusterEvent::TopologyUpdated(updated) => Some(updated.topology.hash()),
                _ => None,
            })
        };
        let hashes: Vec<_> = observers.iter().map(last).collect();
        let agree = hashes.iter().all(|hash| hash.is_some() && *hash == hashes[0]);
        if agree { Ok(()) } else { Err(self.violation(format!("{observers:?} disagree"))) }
    }

    /// FT-6, FT-7: a member was fenced before any other process removed it from its topology.
    pub(crate) fn fenced_before_takeover(&self, member: MemberId) -> Result<(), Violation> {
        let fences = |entry: &&Entry| matches!(entry.event, ClusterEvent::Fenced { member: id, .. } if id == member);
        let Some(fenced) = self.0.iter().find(fences) else {
            return Err(self.violation(format!("{member} was never fenced")));
        };
        let mut owners = BTreeSet::new();
        for entry in self.0.iter().filter(|entry| entry.by != fenced.by && entry.at < fenced.at) {
            if let ClusterEvent::TopologyUpdated(updated) = &entry.event {
                if updated.topology.member(member).is_some() {
                    owners.insert(&entry.by);
                } else if owners.contains(&entry.by) {
                    return Err(self.violation(format!("before {member} was fenced: {entry:?}")));
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|Entry { at, by, event }| writeln!(f, "{:>10.3} {by:?}: {event:?}", at.as_secs_f64()))
    }
}

const fn is_over(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Dead | MemberStatus::Removed)
}

/// One node instance's view of the other members.
#[derive(Default)]
struct View {
    statuses: BTreeMap<MemberId, (Duration, MemberStatus)>,
    present: BTreeSet<MemberId>,
    gone: BTreeSet<MemberId>,
}

impl View {
    fn follow(&mut self, at: Duration, event: &ClusterEvent, forgotten_after: Duration) -> Result<(), &'static str> {
        match event {
            ClusterEvent::MemberStatusChanged { member, from, to, .. } => {
                let last = self.statuses.insert(member.id, (at, *to));
                let is_forgotten = |(since, last): (Duration, MemberStatus)| {
                    last == MemberStatus::Removed && from.is_none() && at.saturating_sub(since) >= forgotten_after
                };
                if last.is_some_and(is_forgotten) {
                    self.gone.remove(&member.id);
                    return Ok(());
                }
                match (last.map(|(_, last)| last), to) {
                    (Some(MemberStatus::Removed), _) => Err("a removed member has changed"),
                    (Some(MemberStatus::Dead), to) if *to != MemberStatus::Removed => Err("a dead member is back"),
                    (Some(_), MemberStatus::Joining) => Err("a known member is joining again"),
                    (Some(last), _) if *from != Some(last) => Err("a status change was not reported"),
                    _ => Ok(()),
                }
            }
            ClusterEvent::TopologyUpdated(updated) => {
                let members = updated.topology.members();
                let now: BTreeSet<_> = members.iter().map(|member| member.id).collect();
                self.gone.extend(self.present.difference(&now));
                let back = now.intersection(&self.gone).next().is_some();
                self.present = now;
                if back { Err("a member that was gone is back") } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gristmill::MemberStatus::{Dead, Joining, Removed, Suspect, Up};
    use gristmill::{FenceReason, Member, Topology, TopologyUpdated};
    use gristmill_core::Timestamp;
    use gristmill_messages::TopologyVersion;

    use super::*;

    const A: MemberId = MemberId::new(1);
    const B: MemberId = MemberId::new(2);
    const ON_A: ProcessId = ProcessId { host: Host::Member(0), restarts: 0 };
    const ON_B: ProcessId = ProcessId { host: Host::Member(1), restarts: 0 };
    const ON_C: ProcessId = ProcessId { host: Host::Member(2), restarts: 0 };

    fn history(events: impl IntoIterator<Item = (u64, ProcessId, ClusterEvent)>) -> History {
        let entry = |(at, by, event)| Entry { at: Duration::from_secs(at), by, event };
        History(events.into_iter().map(entry).collect())
    }

    fn fenced(member: MemberId) -> ClusterEvent {
        ClusterEvent::Fenced { member, reason: FenceReason::DeclaredDead { by: A } }
    }

    fn status(of: MemberId, from: impl Into<Option<MemberStatus>>, to: MemberStatus) -> ClusterEvent {
        let member = Member::new(of, "b:1", []);
        let observed_at = Timestamp::ZERO;
        ClusterEvent::MemberStatusChanged { member, from: from.into(), to, observed_at }
    }

    fn topology(ids: &[MemberId]) -> ClusterEvent {
        let members = ids.iter().map(|id| Member::new(*id, id.to_string(), [])).collect();
        let topology = Arc::new(Topology::new(TopologyVersion::new(1), members, vec![]));
        let (joined, left, dead, blocked) = Default::default();
        let observed_at = Timestamp::ZERO;
        ClusterEvent::TopologyUpdated(Arc::new(TopologyUpdated { topology, joined, left, dead, blocked, observed_at }))
    }

    fn returns(events: &[(u64, ClusterEvent)], forgotten_after: u64) -> bool {
        let history = history(events.iter().map(|(at, event)| (*at, ON_A, event.clone())));
        history.no_member_returns(Duration::from_secs(forgotten_after)).is_err()
    }

    #[test]
    fn resurrection_is_detected() {
        let life = [(0, status(B, None, Joining)), (1, status(B, Joining, Up)), (2, status(B, Up, Dead))];
        assert!(!returns(&life, 99));
        for then in [status(B, Dead, Up), status(B, None, Joining), status(B, Suspect, Removed)] {
            assert!(returns(&[&life[..], &[(3, then)]].concat(), 99));
        }
        let back = [(0, topology(&[A, B])), (1, topology(&[A])), (2, topology(&[A, B]))];
        assert!(returns(&back, 99));
        let removed = [(3, status(B, Dead, Removed)), (9, status(B, None, Up))];
        assert!(returns(&[&life[..], &removed].concat(), 7) && !returns(&[&life[..], &removed].concat(), 6));
    }

    #[test]
    fn false_death_is_detected() {
        let started = |by, member| (0, by, ClusterEvent::Started { member });
        for dies in [(1, ON_A, status(B, Suspect, Dead)), (1, ON_B, fenced(B))] {
            let history = history([started(ON_A, A), started(ON_B, B), dies]);
            assert!(history.no_false_death(&[ON_A]).is_ok());
            assert!(history.no_false_death(&[ON_A, ON_B]).is_err());
        }
    }

    #[test]
    fn missed_failure_is_detected() {
        let history = history([(3, ON_A, status(B, Suspect, Dead)), (4, ON_C, topology(&[A]))]);
        let notice = |observers: &[ProcessId], limit| {
            history.all_detect_failure(observers, B, Duration::from_secs(2), Duration::from_secs(limit)).is_ok()
        };
        assert!(notice(&[ON_A, ON_C], 2) && !notice(&[ON_A, ON_C], 1) && !notice(&[ON_A, ON_B], 9));
    }

    #[test]
    fn disagreement_is_detected() {
        let agree = |last: &[MemberId]| {
            let history = history([(1, ON_A, topology(&[A, B])), (2, ON_B, topology(last))]);
            history.all_agree(&[ON_A, ON_B]).is_ok()
        };
        assert!(agree(&[A, B]) && !agree(&[A]));
    }

    #[test]
    fn early_takeover_is_detected() {
        let fenced_at = |at| {
            let fenced = (at, ON_B, fenced(B));
            let mut events = vec![(1, ON_A, topology(&[A, B])), (5, ON_A, topology(&[A])), fenced];
            events.sort_by_key(|(at, ..)| *at);
            history(events).fenced_before_takeover(B).is_ok()
        };
        assert!(fenced_at(4) && !fenced_at(6));
        assert!(history([]).fenced_before_takeover(B).is_err());
    }
}
