//! Finds the fields and variants that a type ignores in JSON that another version has written.
//!
//! serde does not report them. The candidates are the parts that are missing or different in the type's *own* JSON,
//! which is the encoding of the decoded value. A candidate is unknown if other data in its place decodes to the same
//! value. That excludes aliases, `skip_serializing` and normalized texts.

use std::collections::{BTreeMap, BTreeSet};

use super::edit::{PROBE_ARRAY, PROBE_SCALAR, catch_panic};
use super::is_same_unordered;
use super::tree::{Node, object};

/// Each group of candidates costs a few decodings of the whole value.
const MAX_GROUPS: usize = 64;

/// The longest name of a fallback variant. A ciphertext is longer.
const MAX_FALLBACK_BYTES: usize = 32;

/// No field or variant has this name.
pub(super) const UNUSED_NAME: &str = r#""?\u0001?""#;

/// Decodes JSON as a type, and returns the type's own JSON for it.
pub(crate) type Reencode<'a> = &'a dyn Fn(&[u8]) -> Option<Vec<u8>>;

/// An unknown field or variant.
pub(super) struct Unknown {
    /// For the log. It has neither values nor the keys of maps.
    pub(super) description: String,
    pub(super) kind: UnknownKind,
    pub(super) is_top_level: bool,
    /// The addresses of its instances.
    pub(super) nodes: BTreeSet<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownKind {
    Field,
    Variant,
    /// Stands for all candidates beyond [`MAX_GROUPS`].
    Unexamined,
}

/// Describes what a type ignores in `stored`. `names` are declared in the code, so a description may quote them.
pub(crate) fn describe(stored: &[u8], own: &[u8], names: &[&str], reencode: Reencode<'_>) -> Vec<String> {
    if is_same_unordered(stored, own) {
        return Vec::new();
    }
    let Some((stored, own)) = Node::parse(stored).zip(Node::parse(own)) else { return Vec::new() };
    let comparison = Comparison { stored: &stored, own: &own, names, reencode };
    comparison.find_unknown().into_iter().map(|unknown| unknown.description).collect()
}

/// Reencodes JSON that no version has written, on which a `Deserialize` may panic.
pub(super) fn try_edited(json: &str, reencode: Reencode<'_>) -> Option<Vec<u8>> {
    catch_panic(|| reencode(json.as_bytes()))
}

/// Returns the JSON of the value that a top-level field gets if it is missing.
pub(super) fn default_of(root: &Node<'_>, key: &str, field: &str, reencode: Reencode<'_>) -> Option<String> {
    let others = root.children.iter().filter(|member| member.key != key);
    let own = try_edited(&object(others.map(|member| member.text)), reencode)?;
    let own = Node::parse_levels(&own, 1)?;
    own.children.iter().find(|member| member.name() == field).map(|member| member.value.into())
}

/// Whether the JSON `own` may be a fallback variant, such as `"Other"`, for the text `stored`. Texts that were only
/// normalized or re-encrypted are not tested, because their parsers may panic on other data.
fn may_be_fallback(own: &str, stored: &str) -> bool {
    let name = own.trim_matches('"');
    own.starts_with('"')
        && (1..=MAX_FALLBACK_BYTES).contains(&name.len())
        && name.chars().all(|letter| letter.is_alphabetic() || "_-".contains(letter))
        && name.to_lowercase() != stored.trim_matches(['"', ' ']).to_lowercase()
}

/// Stored JSON, and a type's own JSON for it.
pub(super) struct Comparison<'a> {
    pub(super) stored: &'a Node<'a>,
    pub(super) own: &'a Node<'a>,
    /// The top-level fields, as far as they are known.
    pub(super) names: &'a [&'a str],
    pub(super) reencode: Reencode<'a>,
}

/// Candidates with the same difference are tested together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Difference<'a> {
    MissingKey { depth: usize, key: &'a str, own_keys: Vec<&'a str> },
    OtherText { depth: usize, own: &'a str },
}

