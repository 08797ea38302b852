//! The rows of a job. After any request of its runner, they load as the jobs that are in memory.
//!
//! Fields: the call, its progress, its failures, and a recorded step.

use std::collections::BTreeMap;

use bytes::Bytes;
use gristmill_core::transaction::inspection::Item;
use gristmill_core::transaction::job::{JobTurn, Jobs, Journal, MAX_STEPS, Message, Position, Request, Runner, Step};
use gristmill_core::transaction::{RowChange, StoredCall, Transaction, keys};
use gristmill_messages::MemberId;
use prost::Message as _;

use super::{NOW, call, encode, grain};

const ME: Runner = Runner::new(MemberId::new(1), 1);

pub fn run(fields: &[Bytes]) {
    let [values @ .., step] = fields else { return };
    check_journal(step);

    let rows: BTreeMap<_, _> = row_keys().into_iter().zip(values.iter().cloned()).collect();
    let Ok(jobs) = Jobs::load(&grain(), rows.clone().into_iter().collect()) else { return };
    if jobs.is_empty() {
        return;
    }
    for request in [Request::Record(Step::default()), Request::Failed("a".into()), Request::Rejected("a".into())] {
        let mut jobs = jobs.clone();
        let mut rows = rows.clone();
        run_turn(&mut rows, |turn| apply(&mut jobs, request, turn));

        let loaded = Jobs::load(&grain(), rows.into_iter().collect()).expect("a turn writes valid rows");
        assert_eq!(Item::of_jobs(&loaded), Item::of_jobs(&jobs));
    }
}

pub fn seeds() -> Vec<Vec<Bytes>> {
    let mut rows = BTreeMap::new();
    run_turn(&mut rows, |turn| {
        let mut jobs = Jobs::default();
        jobs.start(call(), turn).expect("it is the first job");
        apply(&mut jobs, Request::Failed("declined".into()), turn);
        apply(&mut jobs, Request::Claim(()), turn);
    });
    let mut fields = row_keys().map(|key| rows[&key].clone()).to_vec();
    let step = Step { name: "charge".into(), number: 1, is_deadline: true, value: "7".into(), ..Step::default() };
    fields.push(encode(&step));

    // Mutations rarely make a nested number longer. The position is the first field of the progress.
    let mut progress = Vec::new();
    prost::encoding::message::encode(1, &Position { steps: u32::MAX, failures: u32::MAX }, &mut progress);
    let mut at_limits = fields.clone();
    // With a fallback, a rejection would clear 10,000 steps, and such inputs would take most of the time.
    at_limits[0] = encode(&StoredCall { or: None, ..call() });
    at_limits[1] = progress.into();
    vec![fields, at_limits]
}

fn check_journal(row: &Bytes) {
    let journal = Journal::new(vec![(Bytes::new(), row.clone())]);
    match Step::decode(row.clone()) {
        Ok(step) => assert_eq!(journal.expect("the step is valid").take(&step), Some(step.value)),
        Err(_) => assert!(journal.is_err(), "a damaged step must not run again"),
    }
}

fn row_keys() -> [Bytes; 3] {
    let id = call().id;
    [b"C", b"P", b"F"].map(|row| keys::jobs(&grain(), &[row, &id]))
}

fn apply(jobs: &mut Jobs, request: Request, turn: &mut JobTurn<'_, ()>) {
    let job = call().id;
    let (_, position) = jobs.get(&job).expect("the job has the id in its keys");
    let request = Some(request);
    jobs.apply(Message { runner: ME, job, position, request, failed_steps: vec![1], ..Message::default() }, turn);
}

fn run_turn(rows: &mut BTreeMap<Bytes, Bytes>, body: impl FnOnce(&mut JobTurn<'_, ()>)) {
    let mut transaction = Transaction::default();
    body(&mut JobTurn { grain: &grain(), me: ME, may_run: true, now: NOW, transaction: &mut transaction });

    // The rows of the job and its steps.
    assert!(transaction.rows().len() <= 3 + MAX_STEPS as usize);
    for (key, change) in transaction.rows() {
        match change {
            RowChange::Add(value) | RowChange::Set(value) => rows.insert(key.clone(), value.clone()),
            _ => rows.remove(key),
        };
    }
}
