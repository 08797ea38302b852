//! The record of one member, and the rules for merging two versions of it.

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;

use gristmill_messages::{Incarnation, MemberId};

use crate::member::{Member, MemberStatus};

/// The lifecycle stage that a member reports for itself. It only advances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// Accepted, not yet proven to be reachable.
    Joining,
    /// A full member that owns keys.
    Up,
    /// Draining: owns no keys.
    Leaving,
    /// Has left.
    Removed,
}

impl From<Stage> for MemberStatus {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Joining => Self::Joining,
            Stage::Up => Self::Up,
            Stage::Leaving => Self::Leaving,
            Stage::Removed => Self::Removed,
        }
    }
}

/// A status that other members can assert about a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// The member is unresponsive. Applies to one incarnation; the member refutes it with a higher one.
    Suspect,
    /// The member is dead. Final for this id.
    Dead,
}

/// An assertion about a member: a verdict and its accusers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "assertion")]
pub struct Claim {
    /// The asserted status.
    pub verdict: Verdict,
    /// Ascending and never empty: up to [`Claim::MAX_ACCUSERS`] for a suspicion, one for a death.
    pub by: Vec<MemberId>,
}

impl Claim {
    /// The number of accusers kept per suspicion: the first one, and the three confirmations that shorten it. Those
    /// with the lowest ids are kept.
    pub const MAX_ACCUSERS: usize = 4;

    /// Returns the greater verdict. For equal verdicts, merges the accusers and keeps the lowest ids.
    fn join(one: Option<&Self>, other: Option<&Self>) -> Option<Self> {
        let (Some(one), Some(other)) = (one, other) else { return one.or(other).cloned() };
        match one.verdict.cmp(&other.verdict) {
            Ordering::Less => return Some(other.clone()),
            Ordering::Greater => return Some(one.clone()),
            Ordering::Equal => {}
        }
        let mut by = [one.by.as_slice(), &other.by].concat();
        by.sort_unstable();
        by.dedup();
        by.truncate(if one.verdict == Verdict::Suspect { Self::MAX_ACCUSERS } else { 1 });
        Some(Self { verdict: one.verdict, by })
    }
}

/// An entry of the member table.
///
/// | part | written by | newer is |
/// | --- | --- | --- |
/// | member, incarnation, stage | the member | the later stage, then the higher incarnation |
/// | claim | any member | the greater verdict; equal ones are joined |
///
/// A suspicion applies only to the incarnation that it was raised against. A death applies to all incarnations, because
/// an id never outlives its process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    member: Member,
    incarnation: Incarnation,
    stage: Stage,
    claim: Option<Claim>,
}

impl Record {
    /// A record as `member` writes it, without a claim.
    #[must_use]
    pub const fn new(member: Member, incarnation: Incarnation, stage: Stage) -> Self {
        Self { member, incarnation, stage, claim: None }
    }

    /// This record with one more claim.
    #[must_use]
    pub fn claimed(&self, verdict: Verdict, by: MemberId) -> Self {
        let mut claimed = self.clone();
        claimed.set_claim(Claim::join(self.claim.as_ref(), Some(&Claim { verdict, by: vec![by] })));
        claimed
    }

    /// The member's next record: the incarnation after `incarnation`, without a claim.
    #[must_use]
    pub fn rewritten(&self, stage: Stage, incarnation: Incarnation) -> Self {
        Self::new(self.member.clone(), incarnation.next(), stage)
    }

    /// The record without its claim.
    #[must_use]
    pub fn own_part(&self) -> Self {
        Self::new(self.member.clone(), self.incarnation, self.stage)
    }

    /// The id of the member.
    #[must_use]
    pub const fn id(&self) -> MemberId {
        self.member.id
    }

    /// The member's latest description of itself.
    #[must_use]
    pub const fn member(&self) -> &Member {
        &self.member
    }

    /// The incarnation number, which versions the part that the member writes.
    #[must_use]
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The stage that the member reports for itself.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// The claim of other members, if any.
    #[must_use]
    pub const fn claim(&self) -> Option<&Claim> {
        self.claim.as_ref()
    }

    /// The members that assert that it is suspect or dead.
    #[must_use]
    pub fn accusers(&self) -> &[MemberId] {
        self.claim.as_ref().map_or(&[], |claim| &claim.by)
    }

    /// The status derived from the stage and the claim.
    #[must_use]
    pub fn status(&self) -> MemberStatus {
        match (self.stage, self.claim.as_ref().map(|claim| claim.verdict)) {
            (Stage::Removed, _) => MemberStatus::Removed,
            (_, Some(Verdict::Dead)) => MemberStatus::Dead,
            (_, Some(Verdict::Suspect)) => MemberStatus::Suspect,
            (stage, None) => stage.into(),
        }
    }

