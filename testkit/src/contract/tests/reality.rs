//! Compares each verdict with what happens to values that one type stores and the other loads, in both directions.

mod identities;
mod pairs;
mod runtime;

use gristmill::generated::contract::Access;
use serde_json::{Map, Value};

use super::*;
use crate::contract::probe::field_names::field_names;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Usage {
    State,
    Row,
    Reply,
    /// Of a read, whose calls are not compared by a hash.
    Argument,
}

/// A type with its sample values. The first value means the same as the first value of the other type in a pair.
trait Samples {
    fn version(&self, usage: Usage) -> Version;
    fn stored(&self) -> Vec<String>;
    fn loads_as(&self, json: &str, index: usize) -> bool;
    fn rewrite(&self, json: &str) -> Option<String>;
    fn fields(&self) -> Option<&'static [&'static str]>;
}

struct Values<'a, T>(&'a [T]);

impl<T: Described + PartialEq> Samples for Values<'_, T> {
    fn version(&self, usage: Usage) -> Version {
        match usage {
            Usage::State => describe::<Stored<T>>(),
            Usage::Row => describe::<Rows<T>>(),
            Usage::Reply => describe::<Replies<T>>(),
            Usage::Argument => describe::<Takes<T>>(),
        }
    }

    fn stored(&self) -> Vec<String> {
        let mut stored = Vec::new();
        for value in self.0 {
            stored.push(serde_json::to_value(value).unwrap().to_string());
        }
        stored
    }

    fn loads_as(&self, json: &str, index: usize) -> bool {
        serde_json::from_str::<T>(json).ok().as_ref() == self.0.get(index)
    }

    fn rewrite(&self, json: &str) -> Option<String> {
        Values(&[serde_json::from_str::<T>(json).ok()?]).stored().pop()
    }

    fn fields(&self) -> Option<&'static [&'static str]> {
        field_names::<T>(&Map::new().into(), "")
    }
}

struct Replies<T>(PhantomData<T>);

impl<T: Described> Contract for Replies<T> {
    const KIND: &'static str = "g";

    fn describe(visitor: &mut impl Visitor) {
        visitor.method::<T>("m", Access::Read);
    }
}

struct Takes<T>(PhantomData<T>);

impl<T: Described> Contract for Takes<T> {
    const KIND: &'static str = "g";

    fn describe(visitor: &mut impl Visitor) {
        visitor.method::<()>("m", Access::Read);
        visitor.argument::<T>("m", "a");
    }
}

/// What `reader` stores after it has loaded `json`, changed the value and changed it back. The module
/// `runtime` compares this with a cluster.
fn store_again(reader: &dyn Samples, json: &str, usage: Usage) -> Option<String> {
    let rewritten = reader.rewrite(json)?;
    let members = |json| serde_json::from_str::<Map<String, Value>>(json).ok();
    if usage == Usage::State
        && let Some(known) = reader.fields()
        && let Some(mut all) = members(json)
    {
        all.retain(|name, _| !known.contains(&name.as_str()));
        all.extend(members(&rewritten)?);
        return Some(Value::from(all).to_string());
    }
    Some(rewritten)
}

fn harm(writer: &dyn Samples, reader: &dyn Samples, usage: Usage) -> Option<String> {
    for (index, json) in writer.stored().iter().enumerate() {
        let Some(stored) = store_again(reader, json, usage) else { return Some(format!("{json} does not load")) };
        if index == 0 && !reader.loads_as(json, 0) {
            return Some(format!("{json} changes its meaning"));
        }
        // A caller may ignore fields of a reply, but what it reads must keep its meaning.
        let only_ignores_fields = usage == Usage::Reply && writer.loads_as(&with_ignored_fields(&stored, json), index);
        if !only_ignores_fields && !writer.loads_as(&stored, index) {
            return Some(format!("{json} returns as {stored}"));
        }
    }
    None
}

/// Adds the members that only `sent` has to `read`, also in nested objects.
fn with_ignored_fields(read: &str, sent: &str) -> String {
    fn add(read: &mut Value, sent: &Value) {
        let Some((read, sent)) = read.as_object_mut().zip(sent.as_object()) else { return };
        for (name, value) in sent {
            add(read.entry(name).or_insert_with(|| value.clone()), value);
        }
    }
    let mut read: Value = read.parse().unwrap();
    add(&mut read, &sent.parse().unwrap());
    read.to_string()
}

#[derive(Default)]
struct Verdicts {
    breaking: usize,
    harmless: usize,
    /// Each verdict, with the harm or the finding.
    wrong: Vec<(String, String)>,
}

impl Verdicts {
    fn pair(&mut self, name: &str, old: &dyn Samples, new: &dyn Samples) {
        for usage in [Usage::State, Usage::Row, Usage::Reply, Usage::Argument] {
            let harm = harm(old, new, usage).or_else(|| harm(new, old, usage));
            self.judge(&format!("{name} ({usage:?})"), &old.version(usage), &new.version(usage), harm.as_deref());
        }
    }

    /// An upgrade includes its rollback, so the reverse change does the same harm.
    fn judge(&mut self, name: &str, old: &Version, new: &Version, harm: Option<&str>) {
        for (order, versions) in [("", [old, new]), (", reversed", [new, old])] {
            if harm.is_some() {
                self.breaking += 1;
            } else {
                self.harmless += 1;
            }
            match (harm, findings(&versions).first()) {
                (Some(harm), None) => self.wrong.push((format!("passed: {name}{order}"), harm.to_owned())),
                (None, Some(finding)) => self.wrong.push((format!("rejected: {name}{order}"), finding.to_string())),
                _ => {}
            }
        }
    }

    #[track_caller]
    fn assert_right_except(self, exceptions: &[&str]) {
        let passed = self.wrong.iter().filter(|(verdict, _)| verdict.starts_with("passed")).count();
        let rejected = self.wrong.len() - passed;
        println!(
            "passed {passed} of {} breaking changes, rejected {rejected} of {} harmless ones",
            self.breaking, self.harmless
        );
        let wrong = Vec::from_iter(self.wrong.iter().map(|(verdict, _)| verdict.as_str()));
        assert_eq!(wrong, exceptions, "{:#?}", self.wrong);
        assert!(self.breaking > 0 && self.harmless > 0);
    }
}
