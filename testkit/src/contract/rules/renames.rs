//! Where a field may be removed and one may be added, doing both at once is most likely a rename or a move.

use super::Check;
use crate::contract::compare::{Cause, Mismatch};
use crate::contract::finding::Direction;
use crate::contract::place::places;
use crate::contract::shape::{Scalar, Shape, Side};
use crate::contract::version::{Collection, STATE};

impl Check<'_> {
    /// The types do not matter, because a rename may change the type too.
    pub(super) fn renamed_fields(&mut self, path: &str, old: &Shape, new: &Shape) {
        let added = self.dropped_fields(path, old, new, Direction::Forward);
        let Some(added) = added.first().map(|added| added.path.concat()) else { return };
        for removed in self.dropped_fields(path, old, new, Direction::Backward) {
            let Some(name) = field_name(&removed) else { continue };
            let path = format!("{path}{}", removed.path.concat());
            self.report_move(
                &path,
                name,
                added.trim_start_matches('.'),
                &format!("Write `#[serde(rename = {name:?})]`"),
            );
        }
    }

    pub(super) fn fields_moved_to_collections(&mut self, old_state: &Shape, new_state: &Shape) {
        let Self { old, new, .. } = *self;
        let old_places = places(&old.types, old_state, STATE, Side::Written);
        for removed in self.dropped_fields(STATE, old_state, new_state, Direction::Backward) {
            let path = format!("{STATE}{}", removed.path.concat());
            if self.has_finding(&path) {
                continue;
            }
            let Some(name) = field_name(&removed) else { continue };
            let Some(field) = old_places.iter().find(|place| place.path == path) else { continue };
            let mut added = new.collections.iter().filter(|(name, _)| !old.collections.contains_key(*name));
            if let Some((target, _)) = added.find(|(_, it)| field.cases.iter().any(|case| self.may_hold(it, case))) {
                self.report_move(&path, name, target, "Keep the field until a change has moved its value");
            }
        }
    }

    /// A composite value may be split in any way. A scalar needs a place of a related type in the key or the row.
    fn may_hold(&self, collection: &Collection, value: &Shape) -> bool {
        match value {
            Shape::Scalar(Scalar::Null) => false,
            Shape::Scalar(scalar) if *scalar != Scalar::Any => {
                let is_related = |case: &Shape| {
                    let mismatches = self.mismatches(STATE, value, case, Direction::Backward);
                    !mismatches.iter().any(|mismatch| matches!(mismatch.cause, Cause::Type { .. }))
                };
                let mut targets = places(&self.new.types, &collection.key, "", Side::Read);
                targets.extend(places(&self.new.types, &collection.row, "", Side::Read));
                targets.into_iter().flat_map(|place| place.cases).any(is_related)
            }
            _ => true,
        }
    }

    fn dropped_fields(&self, path: &str, old: &Shape, new: &Shape, direction: Direction) -> Vec<Mismatch> {
        let mut mismatches = self.mismatches(path, old, new, direction);
        mismatches.retain(|mismatch| matches!(mismatch.cause, Cause::DroppedField { .. }));
        mismatches
    }

    fn report_move(&mut self, path: &str, name: &str, target: &str, remedy: &str) {
        let problem = format!("the field seems to be renamed or moved to `{target}`, which does not get its value");
        let otherwise = format!("If they are unrelated, keep `{name}` with `#[serde(default, skip_serializing)]`");
        self.report(path, problem, format!("{remedy}. {otherwise}"));
    }
}

fn field_name(mismatch: &Mismatch) -> Option<&str> {
    mismatch.path.last()?.strip_prefix('.')
}
