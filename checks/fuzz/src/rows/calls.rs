//! Durable calls and stored replies, as operators, the sweeper and the maintenance of a slot read them.
//!
//! Fields: the checkpoint of the maintenance, then the key and the value of each row.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::Outbox;
use gristmill_core::transaction::inspection::Item;
use gristmill_core::transaction::job::{JOB, MAX_STEPS};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{
    CallEvent, Entry, Job, Record, Request, Response, RowChange, StoredAnswer, StoredCall, Sweep, Sweeper, Upkeep,
};
use prost::Message as _;
use prost::encoding::{bytes as bytes_field, uint64};

use super::{NOW, call, encode, grain};

/// Far more than a tick needs for the rows of one input.
const MAX_REQUESTS: usize = 100;

pub fn run(fields: &[Bytes]) {
    let Some((checkpoint, rows)) = fields.split_first() else { return };
    let rows: BTreeMap<_, _> = rows.as_chunks().0.iter().map(|[key, value]| (key.clone(), value.clone())).collect();
    for key in rows.keys() {
        check_key(key);
    }
    for entry in Entry::all(rows.clone().into_iter().collect()) {
        check_commands(&entry);
    }

    let slot = keys::slot(&grain());
    let storage = Storage { checkpoint: checkpoint.clone(), rows };
    for sweep in Sweep::ALL {
        let mut sweeper = Sweeper::new(sweep, slot);
        for horizon in [None, Some(1)] {
            storage.tick(horizon, |response, out| sweeper.handle(NOW, response, out));
        }
    }
    for job in Job::CALLS.into_iter().chain([Job::Answers { retention: Duration::from_secs(1) }]) {
        let mut upkeep = Upkeep::new(job, slot, 1);
        // Only the second pass lets calls expire.
        for now in [NOW, 2 * NOW] {
            storage.tick(None, |response, out| upkeep.handle(now, response, out));
        }
    }
}

pub fn seeds() -> Vec<Vec<Bytes>> {
    let inbox = Table::Inbox.key(&grain(), &[&1_u64.to_be_bytes()]);
    let scheduled = Table::Schedule.key(&grain(), &[&call().id]);
    let dead_letter = Table::DeadLetters.key(&grain(), &[&call().id]);

    let paused = StoredCall { deaths: 2, paused_until: u64::MAX, next: u64::MAX, due: u64::MAX, ..call() };
    let wake_up = StoredCall { method: JOB.into(), failures: u32::MAX, last_error: "job `a`: b".into(), ..call() };
    let refused = StoredCall { refusal: "no".into(), refused: 2, ..call() };
    let answer = StoredAnswer { answered: 1, reply: "a".into(), ..StoredAnswer::default() };

    // Its type is private: the cursor, the start of the pass, and the calls that were counted so far.
    let mut checkpoint = Vec::new();
    bytes_field::encode(1, &inbox, &mut checkpoint);
    uint64::encode(2, &NOW, &mut checkpoint);
    bytes_field::encode(4, &encode(&u64::MAX), &mut checkpoint);

    vec![
        vec![checkpoint.into(), inbox.clone(), encode(&call()), keys::marker(&inbox), Bytes::new()],
        vec![Bytes::new(), inbox, encode(&paused), scheduled.clone(), encode(&paused)],
        vec![Bytes::new(), keys::due(&scheduled, 0), Bytes::new(), scheduled, encode(&wake_up)],
        vec![Bytes::new(), dead_letter, encode(&refused)],
        vec![Bytes::new(), Table::Answers.key(&grain(), &[b"pay\0key"]), encode(&answer)],
    ]
}

/// A key can be rebuilt from its parts. Parsing ignores the table and the slot.
fn check_key(key: &Bytes) {
    if let Some((grain, rest)) = keys::parse(key) {
        let rebuilt = Table::Inbox.key(&grain, &[rest]);
        assert_eq!(rebuilt[2..], key[2..]);
        assert!(Table::Inbox.of_grain(&grain).contains(&rebuilt));
        assert!(keys::prefixed(rebuilt.clone()).contains(&keys::marker(&rebuilt)));
    }
    if let Some((time, scheduled)) = keys::parse_due(key) {
        assert_eq!(keys::due(&scheduled, time)[1..], key[1..]);
    }
    if let Some((inbox, number)) = keys::parse_inbox(key) {
        assert!(key.starts_with(&[inbox, &number.to_be_bytes()].concat()));
    }
}

fn check_commands(entry: &Entry) {
    assert_eq!(StoredCall::decode(encode(&entry.call)).as_ref(), Ok(&entry.call));
    assert!(Item::of_call(entry, NOW).is_some() || entry.is_wake_up(), "operators see each call");

    let discarded = entry.discard(NOW);
    assert!(discarded.iter().any(|(key, _)| *key == entry.key));
    // The call, its marker, its `D` row and its steps.
    assert!(discarded.len() <= 3 + MAX_STEPS as usize);

    let retried = entry.retry(NOW);
    if !retried.is_empty() {
        assert!(retried.iter().any(|(_, change)| *change == RowChange::Remove), "a retry is conditional");
        let written = retried.into_iter().filter_map(|(key, change)| match change {
            RowChange::Set(value) | RowChange::Append(value) => Some((key, value)),
            _ => None,
        });
        let messages: Vec<_> = Entry::all(written.collect()).map(|entry| entry.call.message).collect();
        assert_eq!(messages, [&entry.call.message], "a retry neither loses nor duplicates the call");
    }
}

struct Storage {
    checkpoint: Bytes,
    rows: BTreeMap<Bytes, Bytes>,
}

impl Storage {
    /// Answers the requests of a machine until it has no more.
    fn tick(&self, horizon: Option<u64>, mut handle: impl FnMut(Response, &mut Outbox<Request, CallEvent>)) {
        let mut response = Response::Tick(horizon);
        for _ in 0..MAX_REQUESTS {
            let mut out = Outbox::new();
            handle(response, &mut out);
            let mut responses: Vec<_> = out.drain_effects().filter_map(|request| self.answer(request)).collect();
            let Some(next) = responses.pop() else { return };
            assert_eq!(responses, [], "one request is in flight at a time");
            response = next;
        }
        panic!("the tick does not end");
    }

    fn answer(&self, request: Request) -> Option<Response> {
        match request {
            Request::Scan(ranges, limit) => {
                let mut rows = Vec::new();
                for range in ranges {
                    let found = self.rows.iter().filter(|(key, _)| range.contains(*key)).take(limit);
                    rows.extend(found.map(|(key, value)| (key.clone(), value.clone())));
                }
                Some(Response::Scanned(rows))
            }
            Request::ScanIndex(_) => Some(Response::NoIndex),
            Request::Load(_) => {
                Some(Response::Loaded(Some(Record { version: 1, schema: 1, data: self.checkpoint.clone() })))
            }
            Request::Commit(write) => {
                for (key, change) in write.rows {
                    assert!(change != RowChange::Remove || self.rows.contains_key(&key), "the commit always fails");
                }
                Some(Response::Committed)
            }
            Request::Wake(..) => None,
        }
    }
}