struct Group<'a> {
    /// The path to the first node, without the root.
    path: Vec<&'a Node<'a>>,
    nodes: Vec<&'a Node<'a>>,
}

#[derive(Default)]
struct Candidates<'a> {
    path: Vec<&'a Node<'a>>,
    groups: BTreeMap<Difference<'a>, Group<'a>>,
    /// How much more often the own JSON has each text. The texts of a reordered set cancel out.
    surplus: BTreeMap<&'a str, isize>,
}

impl<'a> Comparison<'a> {
    pub(super) fn find_unknown(&self) -> Vec<Unknown> {
        let mut candidates = Candidates::default();
        candidates.collect(self.stored, self.own);
        let mut groups = candidates.groups.iter().filter(|(difference, _)| match difference {
            Difference::MissingKey { .. } => true,
            Difference::OtherText { own, .. } => candidates.surplus.get(own).is_some_and(|surplus| *surplus > 0),
        });
        let tested = groups.by_ref().take(MAX_GROUPS);
        let mut found: Vec<Unknown> = Vec::new();
        let mut ignored = BTreeSet::new();
        for (difference, group) in tested {
            if group.path.iter().any(|node| ignored.contains(&node.address())) {
                continue;
            }
            let Some(unknown) = self.test(difference, group) else { continue };
            if let Some(parent) = self.unread_parent(group).filter(|_| unknown.kind == UnknownKind::Field) {
                ignored.insert(parent.address());
            } else {
                ignored.extend(&unknown.nodes);
                found.push(unknown);
            }
        }
        if groups.next().is_some() && !found.is_empty() {
            let description = "any unknown parts among differences that are too many to examine".into();
            found.push(Unknown {
                description,
                kind: UnknownKind::Unexamined,
                is_top_level: false,
                nodes: BTreeSet::new(),
            });
        }
        found
    }

    /// Whether the key of a stored member names a field or a variant. Only a map accepts a key twice.
    pub(super) fn is_declared(&self, member: &Node<'a>) -> bool {
        self.rejects(&self.stored.replace([(member.text, format!("{0},{0}", member.text))]))
    }

    /// Returns the object around a candidate if the type ignores all of it, as with `skip_deserializing`. Its keys may
    /// be data.
    fn unread_parent(&self, group: &Group<'a>) -> Option<&'a Node<'a>> {
        let parent = *group.path.iter().nth_back(1)?;
        self.decodes_alike(&self.stored.replace([(parent.value, PROBE_SCALAR)])).then_some(parent)
    }

    fn rejects(&self, json: &str) -> bool {
        try_edited(json, self.reencode).is_none()
    }

