use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use gristmill::{ClusterEvent, MemberId, MemberStatus};

/// The observations of all nodes in order, and their invariants. A failed check prints the full history.
#[derive(Clone, Default)]
pub(crate) struct History(Vec<Entry>);

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// Simulated time.
    pub(crate) at: Duration,
    /// The process that saw it.
    pub(crate) by: String,
    pub(crate) seen: Seen,
}

#[derive(Debug, Clone)]
pub(crate) enum Seen {
    Event(ClusterEvent),
    /// A grain replied to a call, in turn number `turn` of its activation.
    Answered {
        grain: String,
        activation: String,
        turn: u64,
    },
    /// A call has failed, with this error.
    Failed(String),
}

/// A description of a violation, followed by the history.
pub(crate) struct Violation(String);

impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl History {
    pub(crate) fn record(&mut self, at: Duration, by: &str, seen: Seen) {
        self.0.push(Entry { at, by: by.into(), seen });
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.0
    }

    /// The events of one process, with their times.
    pub(crate) fn events<'a>(
        &'a self,
        by: &'a str,
    ) -> impl DoubleEndedIterator<Item = (Duration, &'a ClusterEvent)> + 'a {
        self.0.iter().filter(move |entry| entry.by == by).filter_map(|entry| match &entry.seen {
            Seen::Event(event) => Some((entry.at, event)),
            _ => None,
        })
    }

    fn violation(&self, what: impl fmt::Display) -> Violation {
        Violation(format!("{what}\n{self}"))
    }

    /// FT-1, FT-5: once a node sees a member as dead, removed or gone from the topology, it does so until
    /// `forgotten_after` has passed since the removal.
    pub(crate) fn no_member_returns(&self, forgotten_after: Duration) -> Result<(), Violation> {
        let mut views = BTreeMap::<&str, Option<View>>::new();
        for entry in &self.0 {
            let Seen::Event(event) = &entry.seen else { continue };
            let view = views.entry(&entry.by).or_insert_with(|| Some(View::default()));
            match event {
                ClusterEvent::Started { .. } | ClusterEvent::Rejoined { .. } => *view = Some(View::default()),
                // Between two node instances, events of both may arrive.
                ClusterEvent::Fenced { .. } => *view = None,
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
        observers: &[String],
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
            match self.events(observer).find(|(at, event)| *at >= since && knows(event)) {
                Some((at, _)) if at - since <= limit => {}
                late => {
                    return Err(
                        self.violation(format!("{observer} detects the failure of {member} late or never: {late:?}"))
                    );
                }
            }
        }
        Ok(())
    }

    /// FT-3: no node instance of these processes was ever declared dead.
    pub(crate) fn no_false_death(&self, healthy: &[String]) -> Result<(), Violation> {
        let mut ids = BTreeSet::new();
        for process in healthy {
            ids.extend(self.events(process).filter_map(|(_, event)| match event {
                ClusterEvent::Started { member: id } | ClusterEvent::Rejoined { new: id, .. } => Some(*id),
                _ => None,
            }));
        }
        if ids.len() < healthy.len() {
            return Err(self.violation("one of them has never started"));
        }
        for Entry { by, seen, .. } in &self.0 {
            let dies = match seen {
                Seen::Event(ClusterEvent::MemberStatusChanged { member, to, .. }) => {
                    *to == MemberStatus::Dead && ids.contains(&member.id)
                }
                Seen::Event(ClusterEvent::Fenced { member, .. }) => ids.contains(member),
                _ => false,
            };
            if dies {
                return Err(self.violation(format!("{by}: {seen:?}")));
            }
        }
        Ok(())
    }

    /// FT-4: the last topologies of these processes have the same content.
    pub(crate) fn all_agree(&self, observers: &[String]) -> Result<(), Violation> {
        let last = |observer: &String| {
            self.events(observer).rev().find_map(|(_, event)| match event {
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
        let fences =
            |entry: &&Entry| matches!(entry.seen, Seen::Event(ClusterEvent::Fenced { member: id, .. }) if id == member);
        let Some(fenced) = self.0.iter().find(fences) else {
            return Err(self.violation(format!("{member} was never fenced")));
        };
        let mut owners = BTreeSet::new();
        for entry in self.0.iter().filter(|entry| entry.by != fenced.by && entry.at < fenced.at) {
            if let Seen::Event(ClusterEvent::TopologyUpdated(updated)) = &entry.seen {
                if updated.topology.member(member).is_some() {
                    owners.insert(&entry.by);
                } else if owners.contains(&entry.by) {
                    return Err(self.violation(format!("before {member} was fenced: {entry:?}")));
                }
            }
        }
        Ok(())
    }

    /// FT-9: no activation answers two calls with the same turn, nor a caller's later call with an earlier turn.
    pub(crate) fn turns_answer_once(&self) -> Result<(), Violation> {
        let mut turns = BTreeSet::new();
        let mut last = BTreeMap::new();
        for entry in &self.0 {
            if let Seen::Answered { activation, turn, .. } = &entry.seen {
                let later = last.insert((&entry.by, activation), *turn).is_none_or(|last| last < *turn);
                if !later || !turns.insert((activation, *turn)) {
                    return Err(self.violation(format!("{entry:?}")));
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|Entry { at, by, seen }| writeln!(f, "{:>10.3} {by}: {seen:?}", at.as_secs_f64()))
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

    fn history(events: impl IntoIterator<Item = (u64, &'static str, ClusterEvent)>) -> History {
        let mut history = History::default();
        for (at, by, event) in events {
            history.record(Duration::from_secs(at), by, Seen::Event(event));
        }
        history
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
        let history = history(events.iter().map(|(at, event)| (*at, "a", event.clone())));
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
        for dies in [(1, "a", status(B, Suspect, Dead)), (1, "b", fenced(B))] {
            let history = history([started("a", A), started("b", B), dies]);
            assert!(history.no_false_death(&["a".into()]).is_ok());
            assert!(history.no_false_death(&["a".into(), "b".into()]).is_err());
        }
    }

    #[test]
    fn missed_failure_is_detected() {
        let history = history([(3, "a", status(B, Suspect, Dead)), (4, "c", topology(&[A]))]);
        let notice = |observers: &[&str], limit| {
            let observers: Vec<_> = observers.iter().map(ToString::to_string).collect();
            history.all_detect_failure(&observers, B, Duration::from_secs(2), Duration::from_secs(limit)).is_ok()
        };
        assert!(notice(&["a", "c"], 2) && !notice(&["a", "c"], 1) && !notice(&["a", "d"], 9));
    }

    #[test]
    fn disagreement_is_detected() {
        let agree = |last: &[MemberId]| {
            let history = history([(1, "a", topology(&[A, B])), (2, "b", topology(last))]);
            history.all_agree(&["a".into(), "b".into()]).is_ok()
        };
        assert!(agree(&[A, B]) && !agree(&[A]));
    }

    #[test]
    fn early_takeover_is_detected() {
        let fenced_at = |at| {
            let fenced = (at, "b", fenced(B));
            let mut events = vec![(1, "a", topology(&[A, B])), (5, "a", topology(&[A])), fenced];
            events.sort_by_key(|(at, ..)| *at);
            history(events).fenced_before_takeover(B).is_ok()
        };
        assert!(fenced_at(4) && !fenced_at(6));
        assert!(history([]).fenced_before_takeover(B).is_err());
    }

    #[test]
    fn duplicate_reply_is_detected() {
        let answers = |turns: &[(&str, u64)]| {
            let mut history = History::default();
            for (by, turn) in turns {
                let grain = "g".into();
                let activation = "x".into();
                history.record(Duration::ZERO, by, Seen::Answered { grain, activation, turn: *turn });
            }
            history.turns_answer_once().is_ok()
        };
        assert!(answers(&[("a", 1), ("a", 2)]) && !answers(&[("a", 1), ("b", 1)]) && !answers(&[("a", 2), ("a", 1)]));
    }
}
