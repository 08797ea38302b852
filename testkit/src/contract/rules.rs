//! The rules for changing a grain.
//!
//! Stored data outlives a version, so states, rows and the arguments of changes and jobs are compared with every
//! recorded version. Only the last one runs alongside this code, in a rolling upgrade or its rollback.

mod methods;

use super::compare::{Cause, Mismatch, compare};
use super::finding::{Direction, Finding, explain};
use super::shape::{Shape, Side};
use super::version::{State, Version};

/// Lists why `new` cannot follow the `recorded` versions, which are numbered and begin with the last one. `grain` is
/// the first segment of each path.
pub(super) fn check(grain: &str, new: &Version, recorded: &[(u32, &Version)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut own = Check { grain, new, old: new, number: None, findings: &mut findings };
    own.own_data();
    own.unordered_arguments();
    for (index, (number, old)) in recorded.iter().enumerate() {
        let mut check = Check { grain, new, old, number: Some(*number), findings: &mut findings };
        check.stored();
        check.stored_calls();
        if index == 0 {
            check.rolling_upgrade();
            check.concurrent_calls();
        }
    }
    findings
}

struct Check<'a> {
    grain: &'a str,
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

impl Check<'_> {
    fn own_data(&mut self) {
        let (grain, new) = (self.grain, self.new);
        let mut shapes = Vec::from_iter(new.state.as_ref().map(|state| (grain.to_owned(), &state.shape)));
        shapes.extend(new.collections.iter().map(|(name, collection)| (format!("{grain}[{name}]"), &collection.row)));
        for (name, method) in &new.methods {
            shapes.extend(method.arguments.iter().map(|(own, shape)| (format!("{grain}::{name}({own})"), shape)));
            shapes.push((format!("{grain}::{name}.result"), &method.result));
            shapes.push((format!("{grain}::{name}.refusal"), &method.refusal));
        }
        for (path, shape) in shapes {
            self.flow(&path, shape, shape, Direction::Own, Tolerate::AnyLoss);
        }
    }

    fn stored(&mut self) {
        let (grain, old, new) = (self.grain, self.old, self.new);
        if old.kind != new.kind {
            let problem = format!("the kind `{}` is now `{}`, which has none of its data", old.kind, new.kind);
            self.report(grain, problem, format!("Write `#[grain(kind = {:?})]`", old.kind));
        }
        if !self.is_same_type(&old.name, &new.name) {
            self.report(&format!("{grain}.name()"), self.type_change(&old.name, &new.name), "Keep the `name_type`");
        }
        match (&old.state, &new.state) {
            (Some(_), None) => self.report(grain, "the stored state is no longer loaded", "Remove `memory`"),
            (Some(old), Some(new)) => {
                if old.schema > new.reads_schema {
                    let problem = format!(
                        "states with schema {} are stored, but `reads_schema` is {}",
                        old.schema, new.reads_schema
                    );
                    self.report(grain, problem, format!("Write `#[grain(reads_schema = {})]`", old.schema));
                }
                self.flow(grain, &old.shape, &new.shape, Direction::Backward, tolerated_by(new));
            }
            (None, _) => {}
        }
        for (name, before) in &old.collections {
            let path = format!("{grain}[{name}]");
            let Some(now) = new.collections.get(name) else {
                let remedy = format!("Keep `Collection::new({name:?})` in the `#[grain]` block until it has no rows");
                self.report(&path, "the collection was removed, but its rows may be stored", remedy);
                continue;
            };
            if !self.is_same_type(&before.key, &now.key) {
                let remedy = "Keep the key type, and add a collection with another name";
                self.report(&format!("{path}{{key}}"), self.type_change(&before.key, &now.key), remedy);
            }
            self.flow(&path, &before.row, &now.row, Direction::Backward, Tolerate::Nothing);
        }
    }

    fn rolling_upgrade(&mut self) {
        let (grain, old, new) = (self.grain, self.old, self.new);
        if let (Some(old), Some(new)) = (&old.state, &new.state) {
            if new.schema > old.reads_schema {
                let problem =
                    format!("`schema` is {}, but the recorded version reads up to {}", new.schema, old.reads_schema);
                let remedy =
                    format!("First release `#[grain(schema = {}, reads_schema = {})]`", old.schema, new.schema);
                self.report(grain, problem, remedy);
            }
            self.flow(grain, &old.shape, &new.shape, Direction::Forward, tolerated_by(old));
            self.renamed_fields(&old.shape, &new.shape);
        }
        for (name, now) in &new.collections {
            if let Some(before) = old.collections.get(name) {
                self.flow(&format!("{grain}[{name}]"), &before.row, &now.row, Direction::Forward, Tolerate::Nothing);
            }
        }
        for (name, now) in &new.indexes {
            if let Some(before) = old.indexes.get(name).filter(|before| !self.is_same_type(before, now)) {
                let remedy = format!("Give the index a new name, such as \"{name}-2\"");
                self.report(&format!("{grain} index {name:?}"), self.type_change(before, now), remedy);
            }
        }
    }

    /// A renamed top-level field stays in the stored state, but its value is no longer seen.
    fn renamed_fields(&mut self, old: &Shape, new: &Shape) {
        let (before, now) = (self.old.types.cases(old, Side::Written), self.new.types.cases(new, Side::Read));
        let ([Shape::Object(before)], [Shape::Object(now)]) = (before.as_slice(), now.as_slice()) else { return };
        for (name, removed) in before.fields(Side::Written).filter(|(name, _)| now.reader_of(name).is_none()) {
            let mut added = now.fields(Side::Read).filter(|(name, _)| !before.fields.contains_key(*name));
            if let Some((other, _)) = added.find(|(_, added)| self.is_same_type(&removed.shape, &added.shape)) {
                let problem = format!("the field seems to be renamed to `{other}`, which does not get its value");
                let remedy = format!(
                    "Write `#[serde(rename = {name:?})]`. If they are unrelated, keep `{name}` with \
                     `#[serde(default, skip_serializing)]`"
                );
                self.report(&format!("{}.{name}", self.grain), problem, remedy);
            }
        }
    }

    /// Reports what goes wrong when data flows in `direction` between the two shapes.
    fn flow(&mut self, path: &str, old: &Shape, new: &Shape, direction: Direction, tolerate: Tolerate) {
        for mismatch in self.mismatches(old, new, direction) {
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

    fn mismatches(&self, old: &Shape, new: &Shape, direction: Direction) -> Vec<Mismatch> {
        let (old, new) = ((&self.old.types, old), (&self.new.types, new));
        if direction == Direction::Forward { compare(new, old) } else { compare(old, new) }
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
            let (schema, reads) = (new.schema.min(old.reads_schema), old.reads_schema + 1);
            remedy = format!(
                "Upgrade in two steps: release `#[grain(schema = {schema}, reads_schema = {reads})]` without using the \
                 addition, and then `#[grain(schema = {reads})]`"
            );
        }
        self.report(&format!("{path}{}", mismatch.path.concat()), problem, remedy);
    }

    fn report(&mut self, path: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        let (problem, remedy) = (problem.into(), remedy.into());
        let finding = Finding { path: path.to_owned(), problem, remedy, version: self.number };
        if !self.findings.iter().any(|known| known.is_same(&finding)) {
            self.findings.push(finding);
        }
    }

    fn is_same_type(&self, old: &Shape, new: &Shape) -> bool {
        [Direction::Backward, Direction::Forward].iter().all(|it| self.mismatches(old, new, *it).is_empty())
    }

    fn type_change(&self, old: &Shape, new: &Shape) -> String {
        let (old, new) = (self.old.types.summary(old, Side::Read), self.new.types.summary(new, Side::Read));
        if old == new { format!("the {old} has changed") } else { format!("the type has changed from {old} to {new}") }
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
            | Cause::UnknownVariant(_)
            | Cause::ReplacedVariant(_)
            | Cause::DroppedField { .. }
            | Cause::DeniedField { optional: true }
    )
}
