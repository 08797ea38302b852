//! Rows in the released storage format, for tests that start from what an earlier process has left.

use std::time::SystemTime;

use bytes::Bytes;
use gristmill::{ClusterIdentity, RowChange};
use prost::Message;

const KIND: &str = "journal";

pub(crate) const SLOTS: u8 = 16;

/// Not a protobuf message.
pub(crate) const GARBAGE: Bytes = Bytes::from_static(&[0xff; 3]);

/// A durable call. Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Call {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) method: String,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) message: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) id: Vec<u8>,
    #[prost(uint64, tag = "6")]
    pub(crate) sent: u64,
    #[prost(uint32, tag = "8")]
    pub(crate) failures: u32,
    #[prost(string, tag = "11")]
    pub(crate) refusal: String,
    #[prost(uint64, tag = "12")]
    pub(crate) refused: u64,
    #[prost(uint64, tag = "13")]
    pub(crate) next: u64,
}

impl Call {
    /// A call of `append` on the journal with this name.
    pub(crate) fn append(name: &str, number: u64, sent: SystemTime) -> Self {
        Self {
            kind: KIND.into(),
            name: name.into(),
            method: "append".into(),
            message: number.encode_to_vec(),
            id: u128::from(number).to_be_bytes().into(),
            sent: millis(sent),
            ..Self::default()
        }
    }

    /// The row in the inbox of its target. No wake is sent, so only the sweeper finds it.
    pub(crate) fn queued(&self) -> (Bytes, RowChange) {
        (key(b'Q', &self.name, &[]), RowChange::Append(self.encode_to_vec().into()))
    }

    /// The rows of a call that has failed once and is retried at `next`.
    pub(crate) fn retried(&self, next: SystemTime) -> [(Bytes, RowChange); 2] {
        let call = Self { failures: 1, next: millis(next), ..self.clone() };
        scheduled(&self.name, &self.id, next, call.encode_to_vec().into())
    }

    pub(crate) fn dead_letter(&self) -> (Bytes, RowChange) {
        let call = Self { refusal: "rejected".into(), refused: self.sent, ..self.clone() };
        (key(b'R', &self.name, &self.id), RowChange::Set(call.encode_to_vec().into()))
    }
}

/// A row in the schedule of a journal, and the row that says when it is due.
pub(crate) fn scheduled(name: &str, id: &[u8], due: SystemTime, value: Bytes) -> [(Bytes, RowChange); 2] {
    let due = [&[b'D', slot(name)][..], &millis(due).to_be_bytes(), &grain(name), id].concat();
    [(key(b'S', name, id), RowChange::Set(value)), (due.into(), RowChange::Set(Bytes::new()))]
}

/// An attempt marker in the inbox of a journal whose call is gone. It sorts before all calls in that inbox.
pub(crate) fn orphan_marker(name: &str) -> (Bytes, RowChange) {
    (key(b'Q', name, &[0, 0, 0, 0, 0, 0, 0, 0, 1]), RowChange::Set(Bytes::new()))
}

pub(crate) fn key(tag: u8, name: &str, suffix: &[u8]) -> Bytes {
    [&[tag, slot(name)][..], &grain(name), suffix].concat().into()
}

pub(crate) fn slot(name: &str) -> u8 {
    u8::try_from(ClusterIdentity::new(KIND, name).stable_hash() % u64::from(SLOTS)).unwrap()
}

fn grain(name: &str) -> Vec<u8> {
    format!("{KIND}\0{name}\0").into()
}

fn millis(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}
