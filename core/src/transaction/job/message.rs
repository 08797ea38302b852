//! The messages between the runner of a job and its grain. Fields are only ever added.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::MemberId;

use super::schema::{OtherWaits, Pause, QueueSelection};
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::schema::ChildOutcome;

/// The id of the call that has started a job.
pub type JobId = Bytes;

/// An activation in its role of running jobs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Runner {
    #[prost(fixed64, tag = "1")]
    member_high: u64,
    #[prost(fixed64, tag = "2")]
    member_low: u64,
    #[prost(uint64, tag = "3")]
    activation: u64,
}

/// How far a job has come. It changes with each recorded step, each failed attempt, and a recovery.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Position {
    /// The number of recorded steps.
    #[prost(uint32, tag = "1")]
    pub steps: u32,
    /// The number of attempts that have failed since the last of them.
    #[prost(uint32, tag = "2")]
    pub failures: u32,
}

/// A step of a job, and the value of its row.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Step {
    /// The name that the job has given it.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of earlier steps with this name, or its complement in the record of a [timeout](Self::is_timeout).
    #[prost(uint32, tag = "2")]
    pub number: u32,
    /// The value is the time at which a wait ends, and not yet its result.
    #[prost(bool, tag = "3")]
    pub is_deadline: bool,
    /// The encoded result.
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    /// The method of the job that has recorded it.
    #[prost(enumeration = "StepKind", tag = "5")]
    pub kind: i32,
    /// Another step was open when it was recorded.
    #[prost(bool, tag = "6")]
    pub is_concurrent: bool,
    /// It is an update that has returned an error and changed nothing.
    #[prost(bool, tag = "7")]
    pub is_refused_update: bool,
    /// The parts of an atomic call, if they are known. Version 0.1.4 ignores and drops them.
    #[prost(message, optional, boxed, tag = "8")]
    pub parts: Option<Box<RecordedParts>>,
    /// Its attempt had no record ahead of it, so this step was not added before an earlier one.
    #[prost(bool, tag = "9")]
    pub is_in_order: bool,
    /// `None` if they are unknown, or if there is none and the step is not concurrent.
    #[prost(message, optional, boxed, tag = "10")]
    pub other_waits: Option<Box<OtherWaits>>,
    /// In the record of a deadline: whether the wait is an `until`. Version 0.1.4 omits it.
    #[prost(bool, optional, tag = "11")]
    pub has_condition: Option<bool>,
    /// In the record of a deadline: the wait is for a child job. That has ended unless the grain has its row.
    #[prost(message, optional, boxed, tag = "12")]
    pub child: Option<Box<ChildOutcome>>,
}

/// Identifies the parts whose results an [atomic step](super::AtomicStep) has recorded.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RecordedParts {
    /// The hash of their grains and methods, in the order of the visits.
    #[prost(fixed64, tag = "1")]
    pub(super) visits: u64,
    /// The hash of their kinds and methods, in the order of the arguments.
    #[prost(fixed64, tag = "2")]
    pub(super) methods: u64,
    /// The index of each visit's argument.
    #[prost(uint32, repeated, tag = "3")]
    pub(super) order: Vec<u32>,
    /// The hash in the call's stored answer. It replaces the other fields if a version with other parts has found that.
    #[prost(fixed64, tag = "4")]
    pub(super) call: u64,
}

/// The method of a job that records a [`Step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum StepKind {
    /// Recorded before storage format 8.
    Unknown = 0,
    /// `step`, `call` or `atomically`.
    Work = 1,
    /// `update`.
    Update = 2,
    /// `until` or `sleep`.
    Wait = 3,
}

/// How an attempt differs from the recorded steps of its job.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Divergence {
    /// Names the steps.
    #[prost(string, tag = "1")]
    pub description: String,
    /// The job must not end.
    #[prost(bool, tag = "2")]
    pub is_held: bool,
}

/// A call to the grain on behalf of its jobs. It can safely be repeated. Without a request, it is a wake-up.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Message {
    /// The sender.
    #[prost(message, required, tag = "1")]
    pub runner: Runner,
    /// Empty in a heartbeat.
    #[prost(bytes = "bytes", tag = "2")]
    pub job: JobId,
    /// The position of the job as the sender knows it.
    #[prost(message, required, tag = "3")]
    pub position: Position,
    /// What the sender asks for.
    #[prost(oneof = "Request", tags = "4, 5, 6, 7, 8, 9, 10, 12, 13, 17, 19, 20, 24")]
    pub request: Option<Request>,
    /// With [`Request::Failed`], the [ids](Step::id) of the steps whose work has begun and not succeeded.
    #[prost(fixed64, repeated, tag = "11")]
    pub failed_steps: Vec<u64>,
    /// Set if the job diverges, should this request end it.
    #[prost(message, optional, tag = "14")]
    pub divergence: Option<Divergence>,
    /// With [`Request::Rejected`] or [`Request::Failed`], if there are any.
    #[prost(message, optional, tag = "15")]
    pub refusals: Option<Refusals>,
    /// With [`Request::Failed`]: a call may still take effect, so the fallback must not be sent.
    #[prost(bool, tag = "16")]
    pub has_open_calls: bool,
    /// With [`Request::EndWait`], the index of that record.
    #[prost(uint32, tag = "18")]
    pub deadline_index: u32,
    /// With [`Request::Failed`], the milliseconds that replace the backoff.
    #[prost(uint64, optional, tag = "21")]
    pub retry_after: Option<u64>,
    /// With [`Request::Update`], the child job to start instead of running a closure.
    #[prost(message, optional, boxed, tag = "22")]
    pub child: Option<Box<StoredCall>>,
    /// With [`Request::Returned`], the JSON of a child job's result.
    #[prost(bytes = "bytes", optional, tag = "23")]
    pub result: Option<Bytes>,
    /// With [`Request::Rejected`], the records of a child job, if its answer has room for all of them.
    #[prost(bytes = "bytes", repeated, tag = "25")]
    pub records: Vec<Bytes>,
}

