use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::transaction::job::{Message, Request, Round, Runner};
use crate::transaction::{RowChange, RowScan, StoredCall, StoredJob, Transaction};
use crate::work::concurrency::{MAX_TOTAL_JOBS, share_of_open_jobs};

const START: Duration = Duration::from_secs(1_000);
const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const OLD: Runner = Runner::new(MemberId::new(1), 7);
const NEXT: Runner = Runner::new(MemberId::new(2), 8);

/// An activation whose commits take no time. Each job has one step, which takes the duration of its queue.
struct Grain {
    jobs: Jobs,
    rows: BTreeMap<Bytes, Bytes>,
    scheduler: Scheduler,
    me: Runner,
    now: Duration,
    limit: Limit,
    durations: BTreeMap<&'static str, Duration>,
    running: Vec<(Duration, JobId, BegunStep)>,
    /// The time and the queue of each step.
    steps: Vec<(Duration, String)>,
    sent: u128,
}

impl Grain {
    /// Only the grain has a limit.
    fn new(limit: Limit) -> Self {
        Self {
            jobs: Jobs::default().with_limits(true),
            rows: BTreeMap::new(),
            scheduler: Scheduler::default(),
            me: OLD,
            now: START,
            limit,
            durations: BTreeMap::new(),
            running: Vec::new(),
            steps: Vec::new(),
            sent: 0,
        }
    }

    /// The next activation. The running steps stay claimed.
    fn moved(self) -> Self {
        let (range, _) = Jobs::rows(&smtp());
        let rows = self.rows.range(range).map(|(key, value)| (key.clone(), value.clone())).collect();
        let jobs = Jobs::load(&smtp(), rows).unwrap().with_limits(true);
        Self { jobs, scheduler: Scheduler::default(), me: NEXT, running: Vec::new(), ..self }
    }

    fn turn(&mut self, change: impl FnOnce(&mut Jobs, &mut JobTurn<'_, ()>)) {
        let grain = &smtp();
        let mut transaction = Transaction::default();
        let now = micros(self.now) / 1_000;
        let turn = &mut JobTurn { grain, me: self.me, may_run: true, now, transaction: &mut transaction };
        change(&mut self.jobs, turn);
        self.scheduler.store_steps(&mut self.jobs, turn);
        for (key, change) in transaction.rows {
            match change {
                RowChange::Add(value) | RowChange::Set(value) => self.rows.insert(key, value),
                _ => self.rows.remove(&key),
            };
        }
    }

    fn enqueue(&mut self, queue: &'static str, count: usize, duration: Duration) {
        self.durations.insert(queue, duration);
        for _ in 0..count {
            self.sent += 1;
            let label = Bytes::from_static(b"the label of job");
            let job = Some(Box::new(StoredJob { label, queue: Some(queue.into()), ..StoredJob::default() }));
            let call = StoredCall { job, sent: 5, ..StoredCall::new(&smtp(), "send", "[]".into(), self.sent) };
            self.turn(|jobs, turn| jobs.start(call, turn).unwrap());
        }
    }

    fn run(&mut self, duration: Duration, tick: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.finish_steps();
            self.store_round();
            self.begin_steps();
            self.now += tick;
        }
    }

    fn finish_steps(&mut self) {
        for (_, job, step) in Vec::from_iter(self.running.extract_if(.., |(end, ..)| *end <= self.now)) {
            self.scheduler.finish(&job, step, self.now);
            self.end(&job);
            self.scheduler.remove(&job, self.now);
        }
    }

    fn end(&mut self, job: &JobId) {
        let message = Message { job: job.clone(), request: Some(Request::Returned(())), ..Message::default() };
        self.turn(|jobs, turn| jobs.apply(message, turn));
    }

