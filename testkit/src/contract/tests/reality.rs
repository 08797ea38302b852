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
        if usage != Usage::Reply && !writer.loads_as(&stored, index) {
            return Some(format!("{json} returns as {stored}"));
        }
    }
    None
}

#[derive(Default)]
struct Verdicts {
    breaking: usize,
    harmless: usize,
    wrong: Vec<String>,
}

impl Verdicts {
    fn pair(&mut self, name: &str, usages: &[Usage], old: &dyn Samples, new: &dyn Samples) {
        for &usage in usages {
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
                (Some(harm), None) => self.wrong.push(format!("passed: {name}{order}: {harm}")),
                (None, Some(finding)) => self.wrong.push(format!("rejected: {name}{order}: {finding}")),
                _ => {}
            }
        }
    }

    #[track_caller]
    fn assert_right(self) {
        println!("{} breaking and {} harmless changes", self.breaking, self.harmless);
        assert!(self.wrong.is_empty(), "{} wrong verdicts:\n{}", self.wrong.len(), self.wrong.join("\n"));
        assert!(self.breaking > 0 && self.harmless > 0);
    }
}
