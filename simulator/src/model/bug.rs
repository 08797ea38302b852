//! The defects that can be injected into simulated processes.

/// A defect injected into every process of a simulation, to verify that a rule detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Ignores suspicions of itself.
    NeverRefutes,
    /// Sends no pings.
    NeverProbes,
    /// Never compares its member table with other members (no anti-entropy).
    NeverCompares,
    /// Gossips dead members as alive.
    Resurrects,
    /// Writes new versions of other members' records.
    WritesForOthers,
    /// Reports dead members as up.
    ReportsTheDead,
    /// Reverts to an earlier version of its member table.
    GoesBack,
    /// Keeps running although it cannot reach a majority.
    NeverFences,
    /// Starts turns after a stall although its lease has expired.
    IgnoresLease,
    /// Assumes that every value it sent was received.
    TakesSentForReceived,
    /// Keeps the values of departed members.
    KeepsValuesOfTheGone,
    /// Purges the values of live members.
    ForgetsTheLiving,
    /// Writes new versions of other members' values.
    WritesValuesOfOthers,
    /// Reports dead members as having left.
    TakesTheDeadForLeft,
    /// Keeps reporting a consensus that no longer holds.
    MissesDisagreement,
    /// Starts grains before others have confirmed that they know it.
    ServesAtOnce,
    /// Treats one member's confirmation as a confirmation by all.
    TakesOneConfirmationForAll,
    /// Accepts a confirmation of a different topology.
    TakesOldConfirmations,
    /// Lists no running grains when it confirms.
    ListsNoGrains,
    /// Lists deactivated grains when it confirms.
    ListsTheEnded,
    /// Mistakes a delayed deactivation notice of an earlier activation for one of the current activation.
    TakesLateEnds,
    /// Takes over the grains of a leaving member before that member has confirmed.
    PassesOverTheLeaving,
    /// Forgets a leaving member before that member has drained.
    ForgetsTheLeaving,
    /// Uses only its own clock for activation epochs.
    KeepsItsClock,
    /// Never requests a confirmation.
    NeverAsks,
    /// Lets its grains run after it was declared dead.
    IgnoresHalt,
    /// Starts turns after a stall before it has read the record of the storage's owners.
    IgnoresStorageLease,
    /// Keeps its activations if it cannot read that record after a stall.
    TrustsUnreadRecord,
    /// Keeps its activations when that record shows that another cluster has owned the storage.
    IgnoresGeneration,
    /// Does not count in that record that it runs grains without owning the storage.
    HidesConflicts,
    /// Keeps its activations when its cluster merges with another.
    IgnoresMerge,
    /// Activates grains after a merge without waiting for the other cluster's activations to stop.
    SkipsMergeHandover,
}

impl Bug {
    /// Each defect of membership, gossip and placement, the rule that it violates, and a seed that reproduces the
    /// violation.
    pub const PLANTED: [(Self, &'static str, u64); 26] = [
        (Self::NeverRefutes, "M4", 1),
        (Self::NeverProbes, "M5", 0),
        (Self::NeverCompares, "M5", 333),
        (Self::Resurrects, "M8", 3),
        (Self::WritesForOthers, "M2", 0),
        (Self::ReportsTheDead, "M6", 0),
        (Self::GoesBack, "M1", 2),
        (Self::NeverFences, "P2", 26),
        (Self::IgnoresLease, "P3", 7),
        (Self::TakesSentForReceived, "G3", 0),
        (Self::KeepsValuesOfTheGone, "G3", 0),
        (Self::ForgetsTheLiving, "G2", 0),
        (Self::WritesValuesOfOthers, "G1", 0),
        (Self::TakesTheDeadForLeft, "G4", 0),
        (Self::MissesDisagreement, "G5", 0),
        (Self::ServesAtOnce, "A1", 375),
        (Self::TakesOneConfirmationForAll, "A1", 1),
        (Self::TakesOldConfirmations, "A1", 140),
        (Self::ListsNoGrains, "A1", 1),
        (Self::ListsTheEnded, "A2", 9),
        (Self::TakesLateEnds, "A1", 9),
        (Self::PassesOverTheLeaving, "A1", 1),
        (Self::ForgetsTheLeaving, "A1", 1),
        (Self::KeepsItsClock, "A4", 24),
        (Self::NeverAsks, "A3", 0),
        (Self::IgnoresHalt, "A1", 185),
    ];

    /// The same for the defects that need a storage backend. The length of [`PLANTED`](Self::PLANTED) is part of its
    /// public type, so it cannot grow.
    #[doc(hidden)]
    pub const PLANTED_WITH_STORAGE: &[(Self, &'static str, u64)] = &[
        (Self::IgnoresStorageLease, "S1", 34),
        (Self::TrustsUnreadRecord, "S1", 1659),
        (Self::IgnoresGeneration, "S3", 87),
        (Self::HidesConflicts, "S3", 18),
        (Self::IgnoresMerge, "S2", 3),
        (Self::SkipsMergeHandover, "S2", 105),
    ];
}
