//! What the user's grains do, as the history of a simulation shows it.

use std::fmt;

use gristmill_messages::ClusterIdentity;

/// The length to which a value in a history is truncated.
const MAX_EXCERPT_BYTES: usize = 120;

/// Something that a grain has done. It displays as one line.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Activity {
    /// The grain.
    pub grain: ClusterIdentity,
    /// What it has done.
    pub kind: ActivityKind,
}

/// The types of [`Activity`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are names and texts for a history")]
pub enum ActivityKind {
    /// The grain has loaded its state.
    Activated,
    /// The grain could not be activated.
    ActivationFailed { error: String },
    /// The activation has ended, with its turn if one was running.
    Deactivated { reason: String },
    /// An activation is about to start from what the previous one has left.
    StateArrived,
    /// A running member has given up a state that was moving, or unsaved changes.
    StateLost { problem: String },
    /// A method is about to run. `arguments` is truncated JSON, or empty.
    TurnBegan { method: String, arguments: String, source: Source },
    /// The method has returned. Neither its commit nor its reply has been sent.
    TurnEnded { method: String, error: Option<String> },
    /// A read or a stream of a struct grain is about to run.
    Read { method: String },
    /// An attempt of a job begins.
    JobBegan { job: String },
    /// The attempt has ended, which is not stored yet. An aborted attempt does not report this.
    JobEnded { job: String, error: Option<String> },
    /// A job ends although its replay has diverged from its recorded steps.
    JobDiverged { job: String, description: String },
    /// The work of a step is about to run.
    StepBegan { job: String, step: String },
    /// The work has returned, and is not recorded yet. Work that panics or is dropped does not report this.
    StepEnded { job: String, step: String, error: Option<String> },
}

/// Where the call of a turn comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Source {
    /// A call or a one-way message.
    Direct,
    /// A durable or scheduled call.
    Durable,
    /// A message of a durable topic.
    Topic,
    /// A message of an at-most-once topic.
    LiveTopic,
    /// A timer of the activation.
    Timer,
    /// A reminder.
    Reminder,
    /// An update of a job.
    Job,
    /// The activation or deactivation of a struct grain.
    Hook,
}

impl Source {
    const fn suffix(self) -> &'static str {
        match self {
            Self::Direct | Self::Job => "",
            Self::Durable => " (durable call)",
            Self::Topic | Self::LiveTopic => " (topic)",
            Self::Timer => " (timer)",
            Self::Reminder => " (reminder)",
            Self::Hook => " (hook)",
        }
    }
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.grain)?;
        match &self.kind {
            ActivityKind::Activated => write!(f, "activated"),
            ActivityKind::ActivationFailed { error } => write!(f, "activation fails: {}", one_line(error)),
            ActivityKind::Deactivated { reason } => write!(f, "deactivated ({reason})"),
            ActivityKind::StateArrived => write!(f, "receives its moved state"),
            ActivityKind::StateLost { problem } => f.write_str(&one_line(problem)),
            ActivityKind::TurnBegan { method, arguments, source } => {
                let space = if arguments.is_empty() { "" } else { " " };
                write!(f, "turn {method}{space}{arguments}{}", source.suffix())
            }
            ActivityKind::TurnEnded { method, error } => write!(f, "turn {method} {}", ending(error.as_deref())),
            ActivityKind::Read { method } => write!(f, "read {method}"),
            ActivityKind::JobBegan { job } => write!(f, "job {job} begins"),
            ActivityKind::JobEnded { job, error } => write!(f, "job {job} {}", ending(error.as_deref())),
            ActivityKind::JobDiverged { job, description } => write!(f, "job {job} diverges: {description}"),
            ActivityKind::StepBegan { job, step } => write!(f, "step {step:?} of job {job} begins"),
            ActivityKind::StepEnded { job, step, error } => {
                write!(f, "step {step:?} of job {job} {}", ending(error.as_deref()))
            }
        }
    }
}

/// The beginning of a text, on one line.
#[must_use]
pub fn excerpt(text: &str) -> String {
    let text = one_line(text);
    let (start, rest) = text.split_at(text.floor_char_boundary(MAX_EXCERPT_BYTES));
    if rest.is_empty() { text } else { format!("{start}…") }
}

/// The [`excerpt`] of a JSON object. `None` for protobuf, which never begins with `{`.
#[must_use]
pub fn json_excerpt(data: &[u8]) -> Option<String> {
    str::from_utf8(data).ok().filter(|text| text.starts_with('{')).map(excerpt)
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join(" ")
}

fn ending(error: Option<&str>) -> String {
    error.map_or_else(|| "returns".into(), |error| format!("ends with {}", one_line(error)))
}
