//! Decides whether one shape reads everything that another one writes, following the rules of serde.

mod variants;

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use self::variants::Attempt;
use super::shape::{ANY_VARIANT, Field, Object, Others, Presence, Scalar, Shape, Side, Types};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Mismatch {
    /// The steps from the compared type, such as `.lines`, `[]` and `::Variant`.
    pub(super) path: Vec<String>,
    pub(super) cause: Cause,
    /// Identifies the mismatch on all paths that lead to it.
    origin: Option<Origin>,
}

/// The innermost pair of cases that has a mismatch, and its position among those of that pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Origin {
    pair: Pair,
    index: usize,
}

impl Mismatch {
    pub(super) const fn new(cause: Cause) -> Self {
        Self { path: Vec::new(), cause, origin: None }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cause {
    /// The types are unrelated.
    Type {
        written: String,
        read: String,
    },
    /// The reader accepts some of the written values.
    Range {
        written: String,
        read: String,
    },
    /// The same, but only because of a format or a minimum of 1, which a schema may state without enforcing it.
    Format {
        written: String,
        read: String,
    },
    /// The reader's schema allows the value, but its `Deserialize` does not.
    RejectedValue(String),
    /// The reader's tuple has the same types in another order.
    Reordered,
    /// Values of one variant are read as another.
    OtherVariant {
        written: String,
        read: String,
    },
    UnknownVariant(String),
    /// The variant is read as the one with `#[serde(other)]`.
    ReplacedVariant(String),
    /// The reader knows the field or variant only under a name that is an alias for the writer.
    Renamed {
        written: String,
        read: String,
    },
    /// The reader requires a field that the writer omits, always or `sometimes`.
    MissingField {
        sometimes: bool,
    },
    /// The reader takes the field for a second name of this one.
    DuplicateField(String),
    /// The reader has `skip_deserializing` on the field.
    UnreadField,
    /// The reader does not know a field. It is `optional` if it may be omitted.
    DroppedField {
        optional: bool,
    },
    /// The same with `deny_unknown_fields`.
    DeniedField {
        optional: bool,
    },
}

impl Cause {
    /// Whether the reader loses data, but does not fail.
    pub(super) fn is_loss(&self) -> bool {
        matches!(self, Self::DroppedField { .. } | Self::ReplacedVariant(_))
    }
}

/// Lists what goes wrong when `reader` reads what `writer` writes.
pub(super) fn compare(writer: (&Types, &Shape), reader: (&Types, &Shape)) -> Vec<Mismatch> {
    let mut comparison = Comparison { writer: writer.0, reader: reader.0, known: HashMap::new() };
    // The root is not memoized: if it contains itself, its mismatches also apply at the deeper path.
    comparison.shapes(writer.1, reader.1, Comparison::case)
}

struct Comparison<'a> {
    writer: &'a Types,
    reader: &'a Types,
    /// The results for pairs of cases. A pair that is being compared counts as compatible, which ends recursion.
    known: HashMap<Pair, Vec<Mismatch>>,
}

/// A written and a read case.
type Pair = (*const Shape, *const Shape);

type CompareCase<'a> = fn(&mut Comparison<'a>, &'a Shape, &'a Shape) -> Vec<Mismatch>;

impl<'a> Comparison<'a> {
    fn shapes(&mut self, written: &'a Shape, read: &'a Shape, compare: CompareCase<'a>) -> Vec<Mismatch> {
        let cases = self.writer.cases(written, Side::Written);
        let readers = self.reader.cases(read, Side::Read);
        let overlaps = cases.iter().any(|case| readers.iter().any(|reader| is_candidate(case, reader)));
        let mut mismatches = Vec::new();
        for &case in &cases {
            let candidates = readers.iter().filter(|reader| is_candidate(case, reader));
            let attempts =
                candidates.map(|reader| Attempt { reader, mismatches: compare(self, case, reader) }).collect();
            if let Some(found) = self.choose(case, &cases, attempts) {
                mismatches.extend(found);
                continue;
            }
            let cause = match unknown_variant(case, &readers) {
                Some(cause) => cause,
                None if overlaps => self.narrower_type(written, read),
                None => self.unrelated_type(written, read),
            };
            mismatches.push(Mismatch::new(cause));
        }
        mismatches.dedup();
        mismatches
    }

