//! The rules for values that identify something by their encoding: names, keys and the arguments of stored calls.

use super::Check;
use crate::contract::compare::{Cause, compare};
use crate::contract::finding::Direction;
use crate::contract::place::{Place, by_path, places};
use crate::contract::shape::{Scalar, Shape, Side, Types};
use crate::contract::version::{NAME, QUEUES};

impl Check<'_> {
    /// Each name must keep its text.
    pub(super) fn stored_names(&mut self) {
        if let Some(change) = self.change_of_names() {
            self.report(NAME, change, "Keep the `name_type`");
        }
        let Some((old, new)) = self.old.named_like_queues().zip(self.new.named_like_queues()) else { return };
        if let Some(change) =
            (Check { new: &new, old: &old, number: None, findings: &mut Vec::new() }).change_of_names()
        {
            let remedy = "Keep the type that `job_limit` takes, or accept this change once no job is in such a queue";
            self.report(QUEUES, change + ", so their stored jobs would stop, or get other limits", remedy);
        }
    }

    fn change_of_names(&self) -> Option<String> {
        let old = &self.old.name;
        let new = &self.new.name;
        let is_read = self.mismatches(NAME, old, new, Direction::Backward).is_empty();
        let additions = self.mismatches(NAME, old, new, Direction::Forward);
        let only_adds_names = additions
            .iter()
            .all(|it| matches!(it.cause, Cause::Range { .. } | Cause::Format { .. } | Cause::UnknownVariant(_)));
        (!is_read || !only_adds_names || self.written_differently(NAME, old, new).is_some())
            .then(|| self.type_change(old, new))
    }

    /// The first place at which a value of the `old` type gets other JSON, even if both types read both forms.
    pub(super) fn written_differently(&self, path: &str, old: &Shape, new: &Shape) -> Option<String> {
        let new_places = places(&self.new.types, new, path, Side::Written);
        let groups = by_path(&new_places);
        let mut old_places = places(&self.old.types, old, path, Side::Written).into_iter();
        let changed = old_places.find(|before| {
            !groups.get(before.path.as_str()).is_some_and(|group| group.iter().any(|now| is_written_alike(before, now)))
        });
        changed.map(|place| place.path)
    }

    /// Whether two types of keys have the same encoding.
    pub(super) fn is_same_key(&self, old: &Shape, new: &Shape) -> bool {
        let old = key_parts(&self.old.types, old);
        let new = key_parts(&self.new.types, new);
        let is_same = |old, new| {
            let old = (&self.old.types, old);
            let new = (&self.new.types, new);
            compare(old, new).is_empty() && compare(new, old).is_empty()
        };
        old.len() == new.len()
            && old.into_iter().zip(new).all(|(old, new)| is_instant(old) && is_instant(new) || is_same(old, new))
    }

    pub(super) fn type_change(&self, old: &Shape, new: &Shape) -> String {
        let old = self.old.types.summary(old, Side::Read);
        let new = self.new.types.summary(new, Side::Read);
        if old == new { format!("the {old} has changed") } else { format!("the type has changed from {old} to {new}") }
    }
}

fn is_written_alike(before: &Place<'_>, now: &Place<'_>) -> bool {
    let presence = |place: &Place<'_>| place.field().map(|field| field.written);
    let is_kept = |variant: String| {
        now.cases.iter().any(|case| **case == Shape::STRING || case.variant().as_ref() == Some(&variant))
    };
    presence(before) == presence(now) && before.cases.iter().filter_map(|case| case.variant()).all(is_kept)
}

/// A tuple is encoded as its elements, one after the other.
fn key_parts<'a>(types: &'a Types, key: &'a Shape) -> Vec<&'a Shape> {
    match types.cases(key, Side::Read).as_slice() {
        [Shape::Tuple(items)] => items.iter().flat_map(|item| key_parts(types, item)).collect(),
        _ => vec![key],
    }
}

/// All instants are encoded alike.
fn is_instant(key: &Shape) -> bool {
    match key {
        Shape::Ref(name) => name == "SystemTime",
        Shape::Scalar(Scalar::String { format: Some(format) }) => format == "date-time",
        _ => false,
    }
}
