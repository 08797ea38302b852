//! Repairs stored JSON that has one field under two names.
//!
//! When a field is renamed with `serde(alias)`, the previous version does not know the new name. It writes its own
//! field, and appends the other as an unknown one. So the first key was written last. But that version loaded its field
//! as missing, and may have written only the default. A [`Mark`] records whether a change has set that default.
//! Gristmill 0.1.2 writes no marks, so an unmarked default counts as not set.
//!
//! The repair covers the fields of the grain's own struct, and a nested `Option`. Any other nested field gets its
//! default back when the previous version stores the state, with a warning. The next change corrects the index entries,
//! unless they also depend on other fields that have changed.
//!
//! One assignment cannot be seen. The previous version starts with the default, so a change that assigns that default
//! changes nothing, and the new version's value stays. If it first assigns another value, the default counts.

use std::collections::{BTreeMap, BTreeSet};

use super::Value;
use super::deserializer::{self, Error};
use super::tree::{EMPTY, Node};
use super::unknown::{Reencode, default_of};

/// The search decodes the value once for each member of an object, so it skips large maps.
const MAX_FIELDS: usize = 512;

/// The number of differently shaped objects in which one duplicate is searched.
const MAX_SHAPES: usize = 32;

/// Whitespace between a key and its colon, which any other reader of the JSON ignores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// A change has reset the field to its default.
    Reset,
    /// The field was missing, and no change has altered it since.
    Unset,
}

impl Mark {
    pub(super) fn of(member: &Node<'_>) -> Option<Self> {
        let rest = member.text.strip_prefix(member.key)?;
        [Self::Reset, Self::Unset].into_iter().find(|mark| rest.starts_with(mark.separator()))
    }

    pub(super) const fn separator(self) -> &'static str {
        match self {
            Self::Reset => " :",
            Self::Unset => "\t:",
        }
    }
}

/// Stored JSON without its duplicates.
pub(crate) struct Repaired {
    /// With the values that were set last.
    pub(crate) json: String,
    /// With the values that each of the two versions has written.
    pub(crate) versions: [String; 2],
    /// Describes the choices between different values, for the log.
    pub(crate) conflicts: BTreeSet<String>,
}

/// See [`error_of`].
pub(crate) type ErrorOf = fn(&[u8]) -> Option<Error>;

/// Returns the reason why JSON is not a `T`.
pub(crate) fn error_of<T: Value>(json: &[u8]) -> Option<Error> {
    Node::parse(json).map_or(Some(Error::Other), |root| deserializer::decode::<T>(&root).err())
}

/// Returns `None` unless duplicates and recorded resets are all that is wrong with the JSON.
#[cold]
pub(crate) fn repair(json: &[u8], error_of: ErrorOf, reencode: Reencode<'_>) -> Option<Repaired> {
    let root = Node::parse(json)?;
    let mut search = Search { root: &root, error_of, shapes: BTreeMap::new(), removed: BTreeSet::new() };
    search.add_shapes(&root, 0);
    // The reset of an omitted `Option` is stored as a null, which a later type of the field may reject.
    let is_reset = |member: &&Node<'_>| member.value == "null" && Mark::of(member) == Some(Mark::Reset);
    search.remove_rejected(&root.children.iter().filter(is_reset).map(Node::address).collect());
    let duplicates = search.find_all()?;

    let with_first = search.render(&BTreeMap::new());
    let first_root = Node::parse_levels(with_first.as_bytes(), 1)?;
    let mut chosen = BTreeMap::new();
    let mut conflicts = BTreeSet::new();
    for &Duplicate { field, first, second, is_top_level } in &duplicates {
        let newer = chosen.get(&first.address()).copied().flatten().unwrap_or(first);
        if newer.value == second.value {
            continue;
        }
        let default = is_top_level.then(|| default_of(&first_root, first.key, field, reencode)).flatten();
        let is_default = default.map_or(EMPTY.contains(&newer.value), |default| default == newer.value);
        let choice = if Mark::of(newer).map_or(is_default, |mark| mark == Mark::Unset) {
            chosen.insert(first.address(), Some(second));
            format!("keeping `{}` and dropping `{}`, which has its default", second.name(), newer.name())
        } else {
            format!("keeping `{}` and dropping `{}`, which is older", newer.name(), second.name())
        };
        conflicts.insert(choice);
    }

    let seconds = duplicates.iter().map(|duplicate| (duplicate.first.address(), Some(duplicate.second)));
    let with_second = search.render(&seconds.collect());
    Some(Repaired { json: search.render(&chosen), versions: [with_first, with_second], conflicts })
}

