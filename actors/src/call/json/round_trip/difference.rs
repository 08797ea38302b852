//! Compares the structure of a value before and after a round trip.
//!
//! Two values of one type have the same structure, however their numbers, texts, lengths and tagged variants differ.
//! The exceptions are untagged enums and flattened fields, for which decoding has to guess.

use std::collections::BTreeMap;
use std::fmt;

use rustc_hash::FxHashMap;

use crate::call::json::probe::Segment;
use crate::call::json::trace::{Kind, Node};

/// Bounds each list of [`Changes`], because the keys of a map are data, and each sample is decoded.
pub(super) const MAX_SAMPLES: usize = 16;

/// A field in all instances of a struct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FieldId<'a> {
    /// The name of the struct. It is empty for one with a flattened field, whose keys may be data.
    of: &'static str,
    pub(super) name: &'a str,
}

/// A field of one instance.
#[derive(Debug, Clone)]
pub(super) struct Field<'a> {
    pub(super) id: FieldId<'a>,
    /// The path of the struct in the JSON.
    pub(super) parent: Vec<Segment>,
}

/// A part whose structure has changed.
#[derive(Debug)]
pub(super) struct Mismatch<'a> {
    /// The fields that contain the part, beginning with the innermost.
    pub(super) enclosing: Vec<Field<'a>>,
    /// What the part was. `None` if it is known to be an untagged enum.
    kind: Option<Kind>,
}

pub(super) struct Comparison<'a, 'b> {
    ignored: &'b [FieldId<'a>],
    path: Vec<Segment>,
    changed: Changes<'a>,
}

/// Samples of what differs between two values with the same structure.
#[derive(Default)]
pub(super) struct Changes<'a> {
    /// One instance of each field.
    pub(super) fields: Vec<Field<'a>>,
    /// The paths of numbers and other scalars, one for each innermost key.
    pub(super) scalars: Vec<Vec<Segment>>,
    /// The paths of structs with `flatten` that have lost a field other than an option, a list or a map.
    pub(super) incomplete: Vec<Vec<Segment>>,
}

type Compared<'a> = Result<(), Mismatch<'a>>;

