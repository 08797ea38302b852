//! Decides what a member does with the record that it has read.

use super::challenge::{Challenge, ChallengeStatus};
use super::record::Owners;
use crate::time::Timestamp;

#[cfg(test)]
mod tests;

/// The progress of a member in acquiring the ownership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    /// The member does not know who owns the backend.
    Unknown,
    /// The member waits for the owners to answer this challenge.
    Challenging(Challenge),
    /// The member's cluster owns the backend.
    Owning,
}

/// The record that a member has read, and the state of that member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation<'a> {
    pub(super) now: Timestamp,
    pub(super) phase: &'a Phase,
    pub(super) stored: &'a Owners,
    /// The record that describes the member's own cluster.
    pub(super) own: &'a Owners,
    /// The stored record belongs to the member's cluster.
    pub(super) is_joined: bool,
    /// The member is one of those that keep the record up to date.
    pub(super) is_maintainer: bool,
    /// The member runs grains that the others may have taken over, although it still counts them as members.
    pub(super) is_split_off: bool,
    /// The record has passed to another cluster since the member's cluster last owned it, or did not exist.
    pub(super) is_displaced: bool,
    /// The count of conflicts has stopped growing.
    pub(super) is_quiet: bool,
    /// The member has started, and may have been declared dead since.
    pub(super) may_be_dead: bool,
    /// The member has discarded its activations during this poll.
    pub(super) has_discarded: bool,
}

/// What a member does with the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// Do nothing until the next poll.
    Wait,
    /// Take the record as proof of the ownership, and write nothing.
    Accept,
    /// Write the record of the member's own cluster, unless it is already stored. This also answers a challenge.
    Claim { starts_generation: bool, counts_conflict: bool },
    /// Count a conflict, and leave the rest of the record as it is.
    CountConflict,
    /// Challenge the owners.
    Challenge,
    /// Wait for the answer to the challenge that is in the record.
    ShareChallenge,
    /// Leave the record to the owners, which are alive.
    Yield,
}

/// Applies the first of these that matches: the member may be dead, the record is that of its cluster, the record has
/// no owners, or the record is that of another cluster.
pub(super) fn decide(situation: Situation<'_>) -> Decision {
    let Situation { stored, is_joined, is_displaced, .. } = situation;
    if situation.may_be_dead {
        // Its topology may be outdated, so it must not claim the record for its cluster. But the turns that were
        // running during its stall may have written, which the new owners learn from a conflict.
        if situation.has_discarded && !is_joined { Decision::CountConflict } else { Decision::Wait }
    } else if is_joined {
        for_own_cluster(situation)
    } else if stored.members.is_empty() {
        // There is no owner to challenge. The generation continues only if no other cluster has left a trace.
        Decision::Claim { starts_generation: is_displaced || stored.conflicts > 0, counts_conflict: false }
    } else {
        for_other_cluster(situation)
    }
}

fn for_own_cluster(situation: Situation<'_>) -> Decision {
    let Situation { phase, stored, .. } = situation;
    // A member that has yet to verify the ownership cannot rely on a challenged record, because the challenge may be
    // about to expire. It answers, even if it is not a maintainer.
    let is_proof = *phase == Phase::Owning || stored.challenged_by.is_empty();
    if !situation.is_maintainer && is_proof {
        Decision::Accept
    } else if situation.is_split_off {
        // The record does not show this partition, because both sides find a member of their topology in it.
        Decision::Claim { starts_generation: false, counts_conflict: true }
    } else {
        // When the conflicts cease, the other cluster is gone, and a new generation makes every member discard the
        // activations that missed its writes. Starting one earlier would make them discard continuously.
        Decision::Claim { starts_generation: stored.conflicts > 0 && situation.is_quiet, counts_conflict: false }
    }
}

fn for_other_cluster(situation: Situation<'_>) -> Decision {
    let Situation { now, phase, stored, own, is_displaced, .. } = situation;
    if own.has_witness && stored.has_witness {
        // The witness admits one cluster at a time, so the stored owners no longer serve. If the generation has not
        // changed, they were members of this cluster.
        return Decision::Claim { starts_generation: is_displaced, counts_conflict: false };
    }

    let stored_oldest = stored.members.first().map(|owner| &owner.id);
    let own_oldest = own.members.first().map(|owner| &owner.id);
    let awaited = match phase {
        // Of two running clusters, the older one keeps the backend. The younger one was not challenged and still
        // runs, which is a conflict. Unless it has changed the generation, it is another side of the same partition.
        Phase::Owning if stored_oldest > own_oldest => {
            return Decision::Claim { starts_generation: is_displaced, counts_conflict: true };
        }
        Phase::Owning | Phase::Unknown => None,
        Phase::Challenging(challenge) => Some(challenge),
    };
    match ChallengeStatus::of(awaited, &stored.challenged_by, now) {
        ChallengeStatus::Absent => Decision::Challenge,
        ChallengeStatus::Concurrent => Decision::ShareChallenge,
        ChallengeStatus::Pending => Decision::Wait,
        ChallengeStatus::Answered => Decision::Yield,
        ChallengeStatus::Expired => Decision::Claim { starts_generation: true, counts_conflict: false },
    }
}
