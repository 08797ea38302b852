//! Golden bytes of durable calls and idempotency keys, as version 0.1.1 stores and sends them.
//!
//! Members of several versions read the same rows, so these values never change. Each message is written one field per
//! line, starting with its tag.

use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{Due, DueCall, OriginalHashes, StoredAnswer, StoredCall, StoredTrace};
use gristmill_messages::ClusterIdentity;
use prost::Message;

use crate::call::{KeyedCall, Reserved};
use crate::grain::generated;
use crate::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterContext, Commit, ErrorCode, Grain, GrainContext, GrainError,
    GrainStorage, Kind, MemoryNetwork, MemoryStorage, Order, Reply, RequestError, RowChange,
};

/// The number 30.
const MESSAGE: &[u8] = b"\x08\x1e";

/// The hash of [`MESSAGE`], as field 2 of a stored answer.
const MESSAGE_HASH: &[u8] = b"\x11\xc9\x81\x13\x7c\x43\xcb\x9e\xba";

/// The start of the year 2200 as field 1 of a stored answer, which therefore does not expire.
const ANSWERED: &[u8] = b"\x08\x80\xd0\xc6\xcc\x9e\xd3\x01";

const ID: &[u8; 16] = b"0123456789abcdef";

/// The row of the answer to `pay` of `account/bob` with the key `order-17`.
const ANSWER_KEY: &[u8] = b"A\x0daccount\0bob\0pay\0order-17";

fn call() -> StoredCall {
    StoredCall::new(&("account", "älice").into(), "pay", MESSAGE.into(), u128::from_be_bytes(*ID))
}

#[track_caller]
fn assert_encoding<M: Message + Default + PartialEq + std::fmt::Debug>(message: &M, fields: &[&[u8]]) {
    let golden = Bytes::from(fields.concat());
    assert_eq!(Bytes::from(message.encode_to_vec()), golden);
    assert_eq!(&M::decode(golden).unwrap(), message);
}

#[test]
fn row_keys_never_change() {
    let alice = ClusterIdentity::new("account", "älice");
    let vase = ClusterIdentity::new("lot", "vase");
    let due = b"D\x0e\x01\x02\x03\x04\x05\x06\x07\x08lot\0vase\x000123456789abcdef";
    let scheduled = Table::Schedule.key(&vase, &[ID]);
    let rows: [(Bytes, &[u8]); 7] = [
        (Table::Inbox.key(&alice, &[]), b"Q\x0daccount\0\xc3\xa4lice\0"),
        (Table::Inbox.key(&vase, &[]), b"Q\x0elot\0vase\0"),
        (keys::marker(b"Q\x0elot\0vase\0\0\0\0\0\0\0\0\x07"), b"Q\x0elot\0vase\0\0\0\0\0\0\0\0\x07\x01"),
        (scheduled.clone(), b"S\x0elot\0vase\x000123456789abcdef"),
        (keys::marker(&scheduled), b"S\x0elot\0vase\x000123456789abcdef\x01"),
        (keys::due(&scheduled, 0x0102_0304_0506_0708), due),
        (Table::DeadLetters.key(&alice, &[ID]), b"R\x0daccount\0\xc3\xa4lice\x000123456789abcdef"),
    ];
    for (key, golden) in rows {
        assert_eq!(key, Bytes::from_static(golden));
    }
    assert_eq!(keys::parse_due(due), Some((0x0102_0304_0506_0708, scheduled)));
}

#[test]
fn stored_call_encoding_never_changes() {
    let call = StoredCall {
        sent: 300,
        due: 301,
        failures: 2,
        deaths: 3,
        or: Some(Box::new(StoredCall { method: "refund".into(), ..StoredCall::default() })),
        refusal: "closed".into(),
        refused: 302,
        next: 303,
        traceparent: "00-trace".into(),
        ..call()
    };
    let fields: &[&[u8]] = &[
        b"\x0a\x07account",
        b"\x12\x06\xc3\xa4lice",
        b"\x1a\x03pay",
        b"\x22\x02\x08\x1e",
        b"\x2a\x100123456789abcdef",
        b"\x30\xac\x02",
        b"\x38\xad\x02",
        b"\x40\x02",
        b"\x48\x03",
        b"\x52\x08\x1a\x06refund",
        b"\x5a\x06closed",
        b"\x60\xae\x02",
        b"\x68\xaf\x02",
        b"\x72\x0800-trace",
    ];
    assert_encoding(&call, fields);
}

