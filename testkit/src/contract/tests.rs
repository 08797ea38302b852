//! Pairs of real types and of grains, with the findings for the change from one to the other.

mod atomic_steps;
mod data;
mod declarations;
mod grains;
mod moves;
mod reality;
mod recording;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::marker::PhantomData;

use gristmill::generated::contract::{Contract, Described, Visitor};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ContractCheck;
use super::file::{self, Record};
use super::finding::Finding;
use super::version::Version;

fn describe<G: Contract>() -> Version {
    ContractCheck::of::<G>().describer.version
}

/// Declares types with the derives that a contract needs.
macro_rules! types {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize, JsonSchema)] $item)* };
}
use types;

/// Describes a grain of the kind `g` by its calls of a [`Visitor`].
macro_rules! grain {
    ($($part:ident<$($of:ty),*>($($argument:expr),*)),*) => {{
        struct Grain;
        impl Contract for Grain {
            const KIND: &'static str = "g";
            fn describe(_visitor: &mut impl Visitor) {
                $(_visitor.$part::<$($of),*>($($argument),*);)*
            }
        }
        describe::<Grain>()
    }};
}
use grain;

types! {
    struct Of<T> { x: T }
}

/// A grain with the state `T`.
struct Stored<T, const SCHEMA: u32 = 1, const READS: u32 = 1>(PhantomData<T>);

impl<T: Described, const SCHEMA: u32, const READS: u32> Contract for Stored<T, SCHEMA, READS> {
    const KIND: &'static str = "g";

    fn describe(visitor: &mut impl Visitor) {
        visitor.state::<T>(SCHEMA, READS);
    }
}

/// A grain with rows of the type `T`.
struct Rows<T>(PhantomData<T>);

impl<T: Described> Contract for Rows<T> {
    const KIND: &'static str = "g";

    fn describe(visitor: &mut impl Visitor) {
        visitor.state::<()>(1, 1);
        visitor.collection::<u8, T>("c");
    }
}

/// The versions begin with the oldest, and the recorded ones pass through the file.
fn findings(versions: &[&Version]) -> Vec<Finding> {
    let (new, old) = versions.split_last().unwrap();
    let record = |(number, version): (u32, &&Version)| Record { number, accepted: vec![], version: (*version).clone() };
    let mut records: Vec<_> = (1..).zip(old).map(record).collect();
    records.reverse();
    if !records.is_empty() {
        assert_eq!(file::parse(file::format(&records).unwrap()).unwrap(), records);
    }
    super::new_findings("G", new, &records)
}

/// Asserts that there is one finding for each of `expected`, a path and some words of the message, separated by ": ".
#[track_caller]
fn assert_findings(versions: &[&Version], expected: &[&str]) {
    let findings = findings(versions);
    let matches = findings.iter().zip(expected).all(|(finding, expected)| {
        let (path, words) = expected.split_once(": ").unwrap();
        finding.path == path && finding.to_string().contains(words)
    });
    let found: Vec<_> = findings.iter().map(ToString::to_string).collect();
    assert!(matches && findings.len() == expected.len(), "expected {expected:#?}, found:\n{}", found.join("\n"));
}
