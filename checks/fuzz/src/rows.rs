//! Checks that `core` rejects or handles any stored key and value, and can read what it writes in return.
//!
//! Input: a byte that selects a check, and delimited fields, which are keys or values.

mod calls;
mod canonical;
mod jobs;
mod records;
mod topics;

use bytes::Bytes;
use gristmill_core::transaction::{StoredCall, StoredJob, StoredTrace};
use gristmill_messages::ClusterIdentity;

use crate::script;

/// The wall clock: long enough after the calls of the seeds for them to expire.
const NOW: u64 = 200_000_000;

struct Check {
    run: fn(&[Bytes]),
    seeds: fn() -> Vec<Vec<Bytes>>,
}

const CHECKS: [Check; 5] = [
    Check { run: calls::run, seeds: calls::seeds },
    Check { run: canonical::run, seeds: canonical::seeds },
    Check { run: jobs::run, seeds: jobs::seeds },
    Check { run: records::run, seeds: records::seeds },
    Check { run: topics::run, seeds: topics::seeds },
];

pub fn run(input: &[u8]) {
    let Some((number, rest)) = input.split_first() else { return };
    let fields: Vec<_> = script::fields(rest).map(Bytes::copy_from_slice).collect();
    (CHECKS[usize::from(*number) % CHECKS.len()].run)(&fields);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (number, check) in (0..).zip(CHECKS) {
        for fields in (check.seeds)() {
            seeds.push([&[number][..], &fields.join(&script::END[..]), &script::END].concat());
        }
    }
    seeds
}

fn grain() -> ClusterIdentity {
    ClusterIdentity::new("account", "alice")
}

/// A call for the seeds, with each nested message.
fn call() -> StoredCall {
    StoredCall {
        sent: 1,
        or: Some(Box::new(StoredCall::new(&grain(), "refund", "{}".into(), 2))),
        metadata: [("a".into(), "b".into())].into(),
        sender: Some(grain()),
        trace: Some(Box::new(StoredTrace { depth: 1, ..StoredTrace::default() })),
        job: Some(Box::new(StoredJob { steps: 2, ..StoredJob::default() })),
        ..StoredCall::new(&grain(), "pay", "{}".into(), 1)
    }
}

fn encode(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}