/// Two members of one object that name the same field.
struct Duplicate<'a> {
    field: &'static str,
    first: &'a Node<'a>,
    second: &'a Node<'a>,
    is_top_level: bool,
}

/// Objects with the same shape are taken to have the same type, so that a long list needs only one search.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Shape<'a> {
    depth: usize,
    keys: Vec<&'a str>,
}

/// The members to remove or to replace, by their address.
type Edits<'a> = BTreeMap<usize, Option<&'a Node<'a>>>;

/// serde names the duplicate field, but not its keys. They are found by editing the JSON until the error changes.
struct Search<'a> {
    root: &'a Node<'a>,
    error_of: ErrorOf,
    shapes: BTreeMap<Shape<'a>, Vec<&'a Node<'a>>>,
    /// The addresses of the second members of the duplicates that have been found, and of rejected resets.
    removed: BTreeSet<usize>,
}

impl<'a> Search<'a> {
    fn add_shapes(&mut self, node: &'a Node<'a>, depth: usize) {
        if node.is_object() && (2..=MAX_FIELDS).contains(&node.children.len()) {
            self.shapes.entry(Shape { depth, keys: node.keys() }).or_default().push(node);
        }
        for child in &node.children {
            self.add_shapes(child, depth + 1);
        }
    }

    /// Removes those of these members that the type rejects.
    fn remove_rejected(&mut self, members: &BTreeSet<usize>) {
        self.removed.extend(members);
        for member in members {
            self.removed.remove(member);
            if (self.error_of)(self.render(&Edits::new()).as_bytes()) == Some(Error::Other) {
                self.removed.insert(*member);
            }
        }
    }

    fn find_all(&mut self) -> Option<Vec<Duplicate<'a>>> {
        let mut all = Vec::new();
        while let Some(error) = (self.error_of)(self.render(&Edits::new()).as_bytes()) {
            let Error::DuplicateField { field, .. } = error else { return None };
            let mut shapes = Vec::from_iter(&self.shapes);
            shapes.sort_by_key(|(shape, _)| !shape.keys.iter().any(|key| key.trim_matches('"') == field));
            let found = shapes.iter().take(MAX_SHAPES).find_map(|(_, objects)| self.find_in(objects, field, error))?;
            self.removed.extend(found.iter().map(|duplicate| duplicate.second.address()));
            all.extend(found);
        }
        (!self.removed.is_empty()).then_some(all)
    }

    /// Finds the two members that cause `error` in objects of one shape.
    ///
    /// Take the keys `id, nick, age, nickname, city`. The shortest prefix that still causes the error ends with
    /// `nickname`, so that is the second member. Each earlier member is then copied into its place: `id, nick, age, id`
    /// causes another error, and `id, nick, age, nick` the same one, so `nick` is the first.
    fn find_in(&self, objects: &[&'a Node<'a>], field: &'static str, error: Error) -> Option<Vec<Duplicate<'a>>> {
        // Cuts the objects off at a position, and may put a copy of an earlier member there.
        let fails_alike = |end: usize, copy: Option<usize>| {
            let mut edits = Edits::new();
            for object in objects {
                let mut copy = copy.and_then(|index| object.children.get(index));
                edits.extend(object.children.iter().skip(end).map(|member| (member.address(), copy.take())));
            }
            (self.error_of)(self.render(&edits).as_bytes()) == Some(error)
        };
        let length = objects.first()?.children.len();
        let second = (0..=length).find(|end| fails_alike(*end, None))?.checked_sub(1)?;
        let first = (0..second).find(|index| fails_alike(second, Some(*index)))?;
        let duplicate = |object: &&'a Node<'a>| {
            let is_top_level = object.address() == self.root.address();
            Some(Duplicate {
                field,
                first: object.children.get(first)?,
                second: object.children.get(second)?,
                is_top_level,
            })
        };
        objects.iter().map(duplicate).collect()
    }

    fn render(&self, edits: &Edits<'a>) -> String {
        let mut json = String::with_capacity(self.root.value.len());
        self.write(self.root, edits, &mut json);
        json
    }

    fn write(&self, node: &Node<'a>, edits: &Edits<'a>, to: &mut String) {
        if node.children.is_empty() {
            to.push_str(node.text);
            return;
        }
        to.push_str(node.text.strip_suffix(node.value).unwrap_or_default());
        to.extend(node.value.chars().next());
        let remaining = node.children.iter().filter(|child| !self.removed.contains(&child.address()));
        let edited = remaining.filter_map(|child| edits.get(&child.address()).copied().unwrap_or(Some(child)));
        for (index, child) in edited.enumerate() {
            if index > 0 {
                to.push(',');
            }
            self.write(child, edits, to);
        }
        to.extend(node.value.chars().next_back());
    }
}