    /// The mismatches of the variant that reads `case`. An untagged enum takes the first one that parses.
    fn choose(&self, case: &Shape, cases: &[&Shape], attempts: Vec<Attempt<'_>>) -> Option<Vec<Mismatch>> {
        let shadowed = variants::shadowed(self.writer, case, cases, self.reader, &attempts);
        let best = attempts.into_iter().min_by_key(Attempt::failures)?;
        Some(variants::merged(case, cases, best.reader).or(shadowed).map_or(best.mismatches, here))
    }

    fn nested(&mut self, step: &str, written: &'a Shape, read: &'a Shape) -> Vec<Mismatch> {
        within(step, self.shapes(written, read, Self::memoized))
    }

    fn memoized(&mut self, written: &'a Shape, read: &'a Shape) -> Vec<Mismatch> {
        let pair = (&raw const *written, &raw const *read);
        if let Some(mismatches) = self.known.get(&pair) {
            return mismatches.clone();
        }
        self.known.insert(pair, Vec::new());
        let mut mismatches = self.case(written, read);

        // Keep only the shortest path to each mismatch: a recursive type has exponentially many.
        mismatches.sort_by_key(|mismatch| mismatch.path.len());
        let mut origins = HashSet::new();
        mismatches.retain_mut(|mismatch| {
            let origin = *mismatch.origin.get_or_insert(Origin { pair, index: origins.len() });
            origins.insert(origin)
        });
        self.known.insert(pair, mismatches.clone());
        mismatches
    }

    /// Compares two cases for which [`is_candidate`] holds.
    fn case(&mut self, written: &'a Shape, read: &'a Shape) -> Vec<Mismatch> {
        match (written, read) {
            (_, Shape::Scalar(Scalar::Any)) | (Shape::Literal(_), _) => Vec::new(),
            (Shape::Scalar(w), Shape::Scalar(r)) if contains(r, w) => Vec::new(),
            (Shape::Scalar(w), Shape::Scalar(r)) if contains(&without_format(r), w) => {
                here(Cause::Format { written: w.to_string(), read: r.to_string() })
            }
            (Shape::Object(w), Shape::Object(r)) => match w.variant_step().as_str() {
                "" => self.objects(w, r),
                step => within(step, self.objects(w, r)),
            },
            (Shape::Tuple(w), Shape::Tuple(r)) if is_reordered(w, r) => here(Cause::Reordered),
            (Shape::Tuple(items), _) => {
                let reader = |index| if let Shape::Tuple(read) = read { read.get(index) } else { read.element() };
                let pairs = items.iter().enumerate().filter_map(|(index, item)| Some((index, item, reader(index)?)));
                pairs.flat_map(|(index, w, r)| self.nested(&format!(".{index}"), w, r)).collect()
            }
            _ => match (written.element(), read.element()) {
                (Some(w), Some(r)) => {
                    let mut mismatches = self.nested("[]", w, r);
                    // A set loses the order and the duplicates of a list.
                    if matches!(written, Shape::List(_)) && !matches!(read, Shape::List(_)) {
                        mismatches.push(Mismatch::new(self.narrower_type(written, read)));
                    }
                    mismatches
                }
                _ => here(self.narrower_type(written, read)),
            },
        }
    }

    fn objects(&mut self, written: &'a Object, read: &'a Object) -> Vec<Mismatch> {
        let mut mismatches = Vec::new();
        let mut provided = Vec::new();
        for (name, field) in written.fields(Side::Written) {
            let step = field.step(name);
            if let Some((own, reader)) = read.reader_of(name) {
                if provided.contains(&own) {
                    mismatches.extend(within(&step, here(Cause::DuplicateField(own.clone()))));
                }
                provided.push(own);
                mismatches.extend(self.nested(&step, &field.shape, &reader.shape));
                if field.written == Presence::Optional && reader.read == Presence::Required {
                    mismatches.extend(within(&step, here(Cause::MissingField { sometimes: true })));
                }
            } else if let Some((own, _)) = field.aliases.iter().find_map(|alias| read.reader_of(alias)) {
                provided.push(own);
                mismatches.extend(within(&step, here(Cause::Renamed { written: name.clone(), read: own.clone() })));
            } else {
                mismatches.extend(self.unknown_field(name, field, written, read));
            }
        }

        for (name, field) in read.fields(Side::Read).filter(|(name, _)| !provided.contains(name)) {
            mismatches.extend(self.unwritten_field(name, field, written));
        }
        if let Others::Map { key, value } = &written.others {
            mismatches.extend(self.entries(key, value, &read.others));
        }
        mismatches
    }

