//! Finds each addition of 0.1.5 in the stored bytes.

use gristmill::{GrainStorage, Order};
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};

/// Returns the additions that the data lacks.
pub async fn missing(storage: &dyn GrainStorage) -> Vec<&'static str> {
    let rows = storage.scan(b"A"..b"T", Order::Ascending, 10_000).await.unwrap();
    let values = |table: u8, in_key: &'static str| {
        let matching = rows.iter().filter(move |(key, _)| key[0] == table && contains(key, in_key));
        matching.map(|(_, value)| &value[..])
    };
    let count = |table, in_key| values(table, in_key).count();
    let has_field = |table, in_key, tag| values(table, in_key).any(|value| field(value, tag).is_some());
    let has_path = |table, in_key, path: &[u32]| values(table, in_key).any(|value| nested(value, path).is_some());
    let has_text = |table, in_key, text| values(table, in_key).any(|value| contains(value, text));
    let calls = |table, in_key, method: &'static str| {
        values(table, in_key).filter(move |call| nested(call, &[3]) == Some(method.as_bytes()))
    };
    // The message of `+child` has a parent if it is an answer.
    let is_answer = |call| nested(call, &[4, 2]).is_some();
    let is_on_standby = |call| number(call, 13).is_some_and(|next| number(call, 7) == Some(next + 3_600_000));
    let is_default = |call| nested(call, &[22, 4]).is_none();
    let is_pause = |queue, name: Option<&[u8]>| field(queue, 7).is_some() && nested(queue, &[1]) == name;
    let is_patch = |step| nested(step, &[1]) == Some(b"+patch patch");

    let additions = [
        ("queued jobs", count(b'J', "ranked\0T") == 7),
        ("their labels", count(b'J', "ranked\0U") == 7),
        ("their three queues", count(b'J', "ranked\0QQ") == 3),
        ("a job in the default queue", values(b'J', "ranked\0T").any(is_default)),
        ("a queued job with a fallback", has_field(b'J', "bouncing\0T", 10)),
        ("a queued job of a kind without limits", count(b'J', "clerk\0stopped\0T") == 1),
        ("+queue with its summary", calls(b'S', "ranked", "+queue").any(|call| nested(call, &[4, 1]).is_some())),
        ("+job on standby", calls(b'S', "mailer", "+job").any(is_on_standby)),
        ("the last step of a queue", has_field(b'J', "paced\0QQ", 6)),
        ("the last step of a grain", has_field(b'J', "metered\0QQ\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", 6)),
        ("StoredQueue.binding", has_field(b'J', "ordered\0QQ", 8)),
        ("StoredQueue.is_bound_by_grain", has_field(b'J', "ranked\0QQ", 9)),
        ("the pause of a grain", values(b'J', "clerk\0stopped\0QQ").any(|queue| is_pause(queue, None))),
        ("the pause of a queue", values(b'J', "partly\0QQ").any(|queue| is_pause(queue, Some(b"stopped")))),
        ("the pause of an empty queue", values(b'J', "partly\0QQ").any(|queue| is_pause(queue, Some(b"empty")))),
        ("a cancellation", count(b'J', "cancelling\0QC") == 1),
        ("the queue of an open job", has_path(b'J', "ordered\0C", &[22, 4])),
        ("the queue of a scheduled job", has_path(b'S', "scheduling", &[22, 4])),
        ("the queue of a dead letter", has_path(b'R', "refusing", &[22, 4])),
        ("SentRun.label", has_path(b'S', "repeating", &[4, 4, 5])),
        ("a pending child", count(b'J', "clerk\0waiting\0R") == 1),
        ("a queued child", calls(b'J', "mailer\0waiting\0T", "deliver+child").count() == 1),
        ("an open child", calls(b'J', "clerk\0stopped\0C", "print+child").count() == 1),
        ("a child in an inbox", calls(b'Q', "clerk\0new", "print+child").count() == 1),
        ("an answer in an inbox", calls(b'Q', "clerk\0answered", "+child").any(is_answer)),
        ("a child's cancellation in an inbox", calls(b'Q', "clerk\0stopped", "+child").any(|call| !is_answer(call))),
        ("the result of a child", has_path(b'J', "clerk\0ended\0S", &[12, 1])),
        ("the failure of a child", has_path(b'J', "clerk\0ended\0S", &[12, 2])),
        ("the record of a cancelled child", has_text(b'J', "clerk\0ended\0S", r#"[{"Err":"Cancelled"}]"#)),
        ("a result that the parent has not read", has_path(b'J', "clerk\0unread\0S", &[12, 1])),
        ("the dead letter of a parent", count(b'R', "clerk\0abandoning") == 1),
        ("a patch", values(b'J', "clerk\0patched\0S").any(is_patch)),
        ("Step.parts", has_field(b'J', "clerk\0atomic\0S", 8)),
        ("Step.is_in_order", has_field(b'J', "clerk\0unpatched\0S", 9)),
        ("Step.other_waits", has_path(b'J', "clerk\0unpatched\0S", &[10, 1])),
        ("Step.has_condition", has_field(b'J', "clerk\0unpatched\0S", 11)),
        ("an atomic refusal under both keys", has_field(b'A', "stock\0toner", 9)),
        ("the receipt of a part without a record", count(b'A', "gristmill/receipt") > 0),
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

fn number(message: &[u8], tag: u32) -> Option<u64> {
    decode_varint(&mut field(message, tag)?).ok()
}

/// Returns the contents at the end of a path of length-delimited fields.
fn nested<'a>(mut message: &'a [u8], path: &[u32]) -> Option<&'a [u8]> {
    for tag in path {
        message = field(message, *tag)?;
        prost::decode_length_delimiter(&mut message).ok()?;
    }
    Some(message)
}
