use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId};

use super::Admission::{Duplicate, New, Stale};
use super::*;
use crate::transaction::batch::pipeline::Pipeline;
use crate::transaction::changes::Changes;
use crate::transaction::delivery::reader::Reader;
use crate::transaction::inspection::{Item, Listed};
use crate::transaction::stored::format::{Sequence, encoded};
use crate::transaction::{
    Entry, Environment, MAX_DEATHS, Outgoing, RowChange, StoredCall, StoredJob, Transaction, keys, retry,
};
use crate::wall_time;

const NOW: u64 = 1_000_000;
const ID: JobId = Bytes::from_static(b"0123456789abcdef");
const LABEL: [u8; 16] = *b"the label of job";
const OLD: Runner = Runner::new(MemberId::new(1), 7);
const NEXT: Runner = Runner::new(MemberId::new(2), 8);

/// The jobs of an activation, and what their turns have stored and sent.
#[derive(Default)]
struct Grain {
    jobs: Jobs,
    me: Runner,
    now: u64,
    rows: BTreeMap<Bytes, Bytes>,
    wake_up: Option<u64>,
    sent: Vec<StoredCall>,
}

impl Grain {
    /// The activation `OLD`, which has started a job.
    fn with(call: StoredCall) -> Self {
        let mut this = Self { me: OLD, now: NOW, ..Self::default() };
        this.turn(|jobs, turn| jobs.start(call, turn).unwrap());
        this
    }

    fn moved(self) -> Self {
        let (range, _) = Jobs::rows(&alice());
        let rows = self.rows.range(range).map(|(key, value)| (key.clone(), value.clone())).collect();
        Self { jobs: Jobs::load(&alice(), rows).unwrap(), me: NEXT, ..self }
    }

