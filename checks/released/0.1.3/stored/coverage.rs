//! Finds each addition of the storage formats 6, 7 and 8 in the stored bytes.

use gristmill::{ClusterIdentity, GrainStorage, Order};
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// Returns the additions that the data lacks.
pub async fn missing(storage: &dyn GrainStorage) -> Vec<&'static str> {
    let rows = storage.scan(b"A"..b"T", Order::Ascending, 10_000).await.unwrap();
    let values = |table: u8, in_key: &'static str| {
        let matching = rows.iter().filter(move |(key, _)| key[0] == table && contains(key, in_key));
        matching.map(|(_, value)| &value[..])
    };
    let has_field = |table, in_key, tag| values(table, in_key).any(|value| field(value, tag).is_some());
    let has_text = |table, in_key, text| values(table, in_key).any(|value| contains(value, text));
    let state = async |name: &str| storage.load(&ClusterIdentity::new("depot", name)).await.unwrap().unwrap().data;
    // The complement of a small number is a varint of five bytes.
    let is_dropped = |step| field(step, 2).is_some_and(|number| number.len() == 5);

    let additions = [
        ("StoredAnswer.original", has_field(b'A', "shop", 8)),
        ("scoped idempotency keys", values(b'A', "\x01gristmill/scoped/").count() == 3),
        ("notation entries", has_text(b'C', "\0log\0", "gristmill/notation/user")),
        ("the mark of a missing field", contains(&state("unset").await, "\"boss\"\t:")),
        ("the mark of a reset field", contains(&state("reset").await, "\"boss\" :")),
        ("StoredCall.failing_job", has_field(b'S', "failing", 23)),
        ("StoredCall.job_depth", has_field(b'J', "nested\0C", 24)),
        ("StoredCall.topic_backlog", has_field(b'S', "typed/sales", 28)),
        ("Step.kind", has_field(b'J', "race\0S", 5)),
        ("Step.is_concurrent", has_field(b'J', "race\0S", 6)),
        ("Progress.is_held", has_field(b'J', "held\0P", 14)),
        ("Subscription.deferred", has_field(b'C', "\0subscribers\0", 5)),
        ("Entry.id", has_field(b'C', "\0log\0", 7)),
        ("+every", has_text(b'S', "monthly", "+every")),
        ("a pending run of a series", has_text(b'S', "stuck", "the depot is closed")),
        ("+deferred", has_text(b'S', "slow", "+deferred")),
        ("a subscriber's T row", values(b'C', "typed/sales\0T").count() == 1),
        ("a dropped step", values(b'J', "timeout\0S").any(is_dropped)),
        ("more than 1,000 jobs", values(b'J', "nested\0C").count() > 1_000),
    ];
    additions.into_iter().filter(|(_, is_present)| !is_present).map(|(name, _)| name).collect()
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Returns the encoded value of a field of a protobuf message.
fn field(mut message: &[u8], wanted: u32) -> Option<&[u8]> {
    loop {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let value = message;
        skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
        if tag == wanted {
            return Some(&value[..value.len() - message.len()]);
        }
    }
}