    fn test(&self, difference: &Difference<'_>, group: &Group<'a>) -> Option<Unknown> {
        let with = |part: fn(&Node<'a>) -> &'a str, new: &str| {
            self.stored.replace(group.nodes.iter().map(|node| (part(node), new)))
        };
        // A declared field rejects a duplicate, and a map one of these values.
        let with_junk = |key: &str| with(|node| node.text, &format!("{key}:{PROBE_SCALAR},{key}:{PROBE_ARRAY}"));
        let nodes = group.nodes.iter().map(|node| node.address()).collect();
        let is_top_level = group.path.len() == 1;

        let is_variant = match difference {
            Difference::MissingKey { key, .. } if self.decodes_alike(&with_junk(key)) => {
                let (field, parents) = group.path.split_last()?;
                let description = format!("the field `{}.{}`", self.path(parents), field.name());
                return Some(Unknown { description, kind: UnknownKind::Field, is_top_level, nodes });
            }
            Difference::MissingKey { key, own_keys, .. } => {
                own_keys.iter().any(|own| may_be_fallback(own, key))
                    && !own_keys.iter().any(|own| own.eq_ignore_ascii_case(key))
                    && self.decodes_alike(&with(|node| node.key, UNUSED_NAME))
                    && self.rejects(&with_junk(UNUSED_NAME))
            }
            Difference::OtherText { .. } => {
                self.decodes_alike(&with(|node| node.value, UNUSED_NAME))
                    && self.rejects(&with(|node| node.value, PROBE_SCALAR))
            }
        };
        let description = is_variant.then(|| format!("a variant at `{}`", self.path(&group.path)))?;
        Some(Unknown { description, kind: UnknownKind::Variant, is_top_level, nodes })
    }

    /// If no two decodings are equal, it is enough that the JSON is accepted.
    fn decodes_alike(&self, json: &str) -> bool {
        try_edited(json, self.reencode).is_some_and(|again| self.is_own(&again) || !self.is_deterministic())
    }

    /// It is not if a default is random, or if a field is encrypted.
    fn is_deterministic(&self) -> bool {
        (self.reencode)(self.stored.value.as_bytes()).is_some_and(|again| self.is_own(&again))
    }

    fn is_own(&self, json: &[u8]) -> bool {
        is_same_unordered(json, self.own.value.as_bytes())
    }

    /// A JSONPath (RFC 9535), with wildcards for elements and for the entries of maps.
    fn path(&self, nodes: &[&Node<'a>]) -> String {
        let mut path = String::from("$");
        for node in nodes {
            let name = node.name();
            if !node.key.is_empty() && (self.names.contains(&&*name) || self.is_declared(node)) {
                path.push('.');
                path.push_str(&name);
            } else {
                path.push_str("[*]");
            }
        }
        path
    }
}

impl<'a> Candidates<'a> {
    fn collect(&mut self, stored: &'a Node<'a>, own: &'a Node<'a>) {
        if stored.value == own.value {
            return;
        }
        if stored.is_string() {
            *self.surplus.entry(own.value).or_default() += 1;
            *self.surplus.entry(stored.value).or_default() -= 1;
            if may_be_fallback(own.value, stored.value) {
                self.add(Difference::OtherText { depth: self.path.len(), own: own.value }, stored);
            }
        } else if stored.is_object() {
            self.collect_members(stored, own);
        } else if own.is_array() {
            self.collect_elements(stored, own);
        }
    }

    fn collect_members(&mut self, stored: &'a Node<'a>, own: &'a Node<'a>) {
        let stored_members = stored.members();
        let own_members = own.members();
        let mut added = own.children.iter().filter(|member| !stored_members.contains_key(member.key));
        for member in &stored.children {
            self.path.push(member);
            if let Some(counterpart) = own_members.get(member.key) {
                self.collect(member, counterpart);
            } else if member.value != "null" {
                // They tell types apart. A map may have very many.
                let own_keys = own_members.keys().copied().take(MAX_GROUPS).collect();
                self.add(Difference::MissingKey { depth: self.path.len(), key: member.key, own_keys }, member);
                // The key may be an alias, with unknown parts below it.
                if let Some(renamed) = added.next().filter(|renamed| !renamed.children.is_empty()) {
                    self.collect(member, renamed);
                }
            }
            self.path.pop();
        }
    }

    /// A set may have reordered its elements, and merged those that differ only in unknown parts.
    fn collect_elements(&mut self, stored: &'a Node<'a>, own: &'a Node<'a>) {
        let is_aligned = stored.children.len() == own.children.len();
        let own_values: BTreeSet<_> = own.children.iter().map(|element| element.value).collect();
        let stored_values: BTreeSet<_> = stored.children.iter().map(|element| element.value).collect();
        let changed = own.children.iter().find(|element| !stored_values.contains(element.value));
        for (index, element) in stored.children.iter().enumerate() {
            let counterpart = if is_aligned { own.children.get(index) } else { changed.or(own.children.last()) };
            if let Some(counterpart) = counterpart.filter(|_| !own_values.contains(element.value)) {
                self.path.push(element);
                self.collect(element, counterpart);
                self.path.pop();
            }
        }
    }

    fn add(&mut self, difference: Difference<'a>, node: &'a Node<'a>) {
        let new = || Group { path: self.path.clone(), nodes: Vec::new() };
        self.groups.entry(difference).or_insert_with(new).nodes.push(node);
    }
}