impl<'a, 'b> Comparison<'a, 'b> {
    /// Fails if the structure has changed outside of the `ignored` fields.
    pub(super) fn run(before: &'a Node, after: &Node, ignored: &'b [FieldId<'a>]) -> Result<Changes<'a>, Mismatch<'a>> {
        let mut comparison = Self { ignored, path: Vec::new(), changed: Changes::default() };
        comparison.compare(before, after)?;
        Ok(comparison.changed)
    }

    fn compare(&mut self, before: &'a Node, after: &Node) -> Compared<'a> {
        if before.hash == after.hash || after.kind == Kind::Omitted || is_other_tagged_variant(before, after) {
            return Ok(());
        }
        if before.kind != after.kind {
            return Err(Mismatch::of(before));
        }
        let mut pairs = before.children.iter().zip(&after.children);
        match before.kind {
            Kind::Omitted | Kind::Text => Ok(()),
            Kind::Scalar(_) => {
                self.changed.add_scalar(&self.path);
                Ok(())
            }
            Kind::Option | Kind::Newtype(_) => pairs.try_for_each(|(before, after)| self.compare(before, after)),
            Kind::Variant { name, .. } => {
                pairs.try_for_each(|(before, after)| self.compare_at(Segment::Key(name.into()), before, after))
            }
            Kind::Tuple(_) => pairs
                .enumerate()
                .try_for_each(|(index, (before, after))| self.compare_at(Segment::Index(index), before, after)),
            Kind::Sequence => self.compare_sequences(before, after),
            Kind::Map => self.compare_maps(before, after),
            Kind::Struct(name) => self.compare_structs(name, before, after),
        }
    }

    fn compare_at(&mut self, segment: Segment, before: &'a Node, after: &Node) -> Compared<'a> {
        self.path.push(segment);
        let compared = self.compare(before, after);
        self.path.pop();
        compared
    }

    /// A sequence may be a hash set, so a changed element may correspond to any of the new ones.
    fn compare_sequences(&mut self, before: &'a Node, after: &Node) -> Compared<'a> {
        // Nothing tells which elements were filtered out.
        if before.children.len() != after.children.len() {
            return Ok(());
        }
        let mut added = elements_missing_from(after, before);
        added.reverse();
        for (index, removed) in elements_missing_from(before, after) {
            let mut mismatch = None;
            let counterpart = added.iter().rposition(|(_, added)| {
                let Err(found) = self.compare_at(Segment::Index(index), removed, added) else { return true };
                mismatch.get_or_insert(found);
                false
            });
            let Some(position) = counterpart else { return mismatch.map_or(Ok(()), Err) };
            added.remove(position);
        }
        Ok(())
    }

    fn compare_maps(&mut self, before: &'a Node, after: &Node) -> Compared<'a> {
        let entries = by_key(after);
        for entry in &before.children {
            if let Some(after) = entries.get(&*entry.key) {
                if entry.key_hash != after.key_hash {
                    return Err(Mismatch::of_untagged_enum());
                }
                self.compare_at(Segment::Key(entry.key.to_string()), entry, after)?;
            }
        }
        Ok(())
    }

    fn compare_structs(&mut self, of: &'static str, before: &'a Node, after: &Node) -> Compared<'a> {
        let fields = by_key(after);
        let lost: Vec<_> = before.children.iter().filter(|field| !fields.contains_key(&*field.key)).collect();
        // With `flatten`, serde does not report the fields that `skip_serializing_if` leaves out.
        let may_be_omitted = lost.is_empty() || before.kind == Kind::FLATTENED;
        if !may_be_omitted || before.children.len() - lost.len() != after.children.len() {
            return Err(Mismatch::of(before));
        }

        let is_optional = |field: &&Node| matches!(field.kind, Kind::Option | Kind::Sequence | Kind::Map);
        if !lost.iter().all(is_optional) && self.changed.incomplete.len() < MAX_SAMPLES {
            self.changed.incomplete.push(self.path.clone());
        }
        for field in lost {
            self.changed.add_field(FieldId { of, name: &field.key }, &self.path);
        }

        for field in &before.children {
            let Some(after) = fields.get(&*field.key).filter(|after| after.hash != field.hash) else { continue };
            let id = FieldId { of, name: &field.key };
            self.changed.add_field(id, &self.path);
            if !self.ignored.contains(&id)
                && let Err(mut mismatch) = self.compare_at(Segment::Key(id.name.into()), field, after)
            {
                mismatch.enclosing.push(Field { id, parent: self.path.clone() });
                return Err(mismatch);
            }
        }
        Ok(())
    }
}

impl<'a> Changes<'a> {
    /// Names the fields for an error, as in " (in `order`, `cents`)". Keys that may be data are left out.
    pub(super) fn location(&self) -> String {
        let declared = self.fields.iter().filter(|field| !field.id.of.is_empty());
        let names: Vec<_> = declared.map(|field| field.id.name).collect();
        if names.is_empty() { String::new() } else { format!(" (in `{}`)", names.join("`, `")) }
    }

    fn add_field(&mut self, id: FieldId<'a>, parent: &[Segment]) {
        if self.fields.len() < MAX_SAMPLES && !self.fields.iter().any(|field| field.id == id) {
            self.fields.push(Field { id, parent: parent.into() });
        }
    }

    fn add_scalar(&mut self, path: &[Segment]) {
        fn last_key(path: &[Segment]) -> Option<&String> {
            path.iter().rev().find_map(|segment| if let Segment::Key(key) = segment { Some(key) } else { None })
        }
        if self.scalars.len() < MAX_SAMPLES && !self.scalars.iter().any(|known| last_key(known) == last_key(path)) {
            self.scalars.push(path.into());
        }
    }
}

/// A tag leaves nothing to guess, so only the author's own code or `serde(other)` can have chosen another variant.
fn is_other_tagged_variant(before: &Node, after: &Node) -> bool {
    match (before.kind, after.kind) {
        (Kind::Variant { of, name, .. }, Kind::Variant { of: other_enum, name: other, .. }) => {
            of == other_enum && name != other
        }
        // An internal or adjacent tag is the first field.
        (Kind::Struct(_), Kind::Struct(_)) => {
            let Some((tag, other)) = before.children.first().zip(after.children.first()) else { return false };
            let has_changed = tag.key == other.key && tag.hash != other.hash;
            match (tag.kind, other.kind) {
                // An ordinary field may have changed instead. Then the keys are the same.
                (Kind::Text, Kind::Text) => has_changed && (before.kind != after.kind || !keys(before).eq(keys(after))),
                (Kind::Variant { of, .. }, Kind::Variant { .. }) => has_changed && before.kind == Kind::Struct(of),
                _ => false,
            }
        }
        _ => false,
    }
}

fn keys(node: &Node) -> impl Iterator<Item = &str> {
    node.children.iter().map(|child| &*child.key)
}

fn by_key(node: &Node) -> BTreeMap<&str, &Node> {
    keys(node).zip(&node.children).collect()
}

/// Returns the elements of a sequence that the other does not have, or has less often, with their indexes.
fn elements_missing_from<'a>(sequence: &'a Node, other: &Node) -> Vec<(usize, &'a Node)> {
    let mut counts = FxHashMap::<u64, isize>::default();
    for element in &other.children {
        *counts.entry(element.hash).or_default() += 1;
    }
    let mut is_missing = |element: &Node| {
        let count = counts.entry(element.hash).or_default();
        *count -= 1;
        *count < 0
    };
    sequence.children.iter().enumerate().filter(|(_, element)| is_missing(element)).collect()
}

impl Mismatch<'_> {
    const fn of(node: &Node) -> Self {
        Self { enclosing: Vec::new(), kind: Some(node.kind) }
    }

    /// The value itself, or the key of a map, has become another variant.
    pub(super) const fn of_untagged_enum() -> Self {
        Self { enclosing: Vec::new(), kind: None }
    }
}

impl fmt::Display for Mismatch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.enclosing.iter().rev().map(|field| if field.id.of.is_empty() { "*" } else { field.id.name });
        if !self.enclosing.is_empty() {
            write!(f, "in `{}`, ", names.collect::<Vec<_>>().join("."))?;
        }
        let remedy = "use a tag, or make the JSON of each variant of the untagged enum distinct";
        match self.kind {
            Some(Kind::Omitted) => {
                f.write_str("`skip_serializing_if` leaves out a value that is not the field's default")
            }
            Some(Kind::Variant { of, name, .. }) => write!(f, "`{of}::{name}` has the same name as another variant"),
            Some(Kind::FLATTENED) => {
                f.write_str("a struct with `serde(flatten)` gains or loses a field: nest that part instead")
            }
            Some(Kind::Struct(name) | Kind::Newtype(name)) => write!(f, "a `{name}` becomes another variant: {remedy}"),
            _ => write!(f, "an enum becomes another variant: {remedy}"),
        }
    }
}