    /// Checks a written field for which the reader has no field.
    fn unknown_field(&mut self, name: &str, field: &'a Field, written: &Object, read: &'a Object) -> Vec<Mismatch> {
        let step = field.step(name);
        let optional = field.written == Presence::Optional;
        let cause = match &read.others {
            Others::Map { key, value } if self.reads_key(key, name) => return self.nested(&step, &field.shape, value),
            // The writer does not read the field either.
            Others::Ignored if field.read == Presence::Skipped => match renamed_for_writing(name, written, read) {
                Some(cause) => cause,
                None => return Vec::new(),
            },
            Others::Ignored if read.fields.contains_key(name) => Cause::UnreadField,
            Others::Ignored => Cause::DroppedField { optional },
            _ => Cause::DeniedField { optional },
        };
        within(&step, here(cause))
    }

    /// Checks a field of the reader that no written field provides.
    fn unwritten_field(&mut self, name: &str, field: &'a Field, written: &'a Object) -> Vec<Mismatch> {
        let step = format!(".{name}");
        if field.read == Presence::Required {
            return within(&step, here(Cause::MissingField { sometimes: false }));
        }
        match &written.others {
            Others::Map { key, value } if **key == Shape::STRING => self.nested(&step, value, &field.shape),
            _ => Vec::new(),
        }
    }

    fn entries(&mut self, key: &'a Shape, value: &'a Shape, read: &'a Others) -> Vec<Mismatch> {
        match read {
            Others::Ignored => within("{}", here(Cause::DroppedField { optional: true })),
            Others::Denied => within("{}", here(Cause::DeniedField { optional: true })),
            Others::Map { key: read_key, value: read_value } => {
                let mut mismatches = self.nested("{}", value, read_value);
                if **read_key != Shape::STRING {
                    mismatches.extend(self.nested("{key}", key, read_key));
                }
                mismatches
            }
        }
    }

    fn reads_key(&self, key: &Shape, name: &str) -> bool {
        let name = Shape::literal(name.into());
        self.reader.cases(key, Side::Read).iter().any(|case| is_candidate(&name, case))
    }

    fn narrower_type(&self, written: &Shape, read: &Shape) -> Cause {
        let written = self.writer.summary(written, Side::Written);
        let read = self.reader.summary(read, Side::Read);
        Cause::Range { written, read }
    }

    fn unrelated_type(&self, written: &Shape, read: &Shape) -> Cause {
        let written = self.writer.summary(written, Side::Written);
        let read = self.reader.summary(read, Side::Read);
        Cause::Type { written, read }
    }
}

/// Whether `read` is the right kind of JSON value for `written`, and the same variant.
fn is_candidate(written: &Shape, read: &Shape) -> bool {
    match (written, read) {
        (_, Shape::Scalar(Scalar::Any)) => true,
        (Shape::Scalar(Scalar::Integer { .. }), Shape::Scalar(Scalar::Float { .. })) => true,
        (Shape::Scalar(w), Shape::Scalar(r)) => std::mem::discriminant(w) == std::mem::discriminant(r),
        (Shape::Literal(w), Shape::Literal(r)) => r.accepts(&w.value),
        (Shape::Literal(w), Shape::Scalar(Scalar::Integer { .. })) => w.value.is_number(),
        (Shape::Literal(w), _) => w.value.is_string() && *read == Shape::STRING,
        (Shape::Object(w), Shape::Object(r)) => r.tags().all(|(name, tag)| has_tag(w, name, tag)),
        (Shape::Tuple(w), Shape::Tuple(r)) => w.len() == r.len(),
        (Shape::Tuple(_), _) => read.element().is_some(),
        _ => written.element().is_some() && read.element().is_some(),
    }
}

fn has_tag(written: &Object, name: &String, tag: &Field) -> bool {
    match tag.tag_value() {
        Some(literal) => tag_value(written, name).is_some_and(|value| literal.accepts(value)),
        None => written.fields(Side::Written).any(|(own, _)| own == name || tag.aliases.contains(own)),
    }
}

fn tag_value<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    Some(&object.fields.get(name)?.tag_value()?.value)
}

