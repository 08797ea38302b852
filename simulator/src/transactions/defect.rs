/// A defect injected around the state machines, to verify that a rule detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Defect {
    /// A commit removes a call whether or not it is still there.
    UnconditionalRemove,
    /// A scan of an inbox returns its rows in reverse.
    ReversedInbox,
    /// A caller is answered when its method returns.
    EarlyReply,
    /// The answer to an idempotency key is not stored.
    LostAnswer,
    /// The check for a late commit always finds the version that the activation knows.
    BlindCheck,
    /// A commit replaces any version of the record.
    AnyVersion,
    /// A grain keeps the changes of a failed turn in memory.
    NoReload,
    /// No sweeper recovers lost wakes.
    NoSweeper,
    /// Nothing expires, and no row is repaired.
    NoUpkeep,
    /// The removal of a cancelled call is not stored.
    LostCancellation,
    /// The machines and sweepers read a clock that is ahead of their process.
    EarlyClock,
    /// Later activations have lower epochs.
    FallingEpochs,
    /// An activation that stops does not clear its attempt marker.
    NoRelease,
    /// Every process counts as alive.
    ImmortalProcesses,
    /// The upkeep job overestimates the age of calls.
    EarlyExpiry,
    /// A deletion finds no rows.
    ShallowDeletion,
    /// Each appended row is reported as the first of its inbox.
    AlwaysFirst,
    /// The horizon includes rows that are not visible yet.
    EarlyHorizon,
    /// A read of the inboxes by sequence number finds nothing.
    EmptyIndex,
    /// The pages that fill the filter of idempotency keys are empty.
    EmptyKeyFilter,
    /// A read takes the latest snapshot without waiting for its commit.
    EarlyRead,
    /// A read runs although the commit that it has waited for has failed.
    ReadAfterFailedCommit,
    /// A read runs on the snapshot of the turn that has deleted the grain.
    ReadOfDeletedGrain,
    /// The clone of a failed turn becomes the snapshot.
    KeptFailure,
    /// A turn that changes only memory is answered, and its snapshot is dropped.
    LostChangeInMemory,
    /// A read takes the snapshot of the last answered turn, instead of waiting for the commit in flight.
    LaggingRead,
    /// A read is repeated until no commit is pending.
    SettledRead,
    /// The reads of a struct grain wait in its mailbox.
    QueuedRead,
    /// The snapshot of a turn stays after its statement was rejected.
    NoRestore,
    /// The machine gets the loaded snapshot only when a read needs it.
    LateSnapshot,
}

impl Defect {
    /// Each defect, with the rule that it violates.
    pub const PLANTED: &[(Self, &str)] = &[
        (Self::UnconditionalRemove, "T1"),
        (Self::ReversedInbox, "T2"),
        (Self::EarlyReply, "T3"),
        (Self::LostAnswer, "T4"),
        (Self::BlindCheck, "T5"),
        (Self::AnyVersion, "T6"),
        (Self::NoReload, "T6"),
        (Self::NoSweeper, "T7"),
        (Self::NoUpkeep, "T7"),
        (Self::LostCancellation, "S1"),
        (Self::EarlyClock, "S2"),
        (Self::FallingEpochs, "S3"),
        (Self::NoRelease, "D1"),
        (Self::ImmortalProcesses, "D2"),
        (Self::EarlyExpiry, "F1"),
        (Self::ShallowDeletion, "E1"),
        (Self::AlwaysFirst, "T2"),
        (Self::EarlyHorizon, "T2"),
        (Self::EmptyIndex, "T7"),
        (Self::EmptyKeyFilter, "T8"),
        (Self::EarlyRead, "R1"),
        (Self::ReadAfterFailedCommit, "R1"),
        (Self::ReadOfDeletedGrain, "R1"),
        (Self::KeptFailure, "R1"),
        (Self::NoRestore, "R1"),
        (Self::LostChangeInMemory, "R2"),
        (Self::LaggingRead, "R3"),
        (Self::SettledRead, "R4"),
        (Self::QueuedRead, "R5"),
        (Self::NoRestore, "R6"),
        (Self::LateSnapshot, "R7"),
    ];
}
