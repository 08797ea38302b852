//! The [`LivenessCheck`] state machine, which challenges the owners without acquiring the ownership.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::challenge::{Challenge, ChallengeStatus};
use super::record::Owners;
use crate::member::Address;
use crate::time::Timestamp;

/// Finds the live owners that do not use the witness, so that a starting member with the witness can join them.
///
/// The driver reads the record, passes it to [`read`](Self::read) and performs the step, until that is
/// [`Done`](LivenessStep::Done).
#[derive(Debug)]
pub struct LivenessCheck {
    me: MemberId,
    poll_interval: Duration,
    awaited: Option<Challenge>,
}

/// An action for the driver of a [`LivenessCheck`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LivenessStep {
    /// Read the record again after a pause.
    Wait,
    /// Write the record, if it still has the version that was read, and report a success to
    /// [`written`](LivenessCheck::written). After a success or a version conflict, continue as for `Wait`.
    Write(Owners),
    /// Join the owners at these addresses, if there are any.
    Done(Vec<Address>),
}

impl LivenessCheck {
    /// Creates the check of the member `me`. The owners read the record once per `poll_interval`.
    #[must_use]
    pub const fn new(me: MemberId, poll_interval: Duration) -> Self {
        Self { me, poll_interval, awaited: None }
    }

    /// Processes the record that was read, and returns the next step.
    pub fn read(&mut self, now: Timestamp, owners: Owners) -> LivenessStep {
        // Owners that use the witness are found through its roster.
        if owners.members.is_empty() || owners.has_witness {
            return LivenessStep::Done(Vec::new());
        }
        self.poll_interval = owners.poll_interval(self.poll_interval);
        match ChallengeStatus::of(self.awaited.as_ref(), &owners.challenged_by, now) {
            ChallengeStatus::Absent => LivenessStep::Write(Owners { challenged_by: self.me.to_string(), ..owners }),
            ChallengeStatus::Concurrent => {
                self.awaited = Some(Challenge::new(owners.challenged_by, now, self.poll_interval));
                LivenessStep::Wait
            }
            ChallengeStatus::Pending => LivenessStep::Wait,
            ChallengeStatus::Answered => {
                LivenessStep::Done(owners.members.iter().map(|owner| owner.address.as_str().into()).collect())
            }
            // The record loses its generation too, so the next owner starts a new one.
            ChallengeStatus::Expired => LivenessStep::Write(Owners { cluster: owners.cluster, ..Owners::default() }),
        }
    }

    /// Processes the success of a [`LivenessStep::Write`]. If it wrote the challenge, the time to answer starts now.
    pub fn written(&mut self, now: Timestamp) {
        self.awaited.get_or_insert_with(|| Challenge::new(self.me.to_string(), now, self.poll_interval));
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::LivenessStep::{Done, Wait, Write};
    use super::*;
    use crate::ownership::record::Owner;

    const ME: u128 = 5;

    fn check() -> LivenessCheck {
        LivenessCheck::new(MemberId::new(ME), Duration::from_secs(1))
    }

    fn at(milliseconds: u64) -> Timestamp {
        Timestamp::from_millis(milliseconds)
    }

    fn owners() -> Owners {
        let members =
            [("1", "a:1"), ("2", "b:1")].map(|(id, address)| Owner { id: id.into(), address: address.into() });
        Owners { cluster: "shop".into(), members: members.into(), generation: 7, conflicts: 2, ..Owners::default() }
    }

    fn challenged_by(id: u128) -> Owners {
        Owners { challenged_by: MemberId::new(id).to_string(), ..owners() }
    }

    fn cleared() -> Owners {
        Owners { cluster: "shop".into(), ..Owners::default() }
    }

    fn alive() -> LivenessStep {
        Done(vec!["a:1".into(), "b:1".into()])
    }

    /// A check whose challenge was written at 500 ms.
    fn challenging() -> LivenessCheck {
        let mut check = check();
        assert_eq!(check.read(at(0), owners()), Write(challenged_by(ME)));
        check.written(at(500));
        check
    }

    #[test]
    fn owners_that_answer_are_returned() {
        let mut check = challenging();
        assert_eq!(check.read(at(1000), challenged_by(ME)), Wait);
        assert_eq!(check.read(at(2000), owners()), alive());
    }

    #[test]
    fn owners_that_do_not_answer_are_removed() {
        let mut check = challenging();
        assert_eq!(check.read(at(4499), challenged_by(ME)), Wait);
        assert_eq!(check.read(at(4500), challenged_by(ME)), Write(cleared()));
        check.written(at(4600));
        assert_eq!(check.read(at(4700), cleared()), Done(vec![]));
    }

    #[test]
    fn concurrent_callers_share_one_challenge() {
        for (record, step) in [(owners(), alive()), (challenged_by(6), Write(cleared()))] {
            let mut check = check();
            assert_eq!(check.read(at(1000), challenged_by(6)), Wait);
            assert_eq!(check.read(at(4999), challenged_by(6)), Wait);
            assert_eq!(check.read(at(5000), record), step);
        }
    }

    #[test]
    fn later_challenge_has_its_own_deadline() {
        let mut check = challenging();
        assert_eq!(check.read(at(5000), challenged_by(6)), Wait);
        assert_eq!(check.read(at(8999), challenged_by(6)), Wait);
        assert_eq!(check.read(at(9000), challenged_by(6)), Write(cleared()));
    }

    #[test]
    fn owners_with_the_witness_are_not_challenged() {
        for mut check in [check(), challenging()] {
            assert_eq!(check.read(at(1000), Owners { has_witness: true, ..owners() }), Done(vec![]));
        }
    }

    #[test]
    fn challenge_is_written_again_after_a_version_conflict() {
        let mut check = check();
        assert_eq!(check.read(at(0), owners()), Write(challenged_by(ME)));
        assert_eq!(check.read(at(250), owners()), Write(challenged_by(ME)), "this is no answer");
    }

    #[test]
    fn answer_that_conflicts_with_the_removal_counts() {
        let mut check = challenging();
        assert_eq!(check.read(at(4500), challenged_by(ME)), Write(cleared()));
        assert_eq!(check.read(at(4750), owners()), alive());
    }
}