    /// `None` if it is empty.
    fn read_round(&mut self) -> Option<Round> {
        let limit = self.limit;
        let method = &|queue: Option<&str>| Some(if queue.is_none() { limit } else { Limit::NONE });
        let mut round = self.scheduler.plan(Limits { jobs: &self.jobs, revision: 1, method }, self.me, self.now).round;
        if round.is_empty() {
            return None;
        }
        let scan = |RowScan { keys, limit }| {
            self.rows.range(keys).take(limit).map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        round.set_rows(round.scans(&smtp()).into_iter().map(scan).collect());
        self.scheduler.expect(&round, self.now);
        Some(round)
    }

    fn store_round(&mut self) {
        let Some(round) = self.read_round() else { return };
        let opened = Vec::from_iter(round.jobs().map(|(job, _)| job.clone()));
        self.turn(|jobs, turn| jobs.store_round(round, turn));
        for job in &opened {
            self.scheduler.request(job, self.now);
        }
    }

    fn begin_steps(&mut self) {
        while let Some(job) = self.scheduler.grant(self.now) {
            let step = self.scheduler.begin(&job, self.now).unwrap();
            let queue = self.jobs.get(&job).unwrap().0.queue().unwrap();
            self.steps.push((self.now, queue.into()));
            self.running.push((self.now + self.durations[queue], job, step));
        }
    }

    fn count(&self, queue: &str) -> usize {
        self.steps.iter().filter(|(_, own)| own == queue).count()
    }

    fn max_rate(&self, period: Duration) -> usize {
        let from = |(index, (start, _)): (usize, &(Duration, _))| {
            self.steps.partition_point(|(time, _)| *time < *start + period) - index
        };
        self.steps.iter().enumerate().map(from).max().unwrap()
    }
}

fn smtp() -> ClusterIdentity {
    ClusterIdentity::new("mailer", "smtp")
}

fn concurrency(jobs: usize) -> Limit {
    let mut limit = Limit::NONE;
    limit.concurrency = jobs;
    limit
}

#[test]
fn stored_rows_never_change() {
    type Parts<'a> = &'a [&'a [u8]];

    let mut grain = Grain::new(concurrency(0));
    grain.enqueue("acme", 1, SECOND);
    grain.turn(|jobs, turn| jobs.cancel(b"some other label", turn).unwrap());

    let queue = QueueId::of(Some("acme")).0;
    assert_eq!(u128::from_be_bytes(queue), 337_930_654_780_888_284_014_065_783_828_014_017_962);
    let id = 1_u128.to_be_bytes();
    let call = [b"\x0a\x06mailer\x12\x04smtp\x1a\x04send\x22\x02[]\x2a\x10", &id[..], b"\x30\x05"].concat();
    let rows: [(Parts<'_>, Parts<'_>); 4] = [
        (&[b"QC", b"some other label"], &[b"\x08\x01"]),
        (&[b"QQ", &queue], &[b"\x0a\x04acme\x10\x01\x20\x01\x28\x05"]),
        (&[b"T", &queue, &[0; 8]], &[&call, b"\xb2\x01\x18\x0a\x10the label of job\x22\x04acme"]),
        (&[b"U", b"the label of job", &id], &[&queue, &[0; 12]]),
    ];
    let row = |(key, value): (Parts<'_>, Parts<'_>)| {
        (Bytes::from([b"Jmailer\0smtp\0", &key.concat()[..]].concat()), Bytes::from(value.concat()))
    };
    assert_eq!(grain.rows, rows.map(row).into());
}

#[test]
fn coarse_timer_neither_exceeds_a_rate_nor_slows_it() {
    for tick in [1, 3, 7] {
        let mut grain = Grain::new(Limit::NONE.with_rate(200, SECOND));
        grain.enqueue("a", 700, MILLISECOND);
        grain.run(3 * SECOND, tick * MILLISECOND);
        assert!((198..=200).contains(&grain.max_rate(SECOND)), "{tick}: {}", grain.max_rate(SECOND));
        assert!(grain.count("a") >= 585, "{tick}: {}", grain.count("a"));
    }
}

/// Each tick is one round.
#[test]
fn slow_rounds_do_not_limit_a_queue() {
    let mut grain = Grain::new(concurrency(20));
    grain.enqueue("a", 1_000, MILLISECOND);
    grain.run(10 * SECOND, SECOND);
    let before = grain.count("a");
    grain.run(10 * SECOND, SECOND);
    assert_eq!(grain.count("a") - before, 10 * 20);
}

#[test]
fn slower_of_two_rates_sets_the_pace() {
    let mut grain = Grain::new(Limit::NONE.with_rate(4, 2 * SECOND).with_rate(10, SECOND));
    grain.enqueue("a", 20, MILLISECOND);
    grain.run(4 * SECOND, 5 * MILLISECOND);
    assert_eq!((grain.max_rate(2 * SECOND), grain.count("a")), (4, 8));
}

#[test]
fn queues_take_turns_under_a_rate() {
    let mut grain = Grain::new(Limit::NONE.with_rate(30, SECOND));
    grain.enqueue("large", 500, SECOND);
    grain.run(SECOND, 5 * MILLISECOND);
    let before = grain.count("large");
    grain.enqueue("small", 100, MILLISECOND);
    grain.run(2 * SECOND, 5 * MILLISECOND);
    let shares = [grain.count("large") - before, grain.count("small")];
    assert!(shares.iter().all(|share| (29..=31).contains(share)), "{shares:?}");
}

#[test]
fn queue_with_slow_steps_gets_only_its_share_of_permits() {
    let mut grain = Grain::new(concurrency(8));
    grain.enqueue("fast", 2_000, 20 * MILLISECOND);
    grain.enqueue("slow", 100, SECOND);
    grain.run(3 * SECOND, 5 * MILLISECOND);
    // Four permits each. If the queues only took turns, the slow one would soon hold all eight.
    assert_eq!(grain.count("slow"), 4 * 3);
    assert!(grain.count("fast") >= 4 * 3 * 45, "{}", grain.count("fast"));
}

#[test]
fn claim_of_an_earlier_activation_counts_as_a_permit() {
    let mut grain = Grain::new(concurrency(1));
    grain.enqueue("a", 1, SECOND);
    grain.run(10 * MILLISECOND, MILLISECOND);
    let job = grain.running[0].1.clone();

    let mut grain = grain.moved();
    grain.enqueue("b", 1, SECOND);
    grain.run(5 * SECOND, 10 * MILLISECOND);
    assert_eq!(grain.count("b"), 0);
    grain.end(&job);
    grain.run(10 * MILLISECOND, MILLISECOND);
    assert_eq!(grain.count("b"), 1);
}

#[test]
fn clock_that_is_set_back_delays_by_one_interval_at_most() {
    let mut grain = Grain::new(Limit::NONE.with_rate(1, SECOND));
    grain.enqueue("a", 1, MILLISECOND);
    grain.run(10 * MILLISECOND, MILLISECOND);

    let mut grain = Grain { now: START - 600 * SECOND, ..grain.moved() };
    grain.enqueue("b", 1, MILLISECOND);
    grain.run(SECOND, 10 * MILLISECOND);
    assert_eq!(grain.count("b"), 0);
    grain.run(SECOND / 10, 10 * MILLISECOND);
    assert_eq!(grain.count("b"), 1);
}

#[test]
fn drained_queue_leaves_no_row_after_its_interval() {
    let mut grain = Grain::new(Limit::NONE.with_rate(10, SECOND));
    grain.enqueue("a", 5, MILLISECOND);
    grain.run(3 * SECOND, 10 * MILLISECOND);
    assert_eq!((grain.count("a"), grain.rows.len(), grain.scheduler.queues.len()), (5, 0, 0));
}

/// The counts and the ranking are updated incrementally, so this compares them with the attempts.
#[test]
fn any_sequence_of_calls_keeps_counts_and_limits() {
    let mut grain = Grain::new(concurrency(3));
    for queue in ["a", "b", "c"] {
        grain.enqueue(queue, 1, SECOND);
    }
    grain.store_round();
    let Grain { mut scheduler, mut now, .. } = grain;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut steps = Vec::new();
    for _ in 0..5_000 {
        let number = random.random_range(0..9);
        let job = JobId::copy_from_slice(&u128::to_be_bytes(1 + number));
        now += random.random_range(0..3) * MILLISECOND;
        match random.random_range(0..10) {
            0 => scheduler.add(&job, Some(["a", "b", "c"][number as usize % 3]), number > 5, now),
            1 if number.is_multiple_of(2) => scheduler.suspend(&job, now),
            1 => scheduler.withdraw(&job, now),
            2 => scheduler.revoke(&job, now),
            3 => {
                scheduler.remove(&job, now);
                steps.retain(|(own, _)| *own != job);
            }
            4 | 5 => scheduler.request(&job, now),
            6 | 7 => steps.extend(scheduler.begin(&job, now).map(|step| (job, step))),
            _ => steps.pop().into_iter().for_each(|(job, step)| scheduler.finish(&job, step, now)),
        }
        while scheduler.grant(now).is_some() {}

        let attempts = || scheduler.attempts.values();
        let permits = attempts().filter(|attempt| attempt.has_permit()).count();
        assert_eq!(scheduler.grain.permits, permits);
        assert_eq!(scheduler.grain.grants, attempts().filter(|attempt| attempt.has_grant).count());
        assert_eq!(scheduler.queues.values().map(|queue| queue.meter.permits).sum::<usize>(), permits);
        assert_eq!(scheduler.queues.values().map(|queue| queue.attempts).sum::<usize>(), attempts().count());
        assert!(permits == 3 || permits < 3 && !attempts().any(|attempt| attempt.is_waiting()), "{scheduler:?}");
    }
}

/// After a crash, the job would otherwise wait for the next check of its limits.
#[test]
fn queue_is_not_idle_while_its_round_is_not_stored() {
    let mut grain = Grain::new(Limit::NONE);
    grain.enqueue("tenant", 1, MILLISECOND);
    grain.read_round().unwrap();
    assert_eq!(grain.scheduler.idle_until(&grain.jobs, 1, grain.now), None);
}

#[test]
fn more_than_a_thousand_full_queues_leave_room() {
    let mut open = 0;
    let mut shares = Vec::new();
    while share_of_open_jobs(open) > 0 {
        let share = (0..).find(|own| *own >= share_of_open_jobs(open + own)).unwrap();
        shares.push(share);
        open += share;
    }
    assert_eq!((&shares[..2], open), (&[2_800, 1_024][..], MAX_TOTAL_JOBS));
    assert!(shares.len() > 1_100, "{}", shares.len());
}

#[test]
fn queue_with_its_share_says_so_and_lets_another_run() {
    let mut grain = Grain::new(Limit::NONE);
    grain.enqueue("campaign", 3_000, SECOND);
    grain.enqueue("small", 50, SECOND);
    for _ in 0..150 {
        let Some(round) = grain.read_round() else { continue };
        let opened = Vec::from_iter(round.jobs().map(|(job, _)| job.clone()));
        grain.turn(|jobs, turn| jobs.store_round(round, turn));
        for job in &opened {
            grain.scheduler.suspend(job, grain.now);
        }
    }
    grain.now += 2 * SECOND;
    grain.store_round();
    let listed = grain.jobs.list_queues(&smtp());
    let listed = Vec::from_iter(listed[1..].iter().map(|queue| (queue.open, queue.binding())));
    assert_eq!(listed, [(2_750, Binding::OpenJobs), (50, Binding::None)]);
}

#[test]
fn limits_of_the_grain_rewrite_no_row_of_a_queue() {
    let mut grain = Grain::new(concurrency(1).with_rate(1, 2 * SECOND));
    for queue in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        grain.enqueue(queue, 10, SECOND);
    }
    grain.run(2 * SECOND, 100 * MILLISECOND);
    let row_of_last = |grain: &Grain| grain.jobs.backlog.queues.get(&QueueId::of(Some("h"))).cloned();
    let mut bindings = BTreeSet::new();
    for _ in 0..10 {
        grain.run(SECOND / 2, 100 * MILLISECOND);
        assert_eq!(row_of_last(&grain).unwrap().binding(), Binding::None);
        bindings.insert(grain.jobs.list_queues(&smtp())[8].binding());
    }
    assert!(bindings.contains(&Binding::Concurrency) && bindings.contains(&Binding::Rate), "{bindings:?}");
}
