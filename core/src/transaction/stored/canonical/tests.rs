#![allow(clippy::disallowed_types, reason = "the random order of a HashMap is what is tested")]

extern crate std;

use alloc::boxed::Box;
use alloc::string::{String, ToString as _};
use alloc::vec;
use std::collections::HashMap;

use proptest::collection::vec as many;
use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
// The `Debug` of prost names `::std`, which this crate does not have.
#[prost(skip_debug)]
struct Tree {
    #[prost(map = "string, uint64", tag = "1")]
    by_text: HashMap<String, u64>,
    #[prost(map = "int32, string", tag = "2")]
    by_signed: HashMap<i32, String>,
    #[prost(map = "sint64, bool", tag = "3")]
    by_zigzag: HashMap<i64, bool>,
    #[prost(map = "sfixed32, message", tag = "4")]
    values: HashMap<i32, Tree>,
    #[prost(message, optional, boxed, tag = "5")]
    child: Option<Box<Tree>>,
    #[prost(message, repeated, tag = "6")]
    children: Vec<Tree>,
    #[prost(oneof = "Choice", tags = "7, 8")]
    choice: Option<Choice>,
    #[prost(message, repeated, tag = "9")]
    pairs: Vec<Pair>,
    #[prost(bytes = "vec", repeated, tag = "10")]
    blobs: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "11")]
    blob: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Choice {
    #[prost(message, boxed, tag = "7")]
    Tree(Box<Tree>),
    #[prost(bytes = "vec", tag = "8")]
    Blob(Vec<u8>),
}

/// A message with the same encoding as a map entry.
#[derive(Clone, PartialEq, Eq, Message)]
struct Pair {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(uint64, tag = "2")]
    value: u64,
}

/// The order of these keys differs from that of their encodings.
#[derive(Clone, PartialEq, Eq, Message)]
struct Ordered {
    #[prost(btree_map = "sint32, uint64", tag = "1")]
    by_zigzag: BTreeMap<i32, u64>,
    #[prost(btree_map = "uint64, uint64", tag = "2")]
    by_unsigned: BTreeMap<u64, u64>,
}

/// Each new `HashMap` has its own order. Default keys and values, which prost omits, are included.
fn leaf() -> Tree {
    Tree {
        by_text: ["", "a", "ab", "b", "ä"].into_iter().map(String::from).zip(0..).collect(),
        by_signed: [i32::MIN, -1, 0, 1, 300].into_iter().map(|key| (key, key.to_string())).collect(),
        by_zigzag: [i64::MIN, -2, -1, 0, 1, i64::MAX].into_iter().map(|key| (key, key < 0)).collect(),
        ..Tree::default()
    }
}

fn pairs(keys: &str) -> Vec<Pair> {
    keys.chars().map(|key| Pair { key: key.into(), value: 1 }).collect()
}

/// The bytes on which both functions agree. They decode to the message.
#[track_caller]
fn canonical(tree: &Tree) -> Vec<u8> {
    let bytes = encode_canonical(tree);
    assert_eq!(into_canonical(&mut tree.clone()), bytes);
    assert_eq!(&Tree::decode(&*bytes).unwrap(), tree);
    bytes
}

#[test]
fn equal_maps_have_equal_bytes_at_any_depth() {
    let trees: [fn() -> Tree; 6] = [
        leaf,
        || Tree { by_text: [("a".into(), 1), ("b".into(), 2)].into(), ..Tree::default() },
        || Tree { child: Some(Box::new(Tree { child: Some(Box::new(leaf())), ..leaf() })), ..Tree::default() },
        || Tree { children: vec![leaf(), Tree::default(), leaf()], ..Tree::default() },
        || Tree { choice: Some(Choice::Tree(Box::new(leaf()))), ..Tree::default() },
        || Tree { values: (-1..2).map(|key| (key, leaf())).collect(), ..Tree::default() },
    ];
    for tree in trees {
        let first = canonical(&tree());
        (0..20).for_each(|_| assert_eq!(canonical(&tree()), first, "{:?}", tree()));
    }
}

/// Stored ids and hashes depend on these bytes.
#[test]
fn canonical_bytes_never_change() {
    let by_text = [("b".into(), 2), ("a".into(), 1), (String::new(), 3)].into();
    let tree = Tree { by_text, by_zigzag: [(-2, true), (1, true)].into(), ..Tree::default() };
    let by_text = b"\x0a\x02\x10\x03\x0a\x05\x0a\x01a\x10\x01\x0a\x05\x0a\x01b\x10\x02";
    assert_eq!(canonical(&tree), [&by_text[..], b"\x1a\x04\x08\x02\x10\x01\x1a\x04\x08\x03\x10\x01"].concat());
}

#[test]
fn repeated_fields_keep_their_order() {
    for keys in ["ba", "cab", "bba"] {
        let tree = Tree { pairs: pairs(keys), ..Tree::default() };
        assert_eq!(canonical(&tree), tree.encode_to_vec());
    }
    assert_ne!(canonical(&Tree { pairs: pairs("ab"), ..leaf() }), canonical(&Tree { pairs: pairs("ba"), ..leaf() }));
}

#[test]
fn bytes_that_look_like_maps_are_untouched() {
    let entries: Vec<_> = pairs("cba").iter().map(Message::encode_to_vec).collect();
    let blob = nest(&[1], &entries.iter().map(Vec::as_slice).collect::<Vec<_>>());
    let choice = Some(Choice::Blob(blob.clone()));
    let tree = Tree { blobs: entries, blob: blob.clone(), choice, ..Tree::default() };
    assert_eq!(canonical(&tree), tree.encode_to_vec());
    assert_eq!(encode_canonical(&blob), blob.encode_to_vec());
}

#[test]
fn ordered_maps_keep_the_bytes_of_prost() {
    let ordered = Ordered { by_zigzag: [(-2, 1), (0, 2), (1, 3)].into(), by_unsigned: [(1, 1), (u64::MAX, 2)].into() };
    assert_eq!(encode_canonical(&ordered), ordered.encode_to_vec());
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let mut bytes = nest(&[1; 5_000], &[b"\x08\x02", b"\x08\x01"]);
    let before = bytes.clone();
    sort_maps(&mut bytes, |_, _| true);
    assert_eq!(bytes, before);
}

/// Random bytes inside of random fields, since random bytes alone are rarely a message.
fn junk() -> impl Strategy<Value = Vec<u8>> {
    many(prop_oneof![0..20_u8, any::<u8>()], 0..4).prop_recursive(4, 64, 5, |inner| {
        many((1..4_u32, inner), 0..6)
            .prop_map(|fields| fields.iter().flat_map(|(number, value)| nest(&[*number], &[value])).collect())
    })
}

proptest! {
    #[test]
    fn junk_is_at_most_permuted(junk in junk()) {
        let mut bytes = junk.clone();
        sort_maps(&mut bytes, |_, _| false);
        prop_assert_eq!(&bytes, &junk);
        sort_maps(&mut bytes, |_, _| true);
        let sorted = |mut bytes: Vec<u8>| {
            bytes.sort_unstable();
            bytes
        };
        prop_assert_eq!(sorted(bytes), sorted(junk));
    }

    #[test]
    fn junk_in_bytes_fields_is_untouched(blob in junk(), blobs in many(junk(), 0..4)) {
        let tree = Tree { choice: Some(Choice::Blob(blob.clone())), blob, blobs, ..Tree::default() };
        prop_assert_eq!(canonical(&tree), tree.encode_to_vec());
    }
}