/// Explains why none of `readers` reads `case`, if both belong to enums.
fn unknown_variant(case: &Shape, readers: &[&Shape]) -> Option<Cause> {
    let variant = case.variant()?;
    let known: Vec<_> = readers.iter().filter_map(|reader| reader.variant()).collect();
    if known.contains(&variant) {
        let written = format!("the variant `{variant}` in one form");
        let read = "another form".to_owned();
        return Some(Cause::Type { written, read });
    }
    if let Some(read) = readers.iter().find(|reader| is_candidate(reader, case)).and_then(|reader| reader.variant()) {
        return Some(Cause::Renamed { written: variant, read });
    }
    if readers.iter().any(|reader| is_fallback(case, reader, readers)) {
        return Some(Cause::ReplacedVariant(variant));
    }
    (readers.is_empty() || !known.is_empty()).then_some(Cause::UnknownVariant(variant))
}

/// Whether `reader` has `#[serde(other)]`, and reads `case`. Only an internally tagged enum skips a variant's data.
fn is_fallback(case: &Shape, reader: &Shape, readers: &[&Shape]) -> bool {
    let is_content = |name: &String| {
        let only = |object: &Object| object.fields.iter().all(|(own, field)| field.tag || own == name);
        readers.iter().all(|reader| matches!(reader, Shape::Object(object) if only(object)))
    };
    match (case, reader) {
        (Shape::Literal(_), Shape::Literal(literal)) => literal.aliases.contains(ANY_VARIANT),
        (Shape::Object(written), Shape::Object(read)) => {
            let is_other = |tag: &Field| tag.tag_value().is_some_and(|it| it.aliases.contains(ANY_VARIANT));
            let may_be_adjacent =
                written.fields.len() == 2 && written.fields.iter().any(|(name, field)| !field.tag && is_content(name));
            !may_be_adjacent && read.tags().any(|(name, tag)| is_other(tag) && tag_value(written, name).is_some())
        }
        _ => false,
    }
}

/// Detects `rename(serialize = name)`, which looks like a new unread field and an old unwritten one.
fn renamed_for_writing(name: &str, written: &Object, read: &Object) -> Option<Cause> {
    let is_unwritten = |own: &String| written.fields.get(own).is_some_and(|field| field.written == Presence::Skipped);
    let (own, _) = read.fields(Side::Written).find(|(own, _)| is_unwritten(own))?;
    (!read.fields.contains_key(name)).then(|| Cause::Renamed { written: name.to_owned(), read: own.clone() })
}

/// This compares the names of the Rust types, which are all that distinguishes two newtypes of one type.
fn is_reordered(written: &[Shape], read: &[Shape]) -> bool {
    let count = |items: &[Shape], item| items.iter().filter(|other| *other == item).count();
    written != read && written.iter().all(|item| count(written, item) == count(read, item))
}

fn without_format(scalar: &Scalar) -> Scalar {
    match *scalar {
        Scalar::Integer { signed, bits, .. } => Scalar::Integer { signed, bits, nonzero: false },
        Scalar::String { .. } => Scalar::String { format: None },
        _ => scalar.clone(),
    }
}

/// Whether every value of `inner` is a value of `outer`.
fn contains(outer: &Scalar, inner: &Scalar) -> bool {
    match (outer, inner) {
        (Scalar::Integer { signed, bits, nonzero }, Scalar::Integer { signed: s, bits: b, nonzero: n }) => {
            (if signed == s { bits >= b } else { *signed && bits > b }) && (*n || !nonzero)
        }
        (Scalar::Float { bits }, Scalar::Float { bits: inner }) => bits >= inner,
        (Scalar::Float { bits }, Scalar::Integer { bits: inner, .. }) => bits > inner,
        (Scalar::String { format: Some(outer) }, Scalar::String { format: Some(inner) }) => {
            outer == inner || (outer == "ip" && inner.starts_with("ipv"))
        }
        (Scalar::String { format: None }, Scalar::String { .. }) => true,
        _ => outer == inner,
    }
}

fn here(cause: Cause) -> Vec<Mismatch> {
    vec![Mismatch::new(cause)]
}

fn within(step: &str, mut mismatches: Vec<Mismatch>) -> Vec<Mismatch> {
    for mismatch in &mut mismatches {
        mismatch.path.insert(0, step.to_owned());
    }
    mismatches
}
