//! Compares canonical JSON, typed names and the JSON tree with serde_json's `Value`, and the first also with that of
//! version 0.1.3. The input is the JSON.

#![allow(clippy::duplicate_mod, reason = "the tree and its deserializer are private to `call::json`")]

#[path = "../../../actors/src/call/json/deserializer.rs"]
#[allow(dead_code, reason = "only decoding is used")]
mod deserializer;
#[path = "../../../actors/src/call/json/edit.rs"]
#[allow(dead_code, reason = "the tree imports it")]
mod edit;
#[path = "../../../actors/src/call/json/canonical/reference.rs"]
mod reference;
#[path = "../../../actors/src/call/json/tree.rs"]
#[allow(dead_code, reason = "only parsing is used")]
mod tree;

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::de::IgnoredAny;
use serde_json::Value;

use self::tree::Node;
use crate::call::json::{self, MAX_DEPTH, canonical, is_same_unordered, name_from_text, name_to_text};

pub fn run(input: &[u8]) {
    let form = canonical(input);
    assert_eq!(form, reference::canonical(input), "stored hashes depend on it");
    assert_eq!(canonical(&form), form, "the canonical form is its own canonical form");

    let is_json = str::from_utf8(input).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
    let root = Node::parse(input);
    assert_eq!(root.is_some(), is_json);
    if !is_json || !json::is_object(input) {
        assert_eq!(form, input, "other bytes are unchanged");
    }

    // `Value` gives the keys with this prefix a meaning of their own.
    let Some(root) = root.filter(|root| !root.value.contains("$serde_json")) else { return };
    check_type::<Option<i128>>(&root);
    check_type::<(String, u8)>(&root);
    check_type::<BTreeMap<String, Result<Vec<bool>, char>>>(&root);

    // It rejects some JSON, such as a number that is out of range.
    let Ok(value) = serde_json::from_slice::<Value>(input) else { return };
    assert_eq!(deserializer::decode(&root).as_ref(), Ok(&value));
    check_order(&value);
    if json::is_object(input) {
        assert_eq!(serde_json::from_slice::<Value>(&form).ok(), Some(without_null_members(&value)));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(MAX_DEPTH), "]".repeat(MAX_DEPTH));
    let texts = [
        r#"{"to":"b\"ö+","note":null,"items":[{"z":1.5e+16,"a":[]},null,{"b":null}],"cents":3}"#,
        "{ \"b\" : [ -0.0 , 1E-7, 18446744073709551616 ] ,\n\t\"a\" : { } , \"b\" : true } ",
        r#"{"\u0061":"\ud83d\ude00\\","a\n":"],{","":false}"#,
        r#"{"b":{"Ok":[true,false]},"a":{"Err":"ä"}}"#,
        r#"["acme",7]"#,
        "-170141183460469231731687303715884105728",
        "null",
        &deep,
    ];
    texts.map(Vec::from).into()
}

/// The tree decodes to the same value as the text, and that value can be the name of a grain.
fn check_type<T: json::Value + PartialEq + Debug>(root: &Node<'_>) {
    let expected = serde_json::from_str::<T>(root.value).ok();
    assert_eq!(deserializer::decode::<T>(root).ok(), expected);
    if let Some(name) = expected {
        assert_eq!(name_from_text(&name_to_text(&name)), Some(name));
    }
}

/// Neither the order of members nor whitespace makes a call a different one.
fn check_order(value: &Value) {
    let sorted = value.to_string();
    let reversed = with_reversed_members(value);
    assert!(is_same_unordered(sorted.as_bytes(), reversed.as_bytes()));

    let changed = sorted.replacen('1', "2", 1);
    assert_eq!(is_same_unordered(changed.as_bytes(), reversed.as_bytes()), changed == sorted);

    if value.is_object() {
        let indented = format!("{:#}", without_null_members(value));
        assert_eq!(canonical(reversed.as_bytes()), canonical(indented.as_bytes()));
    }
}

fn with_reversed_members(value: &Value) -> String {
    let mut parts = Vec::new();
    match value {
        Value::Object(members) => {
            for (key, member) in members.iter().rev() {
                parts.push(format!("{}:{}", Value::from(key.as_str()), with_reversed_members(member)));
            }
            format!("{{{}}}", parts.join(","))
        }
        Value::Array(elements) => {
            parts.extend(elements.iter().map(with_reversed_members));
            format!("[{}]", parts.join(","))
        }
        scalar => scalar.to_string(),
    }
}

fn without_null_members(value: &Value) -> Value {
    let mut members = value.as_object().expect("it is an object").clone();
    members.retain(|_, member| !member.is_null());
    members.into()
}
