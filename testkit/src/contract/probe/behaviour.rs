//! Observes what `Deserialize` does beyond its schema: its defaults, and the values that it rejects or converts.

use serde_json::{Value, json};

use super::sample::{members, sample};
use super::{RoundTrip, Site, key_text};
use crate::contract::place::{Parent, Place, Position, by_path, places};
use crate::contract::shape::{Presence, Scalar, Shape, Side, Types};
use crate::contract::version::{Behaviour, Conversion, DefaultValue};

/// No format allows this text, and most normalizations change it.
const FREE_TEXT: &str = " Any Text ";

/// A result counts as constant if it is the same this often.
const TRIALS: usize = 16;

/// Adds the behaviour of the type that `shape` describes and `round_trip` runs.
pub(in crate::contract) fn observe(
    types: &Types,
    shape: &Shape,
    path: &str,
    round_trip: RoundTrip,
    to: &mut Behaviour,
) {
    let observer = Observer { types, round_trip };
    let places = places(types, shape, path, Side::Read);
    let groups = by_path(&places);
    let mut sites = Vec::new();
    for place in &places {
        let is_unique = groups.get(place.path.as_str()).is_some_and(|group| group.len() == 1);
        let site = observer.site(place, &sites).filter(|_| is_unique);
        let Some(site) = site else {
            sites.push(None);
            continue;
        };
        if !observer.accepts_any(place, &site) {
            to.rejected.insert(place.path.clone());
            sites.push(None);
            continue;
        }

        for input in inputs(types, place) {
            if let Some(conversion) = observer.conversion(&site, &input) {
                to.conversions.entry(place.path.clone()).or_default().insert(input.to_string(), conversion);
            }
        }
        if let Some(default) = observer.default(place, &site) {
            to.defaults.insert(place.path.clone(), default);
        }
        sites.push(Some(site));
    }
}

/// The values that are tried at a place. Files record only those that change, so this list is part of their format.
pub(in crate::contract) fn inputs(types: &Types, place: &Place<'_>) -> Vec<Value> {
    let mut inputs = Vec::new();
    for case in &place.cases {
        let Shape::Scalar(scalar) = case else { continue };
        match scalar {
            Scalar::Any | Scalar::Null => {}
            Scalar::Bool => inputs.extend([json!(false), json!(true)]),
            Scalar::Integer { signed, bits, .. } => {
                inputs.extend([json!(0), json!(1), json!(127)]);
                if *signed {
                    inputs.push(json!(-1));
                }
                if *bits >= 32 {
                    inputs.push(json!(1_234_567));
                }
            }
            Scalar::Float { .. } => inputs.extend([json!(-0.125), json!(0.125), json!(1234.5)]),
            Scalar::String { format } => {
                inputs.push(json!(FREE_TEXT));
                inputs.extend(sample(types, case, 0));
                if format.is_none() {
                    inputs.push(json!(""));
                }
            }
        }
    }
    inputs
}

/// The values among which the default of a field is searched if the field omits it.
pub(in crate::contract) fn common_defaults() -> impl Iterator<Item = Value> {
    let empty = [json!(null), json!(false), json!(true), json!(""), json!([]), json!({})];
    empty.into_iter().chain((0..=100).map(Value::from))
}

/// Compares two values, except for the types of numbers and the members that only one object has.
pub(in crate::contract) fn is_same_value(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one.as_f64() == other.as_f64(),
        (Value::Object(one), Value::Object(other)) if one.keys().any(|key| other.contains_key(key)) => {
            one.iter().all(|(key, one)| other.get(key).is_none_or(|other| is_same_value(one, other)))
        }
        _ => one == other,
    }
}

struct Observer<'a> {
    types: &'a Types,
    round_trip: RoundTrip,
}

impl Observer<'_> {
    /// `None` if the parent has no site.
    fn site(&self, place: &Place<'_>, sites: &[Option<Site>]) -> Option<Site> {
        let Some(Parent { index, position }) = place.parent else { return Some(Site::default()) };
        let parent = sites.get(index)?.as_ref()?;
        Some(match position {
            Position::Element => parent.child(json!([null]), "0"),
            Position::Item { items, index } => {
                parent.child(items.iter().map(|item| sample(self.types, item, 0)).collect(), &index.to_string())
            }
            Position::Field { object, name, .. } => parent.member(&members(self.types, object)?, name),
            Position::Entry { object, key } => {
                parent.member(&members(self.types, object)?, &key_text(&sample(self.types, key, 0)?))
            }
        })
    }

    fn accepts_any(&self, place: &Place<'_>, site: &Site) -> bool {
        let samples = place.cases.iter().filter_map(|case| sample(self.types, case, 0));
        samples.chain(inputs(self.types, place)).any(|value| (self.round_trip)(&site.with(value)).is_ok())
    }

    /// `None` if the value is unchanged or omitted, or if the result varies.
    fn conversion(&self, site: &Site, input: &Value) -> Option<Conversion> {
        let document = site.with(input.clone());
        let Ok(written) = (self.round_trip)(&document) else { return Some(Conversion::Rejected) };
        let output = written.pointer(&site.pointer).filter(|output| !is_same_value(output, input))?;
        self.constant(&document, site, output).map(Conversion::Becomes)
    }

    fn default(&self, place: &Place<'_>, site: &Site) -> Option<DefaultValue> {
        let Position::Field { name, field, .. } = place.parent?.position else { return None };
        if field.read != Presence::Optional || field.written == Presence::Skipped {
            return None;
        }

        let (parent, _) = site.pointer.rsplit_once('/')?;
        let mut document = site.document.clone();
        document.pointer_mut(parent)?.as_object_mut()?.remove(name);
        let written = (self.round_trip)(&document).ok()?;
        if let Some(default) = written.pointer(&site.pointer) {
            return Some(self.constant(&document, site, default).map_or(DefaultValue::Varies, DefaultValue::Json));
        }
        written.pointer(parent)?;
        Some(self.omitted_default(place, site))
    }

    /// Searches for the default of a field that does not write it.
    fn omitted_default(&self, place: &Place<'_>, site: &Site) -> DefaultValue {
        let is_omitted = |value: &Value| {
            (self.round_trip)(&site.with(value.clone())).is_ok_and(|written| written.pointer(&site.pointer).is_none())
        };
        // A struct also reads an empty list and an empty object, which do not show its default.
        if let [Shape::Object(object)] = place.cases.as_slice()
            && !object.fields.is_empty()
        {
            return DefaultValue::Uncommon;
        }
        let variants = place.cases.iter().filter_map(|case| sample(self.types, case, 0));
        let omitted = common_defaults().chain(variants).find(is_omitted);
        omitted.map_or(DefaultValue::Uncommon, |value| DefaultValue::Json(value.to_string()))
    }

    /// The JSON of `output`, if a later run can be expected to get it from `document` too.
    fn constant(&self, document: &Value, site: &Site, output: &Value) -> Option<String> {
        let repeats = || (self.round_trip)(document).is_ok_and(|again| again.pointer(&site.pointer) == Some(output));
        (!may_be_time(output) && (0..TRIALS).all(|_| repeats())).then(|| output.to_string())
    }
}

/// Whether a value has a Unix time or a date. A coarse clock does not advance between trials.
fn may_be_time(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(_) => false,
        Value::Number(number) => number.as_f64().is_some_and(|number| number > 1e9),
        Value::String(text) => text.split_once('-').is_some_and(|(year, _)| year.parse::<u16>().is_ok()),
        Value::Array(items) => items.iter().any(may_be_time),
        Value::Object(members) => members.values().any(may_be_time),
    }
}
