//! The rules for changing a grain.
//!
//! Stored data outlives a version, so states, rows and the arguments of changes and jobs are compared with every
//! recorded version. Only the last one runs alongside this code, in a rolling upgrade or its rollback.
//!
//! # Against every recorded version
//! - The code reads its states, rows, topic messages, metadata, step results, and arguments of changes and jobs. It
//!   drops no field of those states, rows and arguments.
//! - No value loads as another, as when a list becomes a set, a tuple or untagged enum is reordered, or an alias merges
//!   two variants.
//! - The defaults that stored data may need are the same, and so is what conversions make of the sample values.
//! - The kind, the text of a grain's or a queue's name and the encoding of a collection's key are the same.
//! - No collection, change, job or argument is removed. No change or job becomes `self_only` or another form of method.
//! - An atomic step keeps its parts and their methods, and no step becomes or stops being atomic.
//!
//! # Against the last version
//! - That version reads the code's stored data and messages, and drops no field of its states, rows and arguments. Its
//!   `reads_schema` covers the code's `schema`.
//! - Each reads the other's results, stream items, refusals and movable state. A movable kind stays movable.
//! - Nothing looks like a rename: a field, step or metadata key that is removed while another is added.
//! - No topic, read or stream is removed or changes its form, and no read or stream becomes `self_only`.
//! - No public argument has a stricter constraint, and no index has another key type under the same name.
//! - An argument of a change or job keeps its JSON, whose hash identifies idempotency keys and scheduled calls. A new
//!   field therefore needs `skip_serializing_if`, and a `HashSet` is always reported.
//!
//! The code must also read what it writes. A renamed step passes if it declares another result type and is not atomic.
//! A top-level field with a default may be added, removed or erased, unless the state uses `flatten`.

mod behaviour;
mod declarations;
mod identities;
mod methods;
mod renames;

use super::compare::{Cause, Mismatch, compare};
use super::finding::{Direction, Finding, explain};
use super::shape::Shape;
use super::version::{Details, NAME, STATE, State, Version, collection_path, index_path};

/// Lists why `new` cannot follow the `recorded` versions, which are numbered and begin with the last one. `grain` is
/// the first segment of each path.
pub(super) fn check(grain: &str, new: &Version, recorded: &[(u32, &Version)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut own = Check { new, old: new, number: None, findings: &mut findings };
    own.own_data();
    own.unordered_arguments();

    for (index, (number, old)) in recorded.iter().enumerate() {
        let mut check = Check { new, old, number: Some(*number), findings: &mut findings };
        check.stored();
        check.stored_calls();
        check.atomic_parts();
        check.declared_types(Direction::Backward);
        if index == 0 {
            check.rolling_upgrade();
            check.moved_state();
            check.concurrent_calls();
            check.declared_types(Direction::Forward);
            check.declared_names();
            check.constraints();
        }
        if let Some((_, last)) = recorded.first() {
            check.behaviour(last);
        }
    }

    for finding in &mut findings {
        finding.path = finding.path.replacen(STATE, grain, 1);
    }
    findings
}

struct Check<'a> {
    new: &'a Version,
    old: &'a Version,
    number: Option<u32>,
    findings: &'a mut Vec<Finding>,
}

/// The loss of data that does no harm.
#[derive(Clone, Copy)]
enum Tolerate {
    Nothing,
    /// The runtime writes them back.
    TopLevelFields,
    /// The reader does not store the value.
    AnyLoss,
}

impl<'a> Check<'a> {
    fn own_data(&mut self) {
        for root in self.new.roots() {
            self.flow(&root.path, root.shape, root.shape, Direction::Own, Tolerate::AnyLoss);
        }
    }

    fn stored(&mut self) {
        let Self { old, new, .. } = *self;
        if old.kind != new.kind {
            let problem = format!("the kind `{}` is now `{}`, which has none of its data", old.kind, new.kind);
            self.report(STATE, problem, format!("Write `#[grain(kind = {:?})]`", old.kind));
        }
        self.stored_names();
        self.stored_state();
        self.stored_collections();
    }

    fn stored_state(&mut self) {
        match (&self.old.state, &self.new.state) {
            (Some(_), None) => self.report(STATE, "the stored state is no longer loaded", "Remove `memory`"),
            (Some(old), Some(new)) => {
                if old.schema > new.reads_schema {
                    let problem = format!(
                        "states with schema {} are stored, but `reads_schema` is {}",
                        old.schema, new.reads_schema
                    );
                    self.report(STATE, problem, format!("Write `#[grain(reads_schema = {})]`", old.schema));
                }
                self.flow(STATE, &old.shape, &new.shape, Direction::Backward, tolerated_by(new));
            }
            (None, _) => {}
        }
    }

    fn stored_collections(&mut self) {
        let Self { old, new, .. } = *self;
        for (name, before) in &old.collections {
            let path = collection_path(name);
            let Some(now) = new.collections.get(name) else {
                let remedy = format!("Keep `Collection::new({name:?})` in the `#[grain]` block until it has no rows");
                self.report(&path, "the collection was removed, but its rows may be stored", remedy);
                continue;
            };
            if !self.is_same_key(&before.key, &now.key) {
                let remedy = "Keep the key type, and add a collection with another name";
                self.report(&format!("{path}{{key}}"), self.type_change(&before.key, &now.key), remedy);
            }
            self.flow(&path, &before.row, &now.row, Direction::Backward, Tolerate::Nothing);
        }
    }