    /// Whether the member is dead or has left.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        matches!(self.status(), MemberStatus::Dead | MemberStatus::Removed)
    }

    /// Whether the member owns keys, that is, whether it is up. Suspects still own keys.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.stage == Stage::Up && !self.is_gone()
    }

    /// Merges `other` into a copy of this record; `None` if `other` adds nothing.
    ///
    /// Commutative, associative and idempotent. Records of different members do not merge.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Option<Self> {
        if other.id() != self.id() || other == self {
            return None;
        }
        let own = self.claim.as_ref();
        let others = other.claim.as_ref();
        let dead = |claim: &&Claim| claim.verdict == Verdict::Dead;
        let claim = Claim::join(own.filter(dead), others.filter(dead)).or_else(|| match self.version(other) {
            Ordering::Less => others.cloned(),
            Ordering::Equal => Claim::join(own, others),
            Ordering::Greater => own.cloned(),
        });
        let newer = if self.description() < other.description() { other } else { self };
        let mut merged = newer.own_part();
        merged.set_claim(claim);
        (merged != *self).then_some(merged)
    }

    fn version(&self, other: &Self) -> Ordering {
        (self.stage, self.incarnation).cmp(&(other.stage, other.incarnation))
    }

    /// The ordering key. The attributes only break ties between records that no correct member writes.
    fn description(&self) -> impl Ord + '_ {
        (self.stage, self.incarnation, &self.member.address, &self.member.kinds, self.member.weight)
    }

    /// A member that has left is not suspected.
    fn set_claim(&mut self, claim: Option<Claim>) {
        self.claim = claim.filter(|claim| self.stage < Stage::Removed || claim.verdict == Verdict::Dead);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: MemberId = MemberId::new(1);
    const WITNESS: MemberId = MemberId::new(2);

    fn record(incarnation: u64, stage: Stage) -> Record {
        Record::new(Member::new(ME, "a:1", []), Incarnation::new(incarnation), stage)
    }

    fn merged(one: &Record, other: &Record) -> Record {
        one.merged(other).unwrap_or_else(|| one.clone())
    }

    #[test]
    fn only_a_higher_incarnation_refutes_a_suspicion() {
        let suspect = record(3, Stage::Up).claimed(Verdict::Suspect, WITNESS);
        assert_eq!(merged(&suspect, &record(3, Stage::Up)).status(), MemberStatus::Suspect);
        assert_eq!(merged(&suspect, &record(4, Stage::Up)), record(4, Stage::Up));
        assert_eq!(merged(&record(4, Stage::Up), &suspect), record(4, Stage::Up));
    }

    #[test]
    fn accusers_are_counted_once_in_any_order() {
        let accused = |by: &[u128]| {
            by.iter().fold(record(3, Stage::Up), |record, by| record.claimed(Verdict::Suspect, MemberId::new(*by)))
        };
        assert_eq!(accused(&[5, 2, 5]).accusers(), [2, 5].map(MemberId::new));
        assert_eq!(accused(&[7, 6, 5, 4, 3]).accusers(), [3, 4, 5, 6].map(MemberId::new));
        assert_eq!(merged(&accused(&[7, 6]), &accused(&[5, 4, 3])), accused(&[3, 4, 5, 6, 7]));
        let dead = accused(&[5, 4]).claimed(Verdict::Dead, MemberId::new(9));
        assert_eq!(dead.accusers(), [MemberId::new(9)]);
    }

    #[test]
    fn a_suspect_keeps_its_stage() {
        let suspect = |stage| record(3, stage).claimed(Verdict::Suspect, WITNESS);
        assert!(suspect(Stage::Up).is_active());
        assert!(!suspect(Stage::Joining).is_active() && !suspect(Stage::Leaving).is_active());
        assert_eq!(suspect(Stage::Removed), record(3, Stage::Removed));
    }

    #[test]
    fn death_outlasts_every_incarnation() {
        let dead = record(3, Stage::Up).claimed(Verdict::Dead, WITNESS);
        assert_eq!(merged(&record(9, Stage::Up), &dead).status(), MemberStatus::Dead);
        assert_eq!(merged(&dead, &record(9, Stage::Leaving)).status(), MemberStatus::Dead);
        assert_eq!(merged(&dead, &record(9, Stage::Removed)).status(), MemberStatus::Removed);
    }

    #[test]
    fn a_stage_never_goes_back() {
        assert_eq!(merged(&record(3, Stage::Up), &record(9, Stage::Joining)), record(3, Stage::Up));
    }
}