#[test]
fn successor_encoding_never_changes() {
    let next = StoredCall { due: 5, ..StoredCall::default() };
    let successor = gristmill_core::transaction::Successor { since: 300, call: Some(next) };
    let call = StoredCall { successor: Some(Box::new(successor)), ..StoredCall::default() };
    assert_eq!(call.encode_to_vec(), b"\xf2\x01\x07\x08\xac\x02\x12\x02\x38\x05");
}

#[test]
fn fields_of_format_3_never_change() {
    let call = StoredCall {
        sender: Some(("lot", "vase").into()),
        last_error: "busy".into(),
        running_on: Bytes::from_static(ID),
        paused_until: 304,
        ..StoredCall::default()
    };
    let fields: &[&[u8]] = &[
        b"\x82\x01\x0b\x0a\x04vase\x12\x03lot",
        b"\x8a\x01\x04busy",
        b"\x92\x01\x100123456789abcdef",
        b"\x98\x01\xb0\x02",
    ];
    assert_encoding(&call, fields);
    let sequence = StoredCall::decode(&b"\xa2\x01\x04\x08\x07\x10\x09"[..]).unwrap().sequence.unwrap();
    assert_eq!((sequence.epoch, sequence.number), (7, 9));
    assert_eq!(StoredCall::hash_of_name("expiry"), 0x7265_522e_2216_0e6b_7819_9ce3_2fc5_7b26_u128.to_be_bytes());
}

#[test]
fn stored_trace_encoding_never_changes() {
    let trace = Some(Box::new(StoredTrace { tracestate: "k=v".into(), is_link: true, depth: 2 }));
    let fields: &[&[u8]] = &[b"\xaa\x01\x09", b"\x0a\x03k=v", b"\x10\x01", b"\x18\x02"];
    assert_encoding(&StoredCall { trace, ..StoredCall::default() }, fields);
}

#[test]
fn stored_call_hash_never_changes() {
    let golden = 0x0aab_400c_b429_2ff2_0b27_e154_bb21_a14b_u128.to_be_bytes();
    assert_eq!(call().hash(), golden);
    let retried = StoredCall { id: Bytes::new(), sent: 1, due: 2, failures: 3, or: Some(Box::new(call())), ..call() };
    assert_eq!(retried.hash(), golden, "only the target, the method and the message count");
}

#[test]
fn keyed_call_encoding_never_changes() {
    let call = KeyedCall { key: "order-17", method: "pay", message: MESSAGE, ..KeyedCall::default() };
    assert_eq!(*call.encode(), *b"\x0a\x08order-17\x12\x03pay\x1a\x02\x08\x1e");
    assert_eq!(Reserved::Keyed.name(), "+once");

    let original_hashes = Some(OriginalHashes { text: 1, hidden: 2 });
    let call = KeyedCall { original: Some(b"{}"), original_hashes, ..KeyedCall::default() };
    assert_eq!(*call.encode(), *b"\x22\x02{}\x2a\x12\x09\x01\0\0\0\0\0\0\0\x11\x02\0\0\0\0\0\0\0");
}

#[test]
fn wake_encoding_never_changes() {
    let due = Due { calls: vec![DueCall { time: 300, id: Bytes::from_static(ID) }], ..Due::default() };
    assert_encoding(&due, &[b"\x0a\x15", b"\x08\xac\x02", b"\x12\x100123456789abcdef"]);
    assert_encoding(&Due::default(), &[]);
    let carried = Due { number: 300, call: MESSAGE.into(), ..Due::default() };
    assert_encoding(&carried, &[b"\x10\xac\x02", b"\x1a\x02\x08\x1e"]);
    assert_eq!(Reserved::Wake.name(), "+wake");
}

/// Answers `pay` with the id of its turn, and rejects every other call.
struct Account;

impl Grain for Account {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        if call.name() == "pay" { Reply::message(&generated::turn(context)?.id()) } else { Err(rejection()) }
    }
}

fn rejection() -> GrainError {
    GrainError::new(ErrorCode::NotFound, "closed").with("since", "May")
}

