//! The canonical encoding of protobuf, by which stored calls are compared. The only field is a message.

use std::collections::BTreeMap;

use bytes::Bytes;
use gristmill_core::transaction::{encode_canonical, into_canonical, sort_maps};
use prost::Message;

use super::encode;

#[derive(Clone, PartialEq, Message)]
struct Maps {
    #[prost(btree_map = "string, bytes", tag = "1")]
    by_name: BTreeMap<String, Vec<u8>>,
    /// Negative keys have another order on the wire, so the canonical encoding differs from prost's.
    #[prost(btree_map = "sint32, message", tag = "2")]
    by_number: BTreeMap<i32, Maps>,
    /// These can look like the entries of a map, but their order matters.
    #[prost(bytes = "vec", repeated, tag = "3")]
    list: Vec<Vec<u8>>,
}

pub fn run(fields: &[Bytes]) {
    let [bytes] = fields else { return };
    let sorted = sort(bytes);
    assert_eq!(sort(&sorted), sorted);

    let Ok(message) = Maps::decode(&**bytes) else { return };
    let encoded = message.encode_to_vec();
    assert_eq!(encode_canonical(&message), encoded, "stored ids depend on the order of a `BTreeMap`");
    assert_eq!(Maps::decode(&*into_canonical(&mut message.clone())).as_ref(), Ok(&message));

    // The order in which a hash map might write its entries.
    let mut reversed = Vec::new();
    for entry in message.by_name.clone().into_iter().rev() {
        reversed.extend(Maps { by_name: [entry].into(), ..Maps::default() }.encode_to_vec());
    }
    assert_eq!(sort(&reversed), Maps { by_name: message.by_name, ..Maps::default() }.encode_to_vec());
}

pub fn seeds() -> Vec<Vec<Bytes>> {
    let inner = Maps {
        by_name: [(String::new(), vec![1]), ("a".into(), Vec::new()), ("b".into(), vec![2])].into(),
        by_number: [(-2, Maps::default()), (1, Maps::default())].into(),
        list: vec![2_u32.encode_to_vec(), 1_u32.encode_to_vec(), 1_f32.encode_to_vec(), 1_f64.encode_to_vec()],
    };
    let outer = Maps { by_number: [(0, inner.clone())].into(), list: vec![inner.encode_to_vec()], ..Maps::default() };
    vec![vec![encode(&inner)], vec![encode(&outer)]]
}

/// Sorts the entries of [`Maps::by_name`].
fn sort(message: &[u8]) -> Vec<u8> {
    let mut sorted = message.to_vec();
    sort_maps(&mut sorted, |path, _| path == [1]);
    sorted
}
