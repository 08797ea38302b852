//! Enforces the constraints that the OpenAPI document publishes for names and arguments.
//!
//! serde decides which spellings of a value are accepted, and the schema decides which values are. A part of a request
//! that the schema describes is checked as it was sent. Any other part, such as a field under an alias, is checked as
//! its type writes it after decoding. Design decision 39 has the reasons.
//!
//! So an alias, `serde(other)`, a set with repeats, and a string that `deserialize_with` reads as a number are all
//! accepted, and the constraints apply to the values that they stand for.
//!
//! # What is not enforced
//! - Defaults, the alias of an optional field with `skip_serializing`, and the contents of a variant or field with
//!   `schemars(skip)`.
//! - The format of a type that parses its own text, such as a date. Formats apply only to plain strings. A `uri` needs
//!   only a scheme, and a `duration` only its `P`.
//! - An unknown format, such as `phone` or `idn-email`, and a pattern that is valid neither in ECMA-262 nor for the
//!   crate `regex`. Both are logged when the method is mounted.
//! - Possibly the constraints on a field whose type is a newtype, if the argument has over 2,000 named types when all
//!   are inlined. That is logged too, and the newtype's own constraints still apply. See the module `limits`.

mod check;
mod document;
mod equality;
mod probe;
mod representation;
mod schema;
mod value;
mod violation;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use gristmill::generated::contract::{Described, decode_value};
use schemars::generate::Contract;
use serde_path_to_error::Segment;

use self::check::Coverage;
use self::document::{Document, Value};
use self::schema::Schema;
pub(crate) use self::violation::Violation;
use crate::member::member;

/// The constraints of one type.
pub(crate) struct Constraints {
    input: Schema,
    /// For a type that writes other names than it reads, and has these as aliases.
    output: LazyLock<Schema>,
    reencode: Reencode,
}

type Reencode = fn(&str) -> Result<Option<Box<str>>, Violation>;

/// The constraints of the arguments of a method, by name.
#[derive(Default)]
pub(crate) struct ArgumentConstraints(BTreeMap<String, Constraints>);

impl Constraints {
    pub(crate) fn of<T: Described>() -> Self {
        Self {
            input: Schema::of::<T>(Contract::Deserialize),
            output: LazyLock::new(|| Schema::of::<T>(Contract::Serialize)),
            reencode: reencode::<T>,
        }
    }

    /// Checks JSON that the type can decode.
    pub(crate) fn check(&self, json: &str) -> Result<(), Violation> {
        self.check_value(Document::read(json)?.root(), || Some(json))
    }

    pub(crate) fn can_decode(&self, json: &str) -> bool {
        (self.reencode)(json).is_ok()
    }

    fn check_value<'a>(&self, sent: Value<'_>, json: impl FnOnce() -> Option<&'a str>) -> Result<(), Violation> {
        if let Some(verdict) = check::as_sent(&self.input, sent) {
            return verdict;
        }

        let written = json().map(self.reencode).transpose()?.flatten();
        let decoded = written.as_deref().and_then(|json| Document::read(json).ok());
        let decoded = decoded.as_ref().map(Document::root);
        let check = |schema: &Schema| check::with_decoded(schema, sent, decoded, self.reencode);
        match check(&self.input) {
            Ok(Coverage::Complete) => Ok(()),
            Ok(Coverage::Partial) => match check(&self.output) {
                Err(violation) if !violation.is_unknown_name() => Err(violation),
                _ => Ok(()),
            },
            Err(violation) if violation.is_unknown_name() => check(&self.output).map(drop).map_err(|_| violation),
            Err(violation) => Err(violation),
        }
    }
}

impl ArgumentConstraints {
    pub(crate) fn add(&mut self, name: &str, constraints: Constraints) {
        self.0.insert(name.to_owned(), constraints);
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Constraints> {
        self.0.get(name)
    }

    /// Checks an object of arguments that the grain can decode.
    pub(crate) fn check(&self, json: &str) -> Result<(), Violation> {
        let arguments = Document::read(json)?;
        for (name, constraints) in &self.0 {
            let Some(sent) = arguments.root().get(name) else { continue };
            constraints.check_value(sent, || member(json, name)).map_err(|violation| violation.in_member(name))?;
        }
        Ok(())
    }

    /// Finds the field that keeps the grain from decoding an object of arguments.
    pub(crate) fn undecodable_field(&self, json: &str) -> Option<Violation> {
        for (name, constraints) in &self.0 {
            if let Some(argument) = member(json, name)
                && let Err(violation) = (constraints.reencode)(argument)
            {
                return Some(violation.in_member(name));
            }
        }
        None
    }
}

/// Returns `None` for a value that can be decoded, but not encoded.
fn reencode<T: Described>(json: &str) -> Result<Option<Box<str>>, Violation> {
    let error = match decode_value::<T>(json) {
        Ok(value) => return Ok(serde_json::to_string(&value).ok().map(String::into_boxed_str)),
        Err(error) => error,
    };

    // Decode again to find the path of the error.
    match serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(json)) {
        Ok(_) => Err(Violation::new(error)),
        Err(located) => Err(undecodable(&located)),
    }
}

fn undecodable(error: &serde_path_to_error::Error<serde_json::Error>) -> Violation {
    // The position would be relative to the argument, and not to the body.
    let position = format!(" at line {} column {}", error.inner().line(), error.inner().column());
    let violation = Violation::new(error.inner().to_string().trim_end_matches(&position));
    error.path().iter().rev().fold(violation, |violation, segment| match segment {
        Segment::Seq { index } => violation.in_item(*index),
        Segment::Map { key } | Segment::Enum { variant: key } => violation.in_member(key),
        Segment::Unknown => violation,
    })
}
