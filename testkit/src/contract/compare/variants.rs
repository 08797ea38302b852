//! Finds values that load without an error, but as another variant.

use super::{Cause, Mismatch};
use crate::contract::shape::{Shape, Side, Types};

/// A case of the reader that serde tries for a written case.
pub(super) struct Attempt<'a> {
    pub(super) reader: &'a Shape,
    pub(super) mismatches: Vec<Mismatch>,
}

impl Attempt<'_> {
    pub(super) fn failures(&self) -> usize {
        self.mismatches.iter().filter(|mismatch| !mismatch.cause.is_loss()).count()
    }

    fn reads_some_values(&self) -> bool {
        self.mismatches.iter().all(|mismatch| {
            let may_be_empty = mismatch.path.iter().any(|step| step.starts_with(['[', '{']));
            let always_fails = matches!(
                mismatch.cause,
                Cause::Type { .. }
                    | Cause::UnknownVariant(_)
                    | Cause::MissingField { sometimes: false }
                    | Cause::DeniedField { optional: false }
            );
            may_be_empty || !always_fails
        })
    }
}

/// Reports an alias by which `reader` takes the variant `case`, although it is another of the written `cases`.
pub(super) fn merged(case: &Shape, cases: &[&Shape], reader: &Shape) -> Option<Cause> {
    let written = case.variant()?;
    let read = reader.variant().filter(|read| *read != written)?;
    let is_written_too = cases.iter().any(|other| other.variant().as_ref() == Some(&read));
    is_written_too.then_some(Cause::OtherVariant { written, read })
}

/// Reports a variant of an untagged enum that precedes `case` only for the reader, and takes some of its values.
pub(super) fn shadowed(
    writer: &Types,
    case: &Shape,
    cases: &[&Shape],
    reader: &Types,
    attempts: &[Attempt<'_>],
) -> Option<Cause> {
    let written = outline(writer, case);
    let same = attempts.iter().position(|attempt| outline(reader, attempt.reader) == written);
    let own = same.or_else(|| attempts.iter().position(|attempt| attempt.failures() == 0))?;
    let earlier = || cases.iter().take_while(|other| !std::ptr::eq(**other, case));
    let rivals = attempts.iter().take(own).filter(|attempt| attempt.reads_some_values());
    let mut outlines = rivals.map(|attempt| outline(reader, attempt.reader));
    let read = outlines.find(|rival| earlier().all(|other| outline(writer, other) != *rival))?;
    Some(Cause::OtherVariant { written, read })
}

/// Identifies an untagged variant, whose name is not in its schema.
fn outline(types: &Types, case: &Shape) -> String {
    let summary = |shape| types.summary(shape, Side::Read);
    let parts: Vec<_> = match case {
        Shape::Object(object) => {
            object.fields(Side::Read).map(|(name, field)| format!("{name}: {}", summary(&field.shape))).collect()
        }
        Shape::Tuple(items) => items.iter().map(summary).collect(),
        _ => Vec::from_iter(case.element().map(summary)),
    };
    let name = case.variant().unwrap_or_else(|| summary(case));
    if parts.is_empty() { name } else { format!("{name} ({})", parts.join(", ")) }
}
