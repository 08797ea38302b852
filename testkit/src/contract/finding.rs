//! An incompatibility, and the words for it.

use std::fmt;

use super::compare::Cause;

/// Who reads what.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Direction {
    /// This code reads what a recorded version wrote.
    Backward,
    /// The last version reads what this code writes.
    Forward,
    /// This code reads what it writes.
    Own,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Finding {
    /// For example `Account.lines[].role`.
    pub(super) path: String,
    pub(super) problem: String,
    pub(super) remedy: String,
    /// The newest recorded version with which the code conflicts.
    pub(super) version: Option<u32>,
}

impl Finding {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.path == other.path && self.problem == other.problem
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version.map(|number| format!(" (version {number})")).unwrap_or_default();
        write!(f, "{}{version}: {}.\n    {}.", self.path, self.problem, self.remedy)
    }
}

/// Returns the problem and its remedy.
pub(super) fn explain(cause: &Cause, direction: Direction) -> (String, &'static str) {
    let (writer, reader) = match direction {
        Direction::Backward => ("the recorded version", "this code"),
        Direction::Forward => ("this code", "the recorded version"),
        Direction::Own => ("this code", "it"),
    };
    let problem = match cause {
        Cause::Type { written, read } | Cause::Range { written, read } | Cause::Format { written, read } => {
            format!("{writer} writes {written}, but {reader} reads {read}")
        }
        Cause::RejectedValue(value) => format!("{writer} accepts {value}, which {reader} rejects"),
        Cause::Reordered => "the elements of the tuple have another order".to_owned(),
        Cause::OtherVariant { written, read } => {
            format!("{writer} writes the variant `{written}`, which {reader} may read as `{read}`")
        }
        Cause::DuplicateField(other) => format!("{writer} writes two fields that {reader} reads as `{other}`"),
        Cause::UnreadField => format!("{writer} writes this field, but {reader} replaces it with its default"),
        Cause::UnknownVariant(name) => format!("{writer} writes the variant `{name}`, which {reader} cannot read"),
        Cause::ReplacedVariant(name) => {
            format!("{writer} writes the variant `{name}`, which {reader} replaces with its `other` variant")
        }
        Cause::Renamed { written, read } => format!("{writer} writes `{written}`, but {reader} knows only `{read}`"),
        Cause::MissingField { sometimes: true } => format!("{writer} may omit this field, but {reader} requires it"),
        Cause::MissingField { sometimes: false } => {
            format!("{writer} does not write this field, but {reader} requires it")
        }
        Cause::DroppedField { .. } => format!("{writer} writes this field, but {reader} drops it"),
        Cause::DeniedField { .. } => format!("{writer} writes this field, but {reader} rejects it as unknown"),
    };
    (problem, remedy(cause, direction))
}

fn remedy(cause: &Cause, direction: Direction) -> &'static str {
    match (cause, direction) {
        (Cause::Renamed { .. }, _) => {
            "Keep the stored name with `#[serde(rename)]`: an alias does not survive a rollback"
        }
        (Cause::Type { .. } | Cause::Range { .. } | Cause::Format { .. }, Direction::Own) => {
            "Serialize and deserialize the same type"
        }
        (Cause::Type { .. } | Cause::Range { .. } | Cause::Format { .. } | Cause::RejectedValue(_), _) => {
            "Keep the old type, and add the new one under another name"
        }
        (Cause::Reordered, _) => "Keep their order",
        (Cause::OtherVariant { .. }, _) => {
            "Keep the variants. In an untagged enum, keep their order and add new ones last"
        }
        (Cause::DuplicateField(_), _) => "Do not use the name of one field as an alias of another",
        (Cause::UnreadField, _) => "Keep `skip_deserializing` as it was, and add a field with another name",
        (Cause::MissingField { .. }, Direction::Forward) => {
            "Keep writing it under this name. To stop, first release a version that has `#[serde(default)]` on it"
        }
        (Cause::MissingField { .. }, _) => "Make it an `Option`, or add `#[serde(default)]`",
        (Cause::UnknownVariant(_) | Cause::ReplacedVariant(_) | Cause::DroppedField { .. }, Direction::Forward) => {
            "Accept this change, and use the addition only in a later release"
        }
        (Cause::UnknownVariant(_) | Cause::ReplacedVariant(_), _) => {
            "Keep the variant and the enum's representation. To rename it, keep the stored name with `#[serde(rename)]`"
        }
        (Cause::DeniedField { .. }, Direction::Forward) => {
            "First release a version without `deny_unknown_fields`, or omit the field with `skip_serializing_if`"
        }
        (Cause::DroppedField { .. } | Cause::DeniedField { .. }, _) => {
            "Keep the field: with `#[serde(rename)]` to rename it, or `#[serde(default, skip_serializing)]` to erase it"
        }
    }
}