/// Starts a member on a storage backend that contains these rows.
async fn start(rows: Vec<(&[u8], Vec<u8>)>) -> (Cluster, ClusterContext, MemoryStorage) {
    let storage = MemoryStorage::new();
    let rows = rows.into_iter().map(|(key, value)| (Bytes::copy_from_slice(key), RowChange::Set(value.into())));
    storage.commit(&Commit::new(None, rows.collect())).await.unwrap();
    let config = ClusterConfig::builder("golden")
        .network(std::sync::Arc::new(MemoryNetwork::new().host("member")))
        .listen("member:1")
        .storage(storage.clone())
        .kind(Kind::new("account", || Account));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    (cluster, context, storage)
}

/// Sends [`MESSAGE`] to `account/bob` with the key `order-17`.
async fn call_with_key(context: &ClusterContext, method: &'static str) -> Result<String, RequestError> {
    generated::call(&context.grain(("account", "bob")).once("order-17"), method, &30_u32, false).await
}

/// The only stored answer, without its leading timestamp.
async fn stored_answer(storage: &MemoryStorage) -> (Bytes, Bytes) {
    let [(key, row)] = storage.scan(b"A"..b"B", Order::Ascending, 2).await.unwrap().try_into().unwrap();
    let mut rest = row.clone();
    assert_eq!(rest.split_to(1), b"\x08"[..]);
    assert_eq!(prost::encoding::decode_varint(&mut rest).unwrap(), StoredAnswer::decode(row).unwrap().answered);
    (key, rest)
}

const TURN_ID: &str = "38e37018f1afcb39bba5133b888ff803";

const REPLY: [&[u8]; 4] =
    [MESSAGE_HASH, b"\x1a\x1bgoogle.protobuf.StringValue", b"\x22\x22\x0a\x20", TURN_ID.as_bytes()];

const REJECTION: [&[u8]; 4] =
    [MESSAGE_HASH, b"\x2a\x09NOT_FOUND", b"\x32\x06closed", b"\x3a\x0c\x0a\x05since\x12\x03May"];

#[tokio::test(start_paused = true)]
async fn stored_reply_and_turn_id_never_change() {
    let (_cluster, context, storage) = start(Vec::new()).await;
    assert_eq!(call_with_key(&context, "pay").await.unwrap(), TURN_ID);
    assert_eq!(stored_answer(&storage).await, (ANSWER_KEY.into(), REPLY.concat().into()));
}

#[tokio::test(start_paused = true)]
async fn stored_rejection_never_changes() {
    let (_cluster, context, storage) = start(Vec::new()).await;
    assert_eq!(call_with_key(&context, "close").await, Err(RequestError::Rejected(rejection())));
    assert_eq!(stored_answer(&storage).await.1, Bytes::from(REJECTION.concat()));
}

#[tokio::test(start_paused = true)]
async fn golden_answers_are_replayed() {
    // Each method finds the answer that the other one would give.
    let (_cluster, context, _) = start(vec![
        (ANSWER_KEY, [ANSWERED, &REJECTION.concat()].concat()),
        (b"A\x0daccount\0bob\0close\0order-17", [ANSWERED, &REPLY.concat()].concat()),
    ])
    .await;
    assert_eq!(call_with_key(&context, "pay").await, Err(RequestError::Rejected(rejection())));
    assert_eq!(call_with_key(&context, "close").await.unwrap(), TURN_ID);
}

#[tokio::test(start_paused = true)]
async fn poison_message_error_code_never_changes() {
    // Seven crashes are counted, and the attempt marker stands for the eighth.
    let key = b"Q\x0daccount\0\xc3\xa4lice\0\0\0\0\0\0\0\0\x07";
    let call = StoredCall { deaths: 7, ..call() }.encode_to_vec();
    let (_cluster, context, _) = start(vec![(key, call), (&[key, &b"\x01"[..]].concat(), Vec::new())]).await;
    let dead_letter = tokio::time::timeout(Duration::from_secs(60), async {
        loop {
            if let Some(call) = context.refused_calls().await.unwrap().pop() {
                return call;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let dead_letter = dead_letter.await.unwrap();
    assert!(dead_letter.refusal().starts_with("DEADLY: "), "{}", dead_letter.refusal());
}