/// The refusals at which an attempt has stopped, and which an operator's retry asks again.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Refusals {
    /// The indexes of their records.
    #[prost(uint32, repeated, tag = "1")]
    pub steps: Vec<u32>,
    /// The rows of their stored answers.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub answers: Vec<Bytes>,
}

/// What a runner asks of its grain.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Request {
    /// Claims a free job before a step.
    #[prost(message, tag = "4")]
    Claim(()),
    /// Records the result of a step.
    #[prost(message, tag = "5")]
    Record(Step),
    /// Runs a closure as a turn, and records its result. Only the runner's own activation has the closure.
    #[prost(message, tag = "6")]
    Update(Step),
    /// The function has returned.
    #[prost(message, tag = "7")]
    Returned(()),
    /// The job has ended with this permanent error.
    #[prost(string, tag = "8")]
    Rejected(String),
    /// The attempt has ended with this error.
    #[prost(string, tag = "9")]
    Failed(String),
    /// The runner begins no further step, and releases all jobs but these.
    #[prost(message, tag = "10")]
    Heartbeat(Heartbeat),
    /// An operator cancels the job, whatever its runner. If the position has failures, not once it has recovered.
    #[prost(message, tag = "12")]
    Discard(()),
    /// The attempt has got past the failures and crashes of earlier ones, without recording a step.
    #[prost(message, tag = "13")]
    Recovered(()),
    /// An operator moves the record of this deadline to the present, unless the job has left the position.
    #[prost(message, tag = "17")]
    EndWait(Step),
    /// Stores the [round](super::Round) that the activation has read from its queues. Only that activation has it.
    #[prost(message, tag = "19")]
    Round(()),
    /// An operator pauses or resumes jobs.
    #[prost(message, tag = "20")]
    Pause(Pause),
    /// An operator discards the queued and the open jobs.
    #[prost(message, tag = "24")]
    DiscardQueue(QueueSelection),
}

/// See [`Request::Heartbeat`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Heartbeat {
    /// The jobs whose steps are still running.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub running: Vec<JobId>,
    /// The records that aborted attempts were sending. They are stored in the commit that frees their jobs.
    #[prost(message, repeated, tag = "2")]
    pub records: Vec<Message>,
}

/// The reply to a [`Message`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Reply {
    /// Those jobs of the message that were cancelled, or that the sender may not run any longer.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub lost: Vec<JobId>,
    /// Whether an operator's request has found the job. `None` from an older member, which takes it for a wake-up.
    #[prost(bool, optional, tag = "2")]
    pub is_applied: Option<bool>,
    /// The record is [overtaken](super::Journal::overtaking_call), and has to be sent again. Only a runner of the same
    /// activation gets this.
    #[prost(bool, tag = "3")]
    pub is_overtaken: bool,
}

impl Message {
    /// Whether it only stores that a step has finished. The end of a job may stand for the record of its last step.
    #[must_use]
    pub const fn is_record(&self) -> bool {
        matches!((&self.request, &self.divergence), (Some(Request::Record(_)), _) | (Some(Request::Returned(())), None))
    }

    /// Whether it is a command, and has no runner.
    #[must_use]
    pub const fn is_from_operator(&self) -> bool {
        matches!(
            self.request,
            Some(Request::Discard(()) | Request::EndWait(_) | Request::Pause(_) | Request::DiscardQueue(_))
        )
    }
}

impl Step {
    /// Whether its result is an `Err`.
    #[must_use]
    pub fn has_error(&self) -> bool {
        self.value.starts_with(br#"{"Err":"#)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.is_refused_update || self.kind() == StepKind::Work && self.has_error()
    }

    /// Whether it records the result of a wait.
    #[must_use]
    pub fn ends_wait(&self) -> bool {
        self.kind() == StepKind::Wait && !self.is_deadline
    }

    /// Whether it records the end of a sleep, or of a wait whose condition was not met in time.
    pub(super) fn is_expired_wait(&self) -> bool {
        self.ends_wait() && self.value == "[]"
    }

    /// Whether it records that something without a record, such as a timer, has made the job drop a step.
    ///
    /// An older member would lose a new field, and take the record for a result. It never looks up such a number.
    /// The record of a [patch](Self::patch_name) has the same form.
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        self.number > u32::MAX / 2
    }
}

impl Runner {
    /// `activation` is unique on the member.
    #[must_use]
    pub const fn new(member: MemberId, activation: u64) -> Self {
        Self { member_high: (member.bits() >> 64) as u64, member_low: member.bits() as u64, activation }
    }

    pub(super) const fn member(self) -> MemberId {
        MemberId::new((self.member_high as u128) << 64 | self.member_low as u128)
    }
}