    fn turn(&mut self, change: impl FnOnce(&mut Jobs, &mut JobTurn<'_, ()>)) {
        let grain = &alice();
        let mut transaction = Transaction::default();
        let turn = &mut JobTurn { grain, me: self.me, may_run: true, now: self.now, transaction: &mut transaction };
        change(&mut self.jobs, turn);
        for (key, change) in transaction.rows {
            match change {
                RowChange::Set(value) | RowChange::Add(value) => self.rows.insert(key, value),
                _ => self.rows.remove(&key),
            };
        }
        for call in transaction.calls {
            match call {
                Outgoing::Schedule(_, call) => self.wake_up = Some(call.due),
                Outgoing::Unschedule(id) if id != LABEL => self.wake_up = None,
                Outgoing::Send(call) => self.sent.push(call),
                Outgoing::Unschedule(_) | Outgoing::Cancel(..) | Outgoing::Defer(_) | Outgoing::CancelDeferred(_) => {}
            }
        }
    }

    /// A turn of the user.
    fn change(&mut self, has_saved: bool, calls: Vec<Outgoing>) {
        self.turn(|jobs, turn| {
            turn.transaction.calls = calls;
            if let Some(changed) = jobs.end_turn(has_saved, turn).unwrap() {
                *jobs = changed;
            }
        });
    }

    fn request(&mut self, runner: Runner, steps: u32, request: Request) -> Admission {
        let message = Message {
            runner,
            job: ID,
            position: Position { steps, failures: 0 },
            request: Some(request),
            failed_steps: vec![9],
            ..Message::default()
        };
        let admission = self.jobs.admit(&message, self.me);
        if admission == New {
            self.turn(|jobs, turn| jobs.apply(message, turn));
        }
        admission
    }

    fn wake_up(&mut self, waits_until: Option<u64>, is_alive: bool) {
        let runners = Runners::new(self.me, NOW);
        self.turn(|jobs, turn| runners.wake_up(jobs, |_| waits_until, None, &|_| is_alive, turn));
    }

    fn plan(&self, runners: &Runners, is_alive: bool) -> Plan {
        runners.plan(&self.jobs, &BTreeSet::new(), self.now, &|_| is_alive)
    }

    fn dead_letter(&self) -> Entry {
        let rows = self.rows.iter().filter(|(key, _)| key.starts_with(b"R"));
        Entry::all(rows.map(|(key, value)| (key.clone(), value.clone())).collect()).next().unwrap()
    }
}

fn alice() -> ClusterIdentity {
    ClusterIdentity::new("chat", "alice")
}

fn call() -> StoredCall {
    let job = Some(Box::new(StoredJob { label: Bytes::from_static(&LABEL), ..StoredJob::default() }));
    StoredCall { id: ID, job, ..StoredCall::new(&alice(), "pay", "[]".into(), 0) }
}

fn step() -> Step {
    Step { name: "debit".into(), number: 2, value: "42".into(), ..Step::default() }
}

fn record() -> Request {
    Request::Record(step())
}

fn starts() -> Plan {
    Plan { start: vec![ID], ..Plan::default() }
}

#[test]
fn stored_rows_never_change() {
    let mut grain = Grain::with(call());
    grain.request(OLD, 0, Request::Record(Step { is_deadline: true, ..step() }));
    let progress = "Jchat\0alice\0P0123456789abcdef";
    let rows: [(&str, &[u8]); 3] = [
        (
            "Jchat\0alice\0C0123456789abcdef",
            b"\x0a\x04chat\x12\x05alice\x1a\x03pay\x22\x02[]\x2a\x100123456789abcdef\
              \xb2\x01\x12\x0a\x10the label of job",
        ),
        (progress, b"\x0a\x02\x08\x01\x12\x0b\x11\x01\0\0\0\0\0\0\0\x18\x07"),
        ("Jchat\0alice\0S0123456789abcdef\0\0\0\0", b"\x0a\x05debit\x10\x02\x18\x01\x22\x0242"),
    ];
    assert_eq!(grain.rows, rows.map(|(key, value)| (key.into(), value.into())).into());

    // A crash, and then a failure.
    grain = grain.moved();
    grain.wake_up(None, false);
    grain.request(NEXT, 1, Request::Failed("timeout".into()));
    assert_eq!(
        grain.rows[progress.as_bytes()],
        b"\x0a\x04\x08\x01\x10\x01\x18\xa8\x8c\x3d\x20\xc0\x84\x3d\x28\x01"[..]
    );
    let failures = &grain.rows[b"Jchat\0alice\0F0123456789abcdef".as_slice()];
    assert_eq!(failures, b"\x0a\x07timeout\x12\x0b\x09\x09\0\0\0\0\0\0\0\x10\x01".as_slice());
    assert_eq!(grain.moved().jobs.failures(&ID).map(|failures| failures.of_step(9)), Some(1));
}

#[test]
fn messages_never_change() {
    let runner = Runner::new(MemberId::new(3 << 64 | 1), 7);
    let position = Position { steps: 4, failures: 5 };
    let head = b"\x0a\x14\x09\x03\0\0\0\0\0\0\0\x11\x01\0\0\0\0\0\0\0\x18\x07\x12\x02id\x1a\x04\x08\x04\x10\x05";
    let requests: [(_, &[u8]); 7] = [
        (Request::Claim(()), b"\x22\0"),
        (Request::Record(step()), b"\x2a\x0d\x0a\x05debit\x10\x02\x22\x0242"),
        (Request::Update(step()), b"\x32\x0d\x0a\x05debit\x10\x02\x22\x0242"),
        (Request::Returned(()), b"\x3a\0"),
        (Request::Rejected("no".into()), b"\x42\x02no"),
        (Request::Failed("no".into()), b"\x4a\x02no"),
        (Request::Heartbeat(Heartbeat { running: vec!["id".into()], records: vec![] }), b"\x52\x04\x0a\x02id"),
    ];
    for (request, tail) in requests {
        let message = Message { runner, job: "id".into(), position, request: Some(request), ..Message::default() };
        assert_eq!(encoded(&message), [head, tail].concat());
    }
    assert!(encoded(&Message { failed_steps: vec![9], ..Message::default() }).ends_with(b"\x5a\x08\x09\0\0\0\0\0\0\0"));
    assert_eq!(encoded(&Reply { lost: vec!["id".into()], ..Reply::default() }), "\x0a\x02id");
    assert_eq!(encoded(&Reply { is_applied: Some(true), ..Reply::default() }), "\x10\x01");
    assert!(encoded(&Message { request: Some(Request::Discard(())), ..Message::default() }).ends_with(b"\x62\0"));
}

#[test]
fn key_of_a_step_never_changes() {
    assert_eq!(step().key(&ID), 0x4a82_1e5a_31a7_bb14_2280_84b7_9d4a_2da8);
    assert_eq!(Step { value: Bytes::new(), ..step() }.key(&ID), step().key(&ID));
}

#[test]
fn wake_up_never_changes() {
    Grain::default().turn(|jobs, turn| {
        jobs.start(call(), turn).unwrap();
        let [Outgoing::Schedule(id, call)] = turn.transaction.calls() else { panic!("no wake-up") };
        assert_eq!(u128::from_be_bytes(*id), 0xbe79_4a75_7eda_c6c2_40ea_648c_9f15_a1b8);
        assert_eq!((&*call.method, call.message.len()), ("+job", 0));
    });
}

#[test]
fn standby_of_a_wake_up_never_changes() {
    Grain::default().turn(|jobs, turn| {
        jobs.start(call(), turn).unwrap();
        jobs.stand_by(turn);
        let [Outgoing::Schedule(_, call)] = turn.transaction.calls() else { panic!("no wake-up") };
        assert_eq!((call.next, call.due), (10_000, 3_610_000));
    });
}

/// The stored wake-up of a grain whose job with this name has failed with `timeout`.
fn failing_wake_up(name: &str) -> Entry {
    let mut rows = Vec::new();
    Grain::with(StoredCall { method: name.into(), ..call() }).turn(|jobs, turn| {
        let request = Some(Request::Failed("timeout".into()));
        jobs.apply(Message { runner: OLD, job: ID, request, ..Message::default() }, turn);
        let [Outgoing::Schedule(id, call)] = turn.transaction.calls() else { panic!("no wake-up") };
        let stored = StoredCall { next: call.due, ..call.clone() };
        rows.push((keys::Table::Schedule.key(&alice(), &[id]), encoded(&stored)));
    });
    Entry::all(rows).next().unwrap()
}

/// The entry as version 0.1.2 reads and writes it.
fn without_job_name(mut entry: Entry) -> Entry {
    entry.call.failing_job = None;
    entry
}

fn after_failure(entry: &Entry, error: &str) -> Entry {
    let mut changes = Changes::default();
    retry::fail(&mut changes, entry, error.into(), NOW, Sequence::default());
    let rows = changes.take_rows().into_iter().filter_map(|(key, change)| match change {
        RowChange::Set(value) => Some((key, value)),
        _ => None,
    });
    Entry::all(rows.collect()).next().unwrap()
}

#[test]
fn failing_wake_up_never_changes() {
    let entry = failing_wake_up("pay");
    let old = without_job_name(entry.clone()).call;
    assert_eq!(old.last_error, "job `pay`: timeout");
    assert_eq!(encoded(&entry.call), [&encoded(&old)[..], b"\xba\x01\x03pay"].concat());
    assert!(encoded(&after_failure(&entry, "busy").call).ends_with(b"\xba\x01\0"));
}

#[test]
fn failing_job_does_not_depend_on_the_error_text() {
    let mut wake_up = failing_wake_up("a`: b").call;
    assert_eq!(Jobs::failing_in(&wake_up), Some(("a`: b", "timeout")));
    wake_up.last_error = "reworded".into();
    assert_eq!(Jobs::failing_in(&wake_up), Some(("a`: b", "reworded")));
}

#[test]
fn failing_job_of_an_old_row_is_found_in_the_text() {
    let entry = without_job_name(failing_wake_up("pay"));
    assert_eq!(Jobs::failing_in(&entry.call), Some(("pay", "timeout")));
    assert_eq!(Jobs::failing_in(&without_job_name(after_failure(&entry, "busy")).call), None);
}

#[test]
fn own_failure_of_a_wake_up_replaces_that_of_its_job() {
    for entry in [failing_wake_up("pay"), without_job_name(failing_wake_up("pay"))] {
        assert_eq!(Item::of_call(&entry, NOW), None);
        let failed = after_failure(&entry, "job `pay`: a similar text");
        assert_eq!(Jobs::failing_in(&failed.call), None);
        assert_eq!(Item::of_call(&failed, NOW).unwrap().method, JOB);
    }
}

#[test]
fn wake_up_is_not_blamed_for_a_crash() {
    let mut entry = failing_wake_up("pay");
    entry.call.running_on = Bytes::copy_from_slice(&OLD.member().to_bytes());
    let environment = Environment { now: NOW, is_alive: &|_| false, last_departure: u64::MAX, horizon: &|| None };
    let mut pipeline = Pipeline::<(), ()>::new();
    let mut reader = Reader::default();
    reader.admit(vec![entry], NEXT.member(), environment, &mut pipeline);

    let wake_up = reader.begin(&mut pipeline).unwrap().call;
    assert_eq!((wake_up.deaths, Jobs::failing_in(&wake_up)), (0, Some(("pay", "timeout"))));
}

#[test]
fn other_failed_calls_store_no_job_name() {
    let entry = Entry { key: keys::Table::Inbox.key(&alice(), &[&[0; 8]]), call: call(), has_marker: false };
    assert_eq!(after_failure(&entry, "busy").call.failing_job, None);
}

#[test]
fn old_member_recognises_a_listed_wake_up() {
    let entry = failing_wake_up("pay");
    assert_eq!(Listed::new(&entry), Listed::new(&without_job_name(entry)));
}

#[test]
fn journal_finds_steps_by_name_and_number() {
    let mut journal = Journal::new(vec![(Bytes::new(), encoded(&Step { number: 1, ..step() }))]).unwrap();
    let values = ["debit", "mail", "debit"].map(|name| {
        let step = journal.open(name, StepKind::Work).unwrap();
        journal.close(name).unwrap();
        journal.take(&step)
    });
    assert_eq!(values, [None, None, Some("42".into())]);
}

#[test]
fn journal_is_bounded() {
    let mut journal = Journal::default();
    assert!((0..MAX_STEPS).all(|_| journal.has_room() && journal.reserve(&step())));
    assert!(!journal.has_room() && !journal.reserve(&step()));
    assert!(!Journal::default().reserve(&Step { value: vec![0; MAX_JOURNAL_BYTES].into(), ..step() }));
}

#[test]
fn only_the_runner_records_and_only_once() {
    let mut grain = Grain::with(call()).moved();
    assert_eq!(grain.request(NEXT, 0, record()), Stale);
    assert_eq!(grain.request(OLD, 0, Request::Update(step())), Stale);
    assert_eq!([0, 0, 2].map(|steps| grain.request(OLD, steps, record())), [New, Duplicate, Stale]);
}

#[test]
fn end_of_a_job_leaves_nothing() {
    let mut returned = Grain::with(call());
    let mut cancelled = Grain::with(call());
    assert_eq!([returned.request(OLD, 0, record()), returned.request(OLD, 1, Request::Returned(()))], [New, New]);
    assert_eq!(cancelled.request(OLD, 0, record()), New);
    cancelled.change(false, vec![Outgoing::Cancel(LABEL, "pay".into())]);
    for mut grain in [returned, cancelled] {
        assert_eq!(grain.request(OLD, 1, record()), Stale);
        assert_eq!(Runners::new(OLD, NOW).plan(&grain.jobs, &[ID].into(), NOW, &|_| true).abort, [ID]);
        assert_eq!((grain.rows.len(), grain.wake_up), (0, None));
    }
}

#[test]
fn job_for_the_own_grain_starts_in_the_same_turn() {
    let mut grain = Grain { me: OLD, now: NOW, ..Grain::default() };
    let other = StoredCall { name: "bob".into(), ..call() };
    grain.change(false, vec![Outgoing::Send(call()), Outgoing::Send(other.clone())]);
    assert!(grain.jobs.is_claimed(&ID, OLD));
    assert_eq!((grain.sent, grain.wake_up), (vec![other], Some(wall_time::after(NOW, WAKE_INTERVAL))));
}

#[test]
fn next_activation_waits_while_it_hears_the_runner() {
    let mut grain = Grain::with(call()).moved();
    let mut runners = Runners::new(NEXT, NOW);
    grain.now += wall_time::millis(HEARTBEAT_TIMEOUT) + 1;
    assert!(grain.plan(&runners, true).needs_wake_up);
    runners.heard(OLD, NOW + 1);
    assert_eq!(
        grain.plan(&runners, true),
        Plan { next: Some(wall_time::after(grain.now, HEARTBEAT_INTERVAL)), ..Plan::default() }
    );
    assert!(grain.plan(&runners, false).needs_wake_up);

    let last = Message { runner: OLD, request: Some(Request::Heartbeat(Heartbeat::default())), ..Message::default() };
    grain.turn(|jobs, turn| jobs.apply(last, turn));
    assert_eq!(grain.plan(&runners, true), starts());
    assert_eq!(grain.request(OLD, 0, record()), Stale);
}

#[test]
fn failed_attempt_is_retried_after_a_backoff() {
    let mut grain = Grain::with(call());
    let runners = Runners::new(OLD, NOW);
    assert_eq!([0, 0].map(|steps| grain.request(OLD, steps, Request::Failed("timeout".into()))), [New, Stale]);
    assert_eq!(grain.plan(&runners, true), Plan { next: Some(NOW + 1_000), ..Plan::default() });
    grain.now += 1_000;
    assert_eq!(grain.plan(&runners, true), starts());
}

#[test]
fn step_needs_no_plan_but_a_failure_does() {
    let mut grain = Grain::with(call());
    let runners = Runners::new(OLD, NOW);
    let mut planner = Planner::default();
    assert_eq!(planner.plan(&runners, &grain.jobs, NOW, &|_| true), starts());
    grain.request(OLD, 0, record());
    assert!(planner.has_seen(&grain.jobs));
    grain.request(OLD, 1, Request::Failed("timeout".into()));
    assert!(!planner.has_seen(&grain.jobs));
}

#[test]
fn planner_polls_a_runner_after_the_clock_has_gone_back() {
    let grain = Grain::with(call()).moved();
    let runners = Runners::new(NEXT, NOW);
    let mut planner = Planner::default();
    for now in [NOW, NOW - 5_000] {
        assert_eq!(
            planner.plan(&runners, &grain.jobs, now, &|_| true).next,
            Some(wall_time::after(now, HEARTBEAT_INTERVAL))
        );
    }
}

proptest::proptest! {
    /// Several changes may fall between two plans, and more than the map lists.
    #[test]
    fn planner_agrees_with_a_plan_of_all_jobs(inputs in proptest::collection::vec((0..8_u8, 0..12_u8), 0..200)) {
        let mut grain = Grain { me: OLD, now: NOW, ..Grain::default() };
        let runners = Runners::new(OLD, NOW);
        let mut planner = Planner::default();
        let mut running = BTreeSet::new();
        let mut aborted = BTreeSet::new();
        for (input, number) in inputs {
            let job = JobId::from(vec![number; 16]);
            let position = grain.jobs.get(&job).map(|(_, position)| position);
            let request = match (input, position) {
                (0 | 1, None) => {
                    grain.turn(|jobs, turn| jobs.start(StoredCall { id: job, ..call() }, turn).unwrap());
                    continue;
                }
                (0, Some(_)) => record(),
                (1, Some(_)) => Request::Failed("timeout".into()),
                (2, Some(_)) => Request::Discard(()),
                (3 | 4, _) if running.remove(&job) => {
                    aborted.remove(&job);
                    planner.attempt_ended(job);
                    continue;
                }
                _ => {
                    grain.now += u64::from(number) * 50;
                    let expected = runners.plan(&grain.jobs, &running, grain.now, &|_| true);
                    let plan = planner.plan(&runners, &grain.jobs, grain.now, &|_| true);
                    aborted.extend(plan.abort.iter().cloned());
                    assert_eq!(plan.start, expected.start);
                    assert!(plan.abort.iter().all(|job| expected.abort.contains(job)));
                    assert!(expected.abort.iter().all(|job| aborted.contains(job)));
                    assert!(plan.next.unwrap_or(u64::MAX) <= expected.next.unwrap_or(u64::MAX));
                    assert!(plan.next.is_none_or(|next| next > grain.now));
                    running.extend(plan.start);
                    continue;
                }
            };
            let position = position.unwrap_or_default();
            let message = Message { runner: OLD, job, position, request: Some(request), ..Message::default() };
            grain.turn(|jobs, turn| jobs.apply(message, turn));
        }
    }
}

#[test]
fn waiting_job_is_woken_at_its_deadline_or_by_a_save() {
    let mut grain = Grain::with(call());
    let deadline = NOW + 60_000;
    grain.wake_up(Some(deadline), true);
    grain.change(false, vec![]);
    assert_eq!((grain.wake_up, grain.jobs.is_busy(), grain.jobs.is_claimed(&ID, OLD)), (Some(deadline), false, false));
    grain.change(true, vec![]);
    assert_eq!((grain.wake_up, grain.jobs.is_busy()), (Some(wall_time::after(NOW, WAKE_INTERVAL)), true));
}

#[test]
fn rejected_job_sends_its_fallback() {
    let or = StoredCall::new(&alice(), "undo", Bytes::new(), 1);
    let mut grain = Grain::with(StoredCall { or: Some(Box::new(or.clone())), ..call() });
    assert_eq!([grain.request(OLD, 0, record()), grain.request(OLD, 1, Request::Rejected("no".into()))], [New, New]);
    assert_eq!((grain.rows.len(), grain.sent), (0, vec![StoredCall { sent: NOW, ..or }]));
}

#[test]
fn dead_letter_keeps_its_steps_and_counts_them_in_its_key() {
    let mut grain = Grain::with(call());
    assert_eq!([grain.request(OLD, 0, record()), grain.request(OLD, 1, Request::Rejected("no".into()))], [New, New]);
    let letter = grain.dead_letter();
    assert_eq!(letter.key.slice(2..), "chat\0alice\x000123456789abcdef\0\0\0\x01");
    assert!(letter.discard(0).iter().map(|(key, _)| key).eq(grain.rows.keys()));
    assert_eq!(Grain::with(letter.call).jobs.get(&ID).unwrap().1, Position { steps: 1, failures: 0 });
}

#[test]
fn job_that_keeps_crashing_becomes_a_dead_letter() {
    let mut grain = Grain::with(call());
    for member in 0..MAX_DEATHS {
        assert_eq!(grain.request(grain.me, 0, Request::Claim(())), New);
        grain.me = Runner::new(MemberId::new(10 + u128::from(member)), 1);
        grain.wake_up(None, false);
    }
    assert!(grain.jobs.is_empty() && grain.dead_letter().call.refusal.starts_with("DEADLY"));
}

#[test]
fn queue_waits_for_a_crashing_job_on_its_previous_member() {
    let second = Bytes::from_static(b"another id of 16");
    for (crashes, waits) in [(2, false), (3, true)] {
        let mut grain = Grain::with(call());
        for member in 0..crashes {
            grain.me = Runner::new(MemberId::new(10 + member), 1);
            grain.wake_up(None, false);
            assert_eq!(grain.request(grain.me, 0, Request::Claim(())), New);
        }
        let mut grain = grain.moved();
        grain.turn(|jobs, turn| jobs.start(StoredCall { id: second.clone(), ..call() }, turn).unwrap());

        let runners = Runners::new(NEXT, NOW);
        assert_eq!(grain.plan(&runners, true).start.is_empty(), waits, "{crashes} crashes");
        grain.now += 20_000;
        assert_eq!(grain.plan(&runners, true).start, core::slice::from_ref(&second));
    }
}

#[test]
fn number_of_jobs_is_bounded() {
    Grain::default().turn(|jobs, turn| {
        let mut start = |id| jobs.start(StoredCall::new(&alice(), "pay", Bytes::new(), id as u128), turn);
        assert!((0..MAX_JOBS).all(|id| start(id).is_ok()));
        assert_eq!(start(MAX_JOBS), Err(JobError::TooMany));
    });
}

#[test]
fn discard_of_a_failing_job_spares_it_after_its_recovery() {
    let mut grain = Grain::with(call());
    grain.request(OLD, 0, Request::Failed("timeout".into()));
    let position = Position { steps: 0, failures: 1 };
    let message = |request| Message { runner: OLD, job: ID, position, request: Some(request), ..Message::default() };
    assert_eq!(grain.jobs.admit(&message(Request::Discard(())), OLD), New);

    grain.turn(|jobs, turn| jobs.apply(message(Request::Recovered(())), turn));
    assert_eq!(grain.jobs.admit(&message(Request::Discard(())), OLD), Stale);
}

#[test]
fn damaged_step_count_is_discarded_in_a_bounded_commit() {
    let job = Some(Box::new(StoredJob { steps: 2 * MAX_STEPS, ..StoredJob::default() }));
    let damaged = StoredCall { job, ..call() };

    let mut rejected = Grain::with(damaged.clone());
    rejected.request(OLD, 2 * MAX_STEPS, Request::Rejected("no".into()));
    assert_eq!(rejected.dead_letter().discard(0).len(), 1 + MAX_STEPS as usize);

    Grain::with(damaged).turn(|jobs, turn| {
        jobs.apply(Message { job: ID, request: Some(Request::Discard(())), ..Message::default() }, turn);
        assert_eq!(turn.transaction.rows.len(), 2 + MAX_STEPS as usize);
    });
}

#[test]
fn damaged_step_count_does_not_overflow() {
    let job = Some(Box::new(StoredJob { steps: u32::MAX, ..StoredJob::default() }));
    let mut grain = Grain::with(StoredCall { job, ..call() });
    assert_eq!(grain.request(OLD, u32::MAX, record()), New);
    assert_eq!(grain.jobs.get(&ID).unwrap().1.steps, u32::MAX);
}

#[test]
fn time_in_which_a_job_is_held_does_not_expire_it() {
    let mut grain = Grain::with(StoredCall { or: Some(Box::new(call())), ..call() });
    for (failures, is_held) in (0..).zip([true, true, false, false]) {
        assert!(grain.sent.is_empty(), "after {failures} failures");
        let message = Message {
            job: ID,
            position: Position { steps: 0, failures },
            request: Some(Request::Failed("no".into())),
            divergence: Some(Divergence { is_held, ..Divergence::default() }),
            ..Message::default()
        };
        grain.turn(|jobs, turn| jobs.apply(message, turn));
        grain = grain.moved();
        grain.now += wall_time::millis(2 * crate::work::retry::FALLBACK_TIMEOUT);
    }
    assert_eq!(grain.sent.len(), 1);
}