    fn rolling_upgrade(&mut self) {
        let Self { old, new, .. } = *self;
        if let (Some(old), Some(new)) = (&old.state, &new.state) {
            if new.schema > old.reads_schema {
                let problem =
                    format!("`schema` is {}, but the recorded version reads up to {}", new.schema, old.reads_schema);
                let remedy =
                    format!("First release `#[grain(schema = {}, reads_schema = {})]`", old.schema, new.schema);
                self.report(STATE, problem, remedy);
            }
            self.flow(STATE, &old.shape, &new.shape, Direction::Forward, tolerated_by(old));
            self.renamed_fields(STATE, &old.shape, &new.shape);
            self.fields_moved_to_collections(&old.shape, &new.shape);
        }

        if !self.has_finding(NAME) {
            self.flow(NAME, &old.name, &new.name, Direction::Forward, Tolerate::Nothing);
        }
        for (name, now) in &new.collections {
            if let Some(before) = old.collections.get(name) {
                self.flow(&collection_path(name), &before.row, &now.row, Direction::Forward, Tolerate::Nothing);
            }
        }
        for (name, now) in &new.indexes {
            let path = index_path(name);
            if let Some(before) = old.indexes.get(name).filter(|before| !self.is_same_key(before, now)) {
                let remedy = format!("Give the index a new name, such as \"{name}-2\"");
                self.report(&path, self.type_change(before, now), remedy);
            }
        }
    }

    /// A grain may move between the two versions several times, and neither keeps the fields that it does not know.
    fn moved_state(&mut self) {
        match (&self.old.moved_state, &self.new.moved_state) {
            (Some(_), None) => {
                let problem = "the kind is no longer movable, so the upgrade resets its grains";
                self.report(STATE, problem, "Keep `memory, movable`, or accept this change");
            }
            (Some(old), Some(new)) => {
                self.flow(STATE, old, new, Direction::Backward, Tolerate::Nothing);
                self.flow(STATE, old, new, Direction::Forward, Tolerate::Nothing);
            }
            (None, _) => {}
        }
    }

    /// Reports what goes wrong when data flows in `direction` between the two shapes.
    fn flow(&mut self, path: &str, old: &Shape, new: &Shape, direction: Direction, tolerate: Tolerate) {
        for mismatch in self.mismatches(path, old, new, direction) {
            let is_harmless = match tolerate {
                Tolerate::Nothing => false,
                Tolerate::TopLevelFields => is_top_level_field(&mismatch),
                Tolerate::AnyLoss => mismatch.cause.is_loss(),
            };
            if !is_harmless {
                self.report_mismatch(path, &mismatch, direction);
            }
        }
    }

    fn mismatches(&self, path: &str, old: &Shape, new: &Shape, direction: Direction) -> Vec<Mismatch> {
        let (writer, reader) =
            if direction == Direction::Forward { (self.new, self.old) } else { (self.old, self.new) };
        let (written, read) = if direction == Direction::Forward { (new, old) } else { (old, new) };

        let mut mismatches = compare((&writer.types, written), (&reader.types, read));
        mismatches.retain(|mismatch| {
            !matches!(mismatch.cause, Cause::Format { .. })
                || !behaviour::is_unenforced(reader, path, read, &format!("{path}{}", mismatch.path.concat()))
        });
        mismatches
    }

    fn report_mismatch(&mut self, path: &str, mismatch: &Mismatch, direction: Direction) {
        let (problem, remedy) = explain(&mismatch.cause, direction);
        let mut remedy = remedy.to_owned();
        if let (Direction::Forward, Some(old), Some(new)) = (direction, &self.old.state, &self.new.state)
            && can_stay_unused(&mismatch.cause)
        {
            if new.reads_schema > old.reads_schema.max(new.schema) {
                return;
            }
            let schema = new.schema.min(old.reads_schema);
            let reads = old.reads_schema + 1;
            remedy = format!(
                "Upgrade in two steps: release `#[grain(schema = {schema}, reads_schema = {reads})]` without using the \
                 addition, and then `#[grain(schema = {reads})]`"
            );
        }
        self.report(&format!("{path}{}", mismatch.path.concat()), problem, remedy);
    }

    fn report(&mut self, path: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        let finding =
            Finding { path: path.to_owned(), problem: problem.into(), remedy: remedy.into(), version: self.number };
        if !self.findings.iter().any(|known| known.is_same(&finding)) {
            self.findings.push(finding);
        }
    }

    fn has_finding(&self, path: &str) -> bool {
        self.findings.iter().any(|finding| finding.path == path && finding.version.is_some())
    }

    /// Those of the old and the new version.
    fn details(&self) -> Option<(&'a Details, &'a Details)> {
        self.old.details.as_ref().zip(self.new.details.as_ref())
    }
}

fn tolerated_by(reader: &State) -> Tolerate {
    if reader.keeps_unknown_fields { Tolerate::TopLevelFields } else { Tolerate::Nothing }
}

fn is_top_level_field(mismatch: &Mismatch) -> bool {
    matches!(mismatch.cause, Cause::DroppedField { .. }) && mismatch.path.len() == 1
}

/// Whether the old version is unaffected as long as the new code does not use what it has added.
fn can_stay_unused(cause: &Cause) -> bool {
    matches!(
        cause,
        Cause::Range { .. }
            | Cause::Format { .. }
            | Cause::RejectedValue(_)
            | Cause::UnreadField
            | Cause::UnknownVariant(_)
            | Cause::ReplacedVariant(_)
            | Cause::DroppedField { .. }
            | Cause::DeniedField { optional: true }
    )
}
