use alloc::vec;
use alloc::vec::Vec;
use core::hash::BuildHasher as _;
use core::iter::{from_fn, repeat_n};
use core::mem::take;

use proptest::prelude::*;

use super::*;

/// A waiter is the name of its method.
type Controller = Admission<&'static str>;

const ONE_ROW: WorkOutcome = WorkOutcome::Succeeded { rows: 1 };

fn at(milliseconds: u64) -> Timestamp {
    Timestamp::from_millis(milliseconds)
}

fn work(method: &'static str, class: Class) -> Work<'static> {
    let id = MethodId::new(fnv::FnvBuildHasher::default().hash_one(method));
    Work { kind: "kind", method, id, class, deadline: None, is_read: false, is_admitted: false }
}

fn call(method: &'static str, now: u64) -> Work<'static> {
    Work { deadline: Some(Deadline::new(at(now), at(now + 5_000))), ..work(method, Class::Call) }
}

/// Takes all permits that the work can get at once.
fn fill(controller: &mut Controller, now: u64, work: &Work<'_>) -> Vec<Grant> {
    from_fn(|| controller.try_request(at(now), work)).collect()
}

/// A member whose backend completes one commit in each 10 ms, in order.
#[derive(Default)]
struct Member {
    controller: Controller,
    now: u64,
    backend: VecDeque<(&'static str, Grant)>,
    completed: Vec<&'static str>,
    shed: usize,
}

impl Member {
    fn offer(&mut self, work: Work<'static>, count: usize) {
        for _ in 0..count {
            match self.controller.request(at(self.now), &work, 0, work.method) {
                Decision::Granted(grant) => self.backend.push_back((work.method, grant)),
                Decision::Queued(_) => {}
                Decision::Shed => self.shed += 1,
            }
        }
    }

    /// Calls `arrive` before each commit.
    fn run(&mut self, commits: usize, arrive: impl Fn(&mut Self)) {
        for _ in 0..commits {
            arrive(self);
            self.now += 10;
            if let Some((method, grant)) = self.backend.pop_front() {
                self.controller.finish(at(self.now), grant, ONE_ROW);
                self.completed.push(method);
            }
            while let Some((method, grant)) = self.controller.poll(at(self.now)) {
                self.shed += usize::from(grant.is_none());
                self.backend.extend(grant.map(|grant| (method, grant)));
            }
        }
    }

    fn completed(&self, method: &str) -> usize {
        self.completed.iter().filter(|other| **other == method).count()
    }

    fn report(&mut self) -> Report {
        self.controller.report(at(self.now))
    }
}

/// The largest of the last ten among `count` batches, for a backend that completes any number of commits together. A
/// thousand always wait.
fn window_after_batches(class: Class, count: usize, latency: impl Fn(usize) -> u64) -> usize {
    let mut controller = Controller::default();
    let mut now = 0;
    let mut sizes = vec![1_000];
    for _ in 0..count {
        let mut batch = Vec::from_iter(from_fn(|| controller.poll(at(now))?.1));
        for _ in 0..sizes[sizes.len() - 1] {
            if let Decision::Granted(grant) = controller.request(at(now), &work("add", class), 0, "add") {
                batch.push(grant);
            }
        }
        sizes.push(batch.len());
        now += latency(batch.len());
        for grant in batch {
            controller.finish(at(now), grant, ONE_ROW);
        }
    }
    sizes.into_iter().rev().take(10).max().unwrap()
}

#[test]
fn window_opens_for_a_distant_backend() {
    assert_eq!([Class::Call, Class::Background].map(|class| window_after_batches(class, 20, |_| 150)), [1_000; 2]);
}

#[test]
fn window_follows_a_backend_that_becomes_distant() {
    let mut controller = Controller::default();
    let mut in_flight = VecDeque::new();
    for now in 0..8_000 {
        while let Some((_, grant)) = in_flight.pop_front_if(|(end, _)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        let latency = if now < 2_000 { 2 } else { 100 };
        let grants = from_fn(|| controller.try_request(at(now), &work("add", Class::Call))).take(4);
        in_flight.extend(grants.map(|grant| (now + latency, grant)));
    }
    assert_eq!(in_flight.len(), 400);
}

/// A backend that writes a row in each millisecond, in order, and then needs `delay`. Three calls arrive for each row.
#[derive(Default)]
struct Flood {
    controller: Controller,
    now: u64,
    free_at: u64,
    in_flight: BTreeMap<(u64, u64), Grant>,
}

impl Flood {
    /// Returns the commits and their highest latency, both of the last 4 s.
    fn run(&mut self, seconds: u64, delay: impl Fn(u64) -> u64) -> (usize, u64) {
        let end = self.now + 1_000 * seconds;
        let mut latencies = Vec::new();
        while self.now < end {
            self.now += 1;
            let now = at(self.now);
            while let Some(entry) = self.in_flight.first_entry().filter(|entry| entry.key().0 <= self.now) {
                let grant = entry.remove();
                self.controller.finish(now, grant, ONE_ROW);
                latencies.extend((self.now + 4_000 > end).then_some(self.now - grant.began / 1_000));
            }
            let work = call("add", self.now);
            let requests = [(); 3].map(|()| self.controller.request(now, &work, 0, "add"));
            let granted =
                requests.into_iter().filter_map(|it| if let Decision::Granted(it) = it { Some(it) } else { None });
            for grant in granted.chain(from_fn(|| self.controller.poll(now)).filter_map(|(_, grant)| grant)) {
                self.free_at = self.free_at.max(self.now) + 1;
                self.in_flight.insert((self.free_at + delay(self.now), self.free_at), grant);
            }
        }
        (latencies.len(), latencies.into_iter().max().unwrap())
    }
}

#[test]
fn lasting_flood_does_not_raise_the_baseline() {
    let (commits, latency) = Flood::default().run(60, |_| 0);
    assert!(commits > 3_900 && latency < 600, "{commits} commits, {latency} ms");
}

#[test]
fn flood_of_slow_commits_stays_overloaded() {
    let mut flood = Flood::default();
    flood.run(25, |_| 400);
    let is_overloaded = |_: &u64| {
        flood.run(1, |_| 400);
        flood.controller.is_overloaded(at(flood.now), &call("add", flood.now))
    };
    assert_eq!((0..30).filter(is_overloaded).count(), 30);
}

#[test]
fn queue_gets_fewer_permits_if_its_timeout_is_tight() {
    let permits = |timeout: u64| {
        let mut controller = Controller::default();
        let urgent = |now| Work { deadline: Some(Deadline::new(at(now), at(now + timeout))), ..call("urgent", now) };
        for now in (0..4_000).step_by(100) {
            let works = [urgent(now); 50].into_iter().chain([call("add", now); 200]);
            for grant in Vec::from_iter(works.map(|work| controller.force(at(now), &work))) {
                controller.finish(at(now + 100), grant, ONE_ROW);
            }
        }
        // An older permit rules out a burst.
        controller.force(at(4_000), &urgent(4_000));
        fill(&mut controller, 4_030, &urgent(4_030)).len()
    };
    assert!(permits(300) < permits(400) * 2 / 3, "{} and {}", permits(300), permits(400));
}

#[test]
fn baseline_follows_a_gradual_change_during_a_flood() {
    let mut flood = Flood::default();
    let (commits, _) = flood.run(40, |now| (now / 20).min(600));
    assert!(commits > 1_500, "{commits}");
    let (commits, latency) = flood.run(15, |_| 0);
    assert!(commits > 3_900 && latency < 600, "{commits} commits, {latency} ms");
}

/// A backend with connections for queries. A read is cancelled at its deadline, but keeps its connection.
struct Queries {
    /// A waiter is its deadline.
    controller: Admission<u64>,
    now: u64,
    timeout: u64,
    free_at: Vec<u64>,
    waiting: VecDeque<(u64, WaiterId)>,
    running: Vec<(u64, Grant, WorkOutcome)>,
    outcomes: Outcomes,
}

#[derive(Debug, Default)]
struct Outcomes {
    succeeded: u64,
    shed: u64,
    timed_out: u64,
}

impl Queries {
    fn new(connections: usize, timeout: u64) -> Self {
        let controller = Admission::with_connections(connections);
        let free_at = vec![0; connections];
        let outcomes = Outcomes::default();
        Self { controller, now: 0, timeout, free_at, waiting: VecDeque::new(), running: Vec::new(), outcomes }
    }

    /// A read arrives in each `interval`. `end_of` gets the time at which a query has its connection.
    fn run(&mut self, seconds: u64, interval: u64, end_of: impl Fn(u64) -> u64) -> Outcomes {
        for _ in 0..1_000 * seconds {
            self.now += 1;
            if self.now.is_multiple_of(interval) {
                self.request(&end_of);
            }
            while let Some((_, id)) = self.waiting.pop_front_if(|(deadline, _)| *deadline <= self.now) {
                self.outcomes.timed_out += u64::from(self.controller.cancel(at(self.now), id).is_some());
            }
            while let Some(position) = self.running.iter().position(|(end, ..)| *end <= self.now) {
                let (_, grant, outcome) = self.running.remove(position);
                self.controller.finish(at(self.now), grant, outcome);
                self.outcomes.succeeded += u64::from(outcome == ONE_ROW);
                self.outcomes.timed_out += u64::from(outcome != ONE_ROW);
                self.poll(&end_of);
            }
            self.poll(&end_of);
        }
        take(&mut self.outcomes)
    }

    fn request(&mut self, end_of: impl Fn(u64) -> u64) {
        let end = self.now + self.timeout;
        let read = Work { deadline: Some(Deadline::new(at(self.now), at(end))), is_read: true, ..call("report", 0) };
        match self.controller.request(at(self.now), &read, 0, end) {
            Decision::Granted(grant) => self.begin(grant, end, end_of),
            Decision::Queued(id) => self.waiting.push_back((end, id)),
            Decision::Shed => self.outcomes.shed += 1,
        }
    }

    fn poll(&mut self, end_of: impl Fn(u64) -> u64) {
        while let Some((deadline, grant)) = self.controller.poll(at(self.now)) {
            match grant {
                Some(grant) => self.begin(grant, deadline, &end_of),
                None => self.outcomes.shed += 1,
            }
        }
    }

    fn begin(&mut self, grant: Grant, deadline: u64, end_of: impl Fn(u64) -> u64) {
        let free_at = self.free_at.iter_mut().min().unwrap();
        *free_at = end_of(self.now.max(*free_at));
        let outcome = if *free_at < deadline { ONE_ROW } else { WorkOutcome::Other };
        self.running.push((deadline.min(*free_at), grant, outcome));
    }
}

#[test]
fn flood_of_slow_queries_is_shed() {
    for timeout in [1_000, 2_500, 5_000, 30_000] {
        for time in (100..=1_500).step_by(100).filter(|time| 4 * time <= timeout) {
            let mut queries = Queries::new(8, timeout);
            queries.run(15, time / 24, |begin| begin + time);
            let outcomes = queries.run(15, time / 24, |begin| begin + time);
            let capacity = 8 * 15_000 / time;
            let is_shed = 20 * outcomes.timed_out <= outcomes.shed;
            assert!(is_shed && outcomes.succeeded >= capacity * 4 / 5, "{time} of {timeout} ms: {outcomes:?}");
        }
    }
}

#[test]
fn call_that_has_begun_keeps_its_place_in_a_full_queue() {
    let mut member = Member::default();
    member.run(700, |member| member.offer(call("add", member.now), 10));
    member.offer(call("add", member.now), 100);
    let sheds = |is_admitted| {
        let work = Work { is_admitted, ..call("add", member.now) };
        member.controller.sheds(at(member.now), &work, 0)
    };
    assert_eq!([false, true].map(sheds), [true, false]);
}

#[test]
fn queries_that_have_become_slow_are_shed() {
    let mut queries = Queries::new(8, 1_000);
    queries.run(5, 4, |begin| begin + 1);
    queries.run(5, 4, |begin| begin + 100);
    let outcomes = queries.run(10, 4, |begin| begin + 100);
    assert!(outcomes.succeeded >= 790 && outcomes.timed_out == 0, "{outcomes:?}");
}

#[test]
fn queries_that_have_waited_for_a_lock_are_not_shed() {
    let outcomes =
        Queries::new(8, 5_000).run(10, 10, |begin| if begin < 1_000 { begin + 2 } else { begin.max(4_500) + 2 });
    assert_eq!([outcomes.shed, outcomes.timed_out], [0, 0]);
}

#[test]
fn slow_queries_get_the_connections_of_a_large_pool() {
    let fast_at_first = |begin: u64| begin + (begin.saturating_sub(2_000) / 5).clamp(2, 1_000);
    let sometimes_fast = |begin: u64| begin + if begin.is_multiple_of(17) { 2 } else { 1_000 };
    let outcomes =
        [Queries::new(100, 5_000).run(30, 16, fast_at_first), Queries::new(100, 5_000).run(30, 16, sometimes_fast)];
    assert!(outcomes.iter().all(|it| it.shed + it.timed_out == 0), "{outcomes:?}");
}

#[test]
fn queue_that_a_stall_has_left_is_no_baseline() {
    let mut controller = Controller::default();
    let mut waiting = 0;
    let mut in_flight = VecDeque::new();
    // The backend completes as many commits as arrive, so it never catches up by itself. Other members would use any
    // capacity that these left.
    let mut free_at = 2_000;
    for now in (0..20_000).step_by(10) {
        while let Some((_, grant)) = in_flight.pop_front_if(|(end, _)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        waiting += 1;
        while waiting > 0
            && let Some(grant) = controller.try_request(at(now), &work("add", Class::Call))
        {
            waiting -= 1;
            free_at = free_at.max(now) + 10;
            in_flight.push_back((free_at, grant));
        }
    }
    assert_eq!(controller.window.allowed_latency(Class::Call, work::LONG_TIMEOUT), work::TARGET_MICROS);
}

#[test]
fn batches_that_grow_slower_do_not_open_the_window() {
    let size = window_after_batches(Class::Call, 60, |size| 10 * size as u64);
    assert!((50..100).contains(&size), "{size}");
}

#[test]
fn flood_keeps_the_backend_busy_and_both_queues_short() {
    let mut member = Member::default();
    member.run(1_000, |member| member.offer(call("add", member.now), 10));
    assert_eq!(member.completed("add"), 1_000);
    assert!(member.backend.len() < 70);
    let report = member.report();
    assert!(report.overloaded_for.is_some());
    assert!(matches!(report.queues[..], [QueueReport { is_shedding: true, waiting: ..=30, .. }]), "{report:?}");

    member.run(2_000, |_| {});
    assert_eq!(member.report(), Report { window: 16, overloaded_for: None, queues: Vec::new() });
    member.controller.tick(at(member.now), Duration::ZERO);
    assert!(!member.controller.is_limiting());
}

#[test]
fn burst_that_fits_its_deadline_is_not_shed() {
    let mut member = Member::default();
    member.offer(call("add", 0), 480);
    member.run(480, |_| {});
    assert_eq!([member.completed("add"), member.shed], [480, 0]);
}

#[test]
fn shrinking_window_is_no_overload() {
    let mut waiters = waiters::Waiters::new();
    for number in 0..60 {
        waiters.insert(number, Waiter::new(0, &call("add", 0), 0, ()));
    }
    let misses_deadline = |completed| {
        let mut round = round::Round::begin(500_000, 60, 60.0, false);
        round.admitted = 10;
        round.slow = completed;
        round.missed_timeout(1_500_000, 1_000_000, &waiters).is_some()
    };
    assert_eq!([10, 50].map(misses_deadline), [true, false]);
}

#[test]
fn slow_start_does_not_shed_a_burst_with_a_long_timeout() {
    let patient = |now| Work { deadline: Some(Deadline::new(at(now), at(now + 60_000))), ..call("add", now) };
    let mut member = Member::default();
    member.offer(patient(0), 2_000);
    // At the pace of these 4 s, the burst would take 100 s.
    member.run(80, |member| {
        member.offer(patient(member.now), 1);
        member.now += 40;
    });
    member.run(2_000, |_| {});
    assert_eq!([member.completed("add"), member.shed], [2_080, 0]);
}

#[test]
fn outage_is_no_overload() {
    let mut member = Member::default();
    for _ in 0..100 {
        member.offer(call("add", member.now), 1);
        member.now += 30;
        while let Some((method, probe)) = member.controller.poll(at(member.now)) {
            member.backend.push_back((method, probe.unwrap()));
        }
    }
    assert_eq!(member.report().overloaded_for, None);
    member.run(100, |_| {});
    assert_eq!([member.completed("add"), member.shed], [100, 0]);
}

/// The backend completes 100 calls a second, and twice as many arrive. Each has waited 300 ms for its grain. The drain
/// at the start of a period delays the rounds, so the flood begins at each point of one.
#[test]
fn calls_do_not_begin_too_late_at_the_start_of_a_flood() {
    for start in (4_000..8_000).step_by(100) {
        let mut controller = Admission::default();
        let mut backend = VecDeque::<(u64, Grant)>::new();
        let mut late = 0;
        let mut in_time = 0;
        for now in (start..start + 5_000).step_by(10) {
            if let Some((deadline, grant)) = backend.pop_front() {
                controller.finish(at(now), grant, ONE_ROW);
                late += usize::from(now > deadline);
                in_time += usize::from(now <= deadline);
            }
            let deadline = now + 700;
            let urgent = Work { deadline: Some(Deadline::new(at(now - 300), at(deadline))), ..call("add", now) };
            for _ in 0..2 {
                if let Decision::Granted(grant) = controller.request(at(now), &urgent, 0, deadline) {
                    backend.push_back((deadline, grant));
                }
            }
            let polled = from_fn(|| controller.poll(at(now)));
            backend.extend(polled.filter_map(|(deadline, grant)| Some((deadline, grant?))));
        }
        assert!(late == 0 && in_time >= 450, "{late} late and {in_time} in time, from {start} ms");
    }
}

/// The backend needs 70 ms for a commit, so the floor of the window takes over a second. The late call has 900 ms left.
#[test]
fn flood_begins_no_late_call_at_the_floor_of_the_window() {
    let late_call_begins = |is_flood: bool| {
        let mut controller = Controller::default();
        let start = 6_000;
        let floor = fill(&mut controller, start, &call("add", start));
        let end = start + 70 * floor.len() as u64;
        controller.request(at(start), &call("add", end + 900 - 5_000), 0, "late");
        controller.request(at(start), &call("add", start), 0, "newer");
        for (grant, now) in floor.into_iter().zip((start + 70..).step_by(70)) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        if is_flood {
            controller.window.baseline.note_excess();
        }
        from_fn(|| controller.poll(at(end))).any(|(name, grant)| name == "late" && grant.is_some())
    };
    assert_eq!([false, true].map(late_call_begins), [true, false]);
}

/// After a stall of 700 ms, the backend needs a millisecond for each commit. The calls reach the queue before that
/// stall ends, or after it.
#[test]
fn stall_does_not_make_waiting_calls_late() {
    for arrival in [800, 802] {
        let mut controller = Controller::default();
        let first = controller.force(at(0), &call("add", 0));
        controller.finish(at(1), first, ONE_ROW);
        let urgent = Work { deadline: Some(Deadline::new(at(100), at(1_100))), ..call("add", 100) };
        let mut backend = VecDeque::from(fill(&mut controller, 100, &urgent));
        for now in 800..900 {
            if now == arrival {
                backend.extend(fill(&mut controller, now, &urgent));
                for _ in 0..50 {
                    assert!(matches!(controller.request(at(now), &urgent, 0, "add"), Decision::Queued(_)));
                }
                let newer = Work { deadline: Some(Deadline::new(at(now), at(now + 1_000))), ..urgent };
                controller.request(at(now), &newer, 0, "newer");
            }
            let Some(grant) = backend.pop_front() else { break };
            controller.finish(at(now + 1), grant, ONE_ROW);
            backend.extend(from_fn(|| controller.poll(at(now + 1))).map(|(_, grant)| grant.unwrap()));
        }
        assert!(controller.backlogged.is_empty());
    }
}

/// The backend needs 10 ms for a commit. A burst has 400 ms left, which is too little for its last calls.
#[test]
fn late_call_is_shed_only_for_a_newer_one() {
    let is_shed = |has_newer: bool| {
        let urgent = |now| Work { deadline: Some(Deadline::new(at(now), at(now + 1_000))), ..call("add", now) };
        let mut member = Member { now: 600, ..Member::default() };
        member.offer(urgent(0), 65);
        member.offer(urgent(member.now), usize::from(has_newer));
        member.run(40, |_| {});
        member.shed > 0
    };
    assert_eq!([false, true].map(is_shed), [false, true]);
}

#[test]
fn lock_does_not_make_waiting_calls_late() {
    let mut controller = Controller::default();
    let urgent = Work { deadline: Some(Deadline::new(at(100), at(1_100))), ..call("add", 100) };
    let locked = controller.force(at(100), &urgent);
    let fast = controller.force(at(790), &urgent);
    controller.finish(at(791), fast, ONE_ROW);
    let held = fill(&mut controller, 800, &urgent);
    controller.request(at(800), &urgent, 0, "waits");
    let newer = Work { deadline: Some(Deadline::new(at(800), at(1_800))), ..urgent };
    controller.request(at(800), &newer, 0, "newer");
    controller.finish(at(801), locked, ONE_ROW);
    controller.finish(at(801), held[0], WorkOutcome::Other);
    assert!(matches!(controller.poll(at(801)), Some(("waits", Some(_)))));
}

#[test]
fn flood_of_calls_leaves_half_to_background_work() {
    let mut member = Member::default();
    member.offer(work("remind", Class::Background), 1_000);
    member.run(1_000, |member| member.offer(call("add", member.now), 10));
    assert!((450..=550).contains(&member.completed("remind")), "{}", member.completed("remind"));
}

#[test]
fn backlog_does_not_match_a_burst_of_calls() {
    let mut member = Member::default();
    member.offer(work("remind", Class::Background), 1_000);
    member.run(300, |_| {});
    member.offer(call("add", member.now), 15);
    member.offer(call("set", member.now), 15);
    member.run(10, |_| {});
    assert_eq!(member.backend.iter().filter(|(method, _)| *method == "remind").count(), window::FLOOR as usize);
}

/// After 2 s, commits take 1.2 s. Most calls have a timeout of 1 s, and the others come only every 5 s.
#[test]
fn calls_that_cannot_wait_for_slow_commits_are_no_overload() {
    let mut controller = Controller::default();
    let mut in_flight = VecDeque::new();
    for now in (0..12_000).step_by(20) {
        while let Some((_, grant)) = in_flight.pop_front_if(|(end, _)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        let urgent = Work { deadline: Some(Deadline::new(at(now), at(now + 1_000))), ..call("urgent", now) };
        let mut granted = Vec::new();
        for work in [urgent; 20].into_iter().chain((now % 5_000 == 0).then(|| call("add", now))) {
            if let Decision::Granted(grant) = controller.request(at(now), &work, 0, work.method) {
                granted.push(grant);
            }
        }
        granted.extend(from_fn(|| controller.poll(at(now))).filter_map(|(_, grant)| grant));
        let latency = if now < 2_000 { 10 } else { 1_200 };
        in_flight.extend(granted.into_iter().map(|grant| (now + latency, grant)));
        assert!(!controller.window.baseline.calls_exceed_capacity(), "at {now} ms");
    }
}

/// After 2 s, commits take 1.2 s. All calls have a timeout of 1 s.
#[test]
fn shedding_for_slow_commits_is_not_reported_as_overload() {
    let mut controller = Controller::default();
    let mut in_flight = VecDeque::new();
    for now in (0..10_000).step_by(5) {
        while let Some((_, grant)) = in_flight.pop_front_if(|(end, _)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        let urgent = Work { deadline: Some(Deadline::new(at(now), at(now + 1_000))), ..call("urgent", now) };
        let decision = controller.request(at(now), &urgent, 0, "urgent");
        let granted = if let Decision::Granted(grant) = decision { Some(grant) } else { None };
        let polled = from_fn(|| controller.poll(at(now))).filter_map(|(_, grant)| grant);
        let latency = if now < 2_000 { 10 } else { 1_200 };
        in_flight.extend(polled.chain(granted).map(|grant| (now + latency, grant)));
        assert_eq!(controller.report(at(now)).overloaded_for, None, "at {now} ms");
    }
}

/// One grain. It commits one batch at a time, and a row takes 5 ms.
#[derive(Default)]
struct HotGrain {
    controller: Admission<()>,
    mailbox: VecDeque<Work<'static>>,
    /// Here and below, a call is its deadline.
    waiting: Option<(u64, WaiterId)>,
    next_batch: Vec<(u64, Grant)>,
    batch: Vec<(u64, Grant)>,
    end_of_batch: u64,
}

impl HotGrain {
    fn receive(&mut self, now: u64, method: &'static str, timeout: u64, calls: usize) {
        let work = Work { deadline: Some(Deadline::new(at(now), at(now + timeout))), ..call(method, now) };
        self.mailbox.extend(repeat_n(work, calls));
    }

    /// Returns the calls that succeed in this millisecond.
    fn step(&mut self, now: u64) -> usize {
        let committed = if self.end_of_batch <= now { take(&mut self.batch) } else { Vec::new() };
        for (_, grant) in &committed {
            self.controller.finish(at(now), *grant, ONE_ROW);
            self.poll(now);
        }
        self.poll(now);
        self.request(now);
        if self.batch.is_empty() {
            self.batch = take(&mut self.next_batch);
            self.end_of_batch = now + 5 * self.batch.len() as u64;
        }
        committed.iter().filter(|(deadline, _)| now < *deadline).count()
    }

    fn poll(&mut self, now: u64) {
        if let Some(((), grant)) = self.controller.poll(at(now)) {
            let (deadline, _) = self.waiting.take().unwrap();
            self.next_batch.extend(grant.map(|grant| (deadline, grant)));
        }
    }

    fn request(&mut self, now: u64) {
        if let Some((_, id)) = self.waiting.take_if(|(deadline, _)| *deadline <= now + 100) {
            self.controller.cancel(at(now), id);
        }
        while self.waiting.is_none()
            && let Some(work) = self.mailbox.pop_front()
        {
            let end = work.deadline.unwrap().end / 1_000;
            match self.controller.request(at(now), &work, self.mailbox.len(), ()) {
                Decision::Granted(grant) => self.next_batch.push((end, grant)),
                Decision::Queued(id) => self.waiting = Some((end, id)),
                Decision::Shed => {}
            }
        }
    }
}

/// The flood begins with a stall. The pause before a large batch looks like a slower backend, and the queue is empty
/// between two calls.
#[test]
fn flood_of_a_hot_grain_keeps_its_goodput() {
    for timeout in [1_000, 2_000, 5_000] {
        for stall in [0, 1_000, 2_000, 4_000] {
            let mut grain = HotGrain::default();
            let mut successes = Vec::new();
            for now in 0..30_000 {
                let calls = if now < 3_000 { usize::from(now % 6 == 0) } else { 2 };
                grain.receive(now, "add", timeout, calls);
                successes.push(grain.step(now));
                grain.end_of_batch += if now == 3_000 { stall } else { 0 };
            }
            let goodput = successes[20_000..].iter().sum::<usize>() / 10;
            assert!(goodput >= 160, "{goodput} of 200 per second, with {timeout} ms and a stall of {stall} ms");
        }
    }
}

/// The flood mostly waits behind a call of the other method, and not in its own queue.
#[test]
fn hot_grain_with_two_methods_keeps_its_goodput() {
    let mut goodputs = Vec::new();
    for calls in 1..=3 {
        for interval in [50, 100, 200] {
            let mut grain = HotGrain::default();
            let mut successes = Vec::new();
            for now in 0..40_000 {
                grain.receive(now, "add", 5_000, if now < 3_000 { usize::from(now % 7 == 0) } else { calls });
                grain.receive(now, "import", 30_000, usize::from(now % interval == 0));
                successes.push(grain.step(now));
            }
            goodputs.push(successes[20_000..].iter().sum::<usize>() / 20);
        }
    }
    let mean = goodputs.iter().sum::<usize>() / goodputs.len();
    assert!(mean >= 180 && goodputs.iter().all(|goodput| *goodput >= 140), "{goodputs:?} of 200 per second");
}

/// After 10 s, the backend has only three quarters of the capacity that the calls need.
#[test]
fn loss_of_capacity_keeps_the_goodput_of_short_timeouts() {
    let mut controller = Admission::default();
    let mut in_flight = VecDeque::<(u64, u64, Grant)>::new();
    let mut free_at = 0;
    let mut in_time = 0;
    for now in 0..20_000 {
        while let Some((_, deadline, grant)) = in_flight.pop_front_if(|(end, ..)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
            in_time += u64::from(now >= 10_000 && now <= deadline);
        }
        let deadline = now + 1_000;
        let urgent = Work { deadline: Some(Deadline::new(at(now), at(deadline))), ..call("add", now) };
        let decision = now.is_multiple_of(6).then(|| controller.request(at(now), &urgent, 0, deadline));
        let granted = if let Some(Decision::Granted(grant)) = decision { Some((deadline, grant)) } else { None };
        let polled = from_fn(|| controller.poll(at(now))).filter_map(|(deadline, grant)| Some((deadline, grant?)));
        for (deadline, grant) in polled.chain(granted) {
            free_at = free_at.max(now) + if now < 10_000 { 1 } else { 8 };
            in_flight.push_back((free_at, deadline, grant));
        }
    }
    assert!(in_time >= 1_250 * 9 / 10, "{in_time} of 1,250");
}

#[test]
fn flood_leaves_more_than_half_to_another_method() {
    let mut member = Member::default();
    let arrive = |member: &mut Member| {
        member.offer(call("flood", member.now), 5);
        member.offer(call("add", member.now), usize::from(member.now % 50 < 30));
    };
    member.run(1_000, |member| member.offer(call("flood", member.now), 5));
    member.run(3_000, arrive);
    let completed = member.completed("add");
    assert!(completed >= 1_700, "{completed} of 1,800");
}

#[test]
fn pause_raises_only_the_target_of_calls() {
    let mut controller = Controller::default();
    for (begin, end) in [(0, 5), (5, 10), (10, 1_010)] {
        for grant in fill(&mut controller, begin, &work("import", Class::Background)) {
            controller.finish(at(end), grant, ONE_ROW);
        }
    }
    assert_eq!(controller.window.allowed_latency(Class::Call, work::LONG_TIMEOUT), 2_000_000);
    assert_eq!(controller.window.background_target(), 50_000);
}

#[test]
fn thrashing_ends_a_suspicion() {
    let suspected_after = |outcome| {
        let mut controller = Controller::default();
        let baseline = &mut controller.window.baseline;
        baseline.record(10_000, 10_000, 1);
        baseline.record(1_010_000, 1_000_000, 1);
        let grant = controller.force(at(1_010), &call("add", 1_010));
        controller.finish(at(1_260), grant, outcome);
        controller.window.baseline.suspected
    };
    assert_eq!([WorkOutcome::Other, WorkOutcome::Thrashing].map(suspected_after), [1_000_000, 0]);
}

#[test]
fn thrashing_does_not_keep_the_window_open() {
    let mut controller = Controller::default();
    let mut round = |now, outcome| {
        let grants = fill(&mut controller, now, &call("add", now));
        for grant in &grants {
            controller.finish(at(now + 100), *grant, outcome);
        }
        grants.len()
    };
    let open = (0..5).fold(0, |_, number| round(100 * number, ONE_ROW));
    let closed = (5..50).fold(0, |_, number| round(100 * number, WorkOutcome::Thrashing));
    assert!(open > 100 && closed < 20, "{open} and then {closed} permits");
}

#[test]
fn overtaken_commits_are_no_latency_samples() {
    let mut controller = Controller::default();
    let mut slow = VecDeque::new();
    for now in (0..10_000).step_by(10) {
        while let Some((_, grant)) = slow.pop_front_if(|(end, _)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        if let Decision::Granted(grant) = controller.request(at(now), &call("audit", now), 0, "audit") {
            slow.push_back((now + 1_500, grant));
        }
        slow.extend(from_fn(|| controller.poll(at(now))).filter_map(|(_, grant)| Some((now + 1_500, grant?))));
        let fast = controller.force(at(now), &call("add", now));
        controller.finish(at(now + 2), fast, ONE_ROW);
        assert!(!controller.window.baseline.calls_exceed_capacity(), "at {now} ms");
        assert_eq!(controller.window.baseline.highest(), 2_000, "at {now} ms");
    }
}

/// Its calls wait in its mailbox, and it has no waiter while it reads their keys.
#[test]
fn flood_of_a_hot_grain_is_shed() {
    let mut member = Member::default();
    member.run(500, |member| {
        let is_reading = member.now % 500 < 150;
        while !is_reading && member.report().queues.iter().all(|queue| queue.waiting == 0) {
            let oldest = call("add", member.now.saturating_sub(2_000));
            match member.controller.request(at(member.now), &oldest, 1_000, "add") {
                Decision::Granted(grant) => member.backend.push_back(("add", grant)),
                Decision::Queued(_) => {}
                Decision::Shed => return member.shed += 1,
            }
        }
    });
    assert!(member.shed > 0);
}

/// After 6 s, the backend has only two fifths of the capacity that the calls need.
#[test]
fn loss_of_capacity_causes_shedding() {
    let mut controller = Controller::default();
    let mut in_flight = VecDeque::new();
    let mut free_at = 0;
    for now in (0..16_000).step_by(4) {
        while let Some((_, grant)) = in_flight.pop_front_if(|(end, _)| *end <= now) {
            controller.finish(at(now), grant, ONE_ROW);
        }
        let granted = match controller.request(at(now), &call("add", now), 0, "add") {
            Decision::Granted(grant) => Some(grant),
            Decision::Queued(_) => None,
            Decision::Shed => return assert!(now > 6_000, "shed at {now} ms"),
        };
        for grant in from_fn(|| controller.poll(at(now))).filter_map(|(_, grant)| grant).chain(granted) {
            free_at = free_at.max(now) + if now < 6_000 { 2 } else { 10 };
            in_flight.push_back((free_at, grant));
        }
    }
    panic!("no call was shed");
}

#[test]
fn new_member_recognizes_a_loss_of_capacity() {
    let mut mean = demand::MeanLatency::default();
    for now in 1..=1_000 {
        mean.record(1_000 * now, 2_000, 1, 2_000);
    }
    for now in (1_010..4_000).step_by(10) {
        mean.record(1_000 * now, 600_000, 1, 2_000);
    }
    assert_eq!(mean.lowest, 0);
}

#[test]
fn backlog_leaves_room_for_calls_and_other_methods() {
    let mut member = Member::default();
    member.offer(work("remind", Class::Background), 1_000);
    member.run(500, |_| {});
    member.offer(work("pay", Class::Background), 1);
    member.offer(call("add", member.now), 10);
    member.run(30, |_| {});
    assert_eq!([member.completed("pay"), member.completed("add")], [1, 10]);
}

#[test]
fn slow_method_neither_blocks_others_nor_takes_their_window() {
    let mut controller = Controller::default();
    assert_eq!(fill(&mut controller, 0, &call("slow", 0)).len(), 16);
    for now in 0..100 {
        let grant = controller.try_request(at(now), &call("fast", now)).unwrap();
        controller.finish(at(now + 1), grant, ONE_ROW);
    }
    assert_eq!(fill(&mut controller, 100, &call("slow", 100)), []);
    assert_eq!(controller.limited(), call("slow", 0).id.bit());
}

#[test]
fn probe_that_overtakes_stuck_work_reopens_the_queue() {
    let mut controller = Controller::default();
    let stuck = fill(&mut controller, 0, &call("add", 0));
    for waiter in ["older", "newer"] {
        assert!(matches!(controller.request(at(0), &call("add", 0), 0, waiter), Decision::Queued(_)));
    }
    assert_eq!(controller.poll(at(249)), None);
    let Some(("newer", Some(probe))) = controller.poll(at(250)) else { panic!("the newest waiter is no probe") };
    controller.finish(at(251), probe, ONE_ROW);
    assert!(matches!(controller.poll(at(251)), Some(("older", Some(_)))));
    assert_eq!(fill(&mut controller, 251, &call("add", 251)).len(), stuck.len());
}

#[test]
fn probes_pass_stuck_work_that_keeps_arriving() {
    let mut controller = Controller::default();
    fill(&mut controller, 0, &call("add", 0));
    for waiter in ["stuck", "healthy", "healthy", "stuck", "stuck"] {
        controller.request(at(0), &call("add", 0), 0, waiter);
    }
    let probes = [250, 500].map(|now| controller.poll(at(now)).unwrap().0);
    assert_eq!(probes, ["stuck", "healthy"]);
}

#[test]
fn stuck_commit_does_not_prolong_a_drain() {
    let mut member = Member::default();
    member.run(399, |member| member.offer(call("add", member.now), 10));
    // The drain begins with the next commit, and the one after that never ends.
    member.backend.remove(1);
    member.run(200, |member| member.offer(call("add", member.now), 10));
    assert!(member.completed("add") >= 580, "{}", member.completed("add"));
}

#[test]
fn drain_ends_although_its_commit_waits_for_other_members() {
    let mut member = Member::default();
    member.run(400, |member| member.offer(call("add", member.now), 10));
    while member.backend.iter().any(|(_, grant)| grant.began < 4_000_000) {
        member.run(1, |member| member.offer(call("add", member.now), 10));
    }
    let Member { mut controller, now, backend, .. } = member;
    assert_eq!(backend.len(), 1);
    assert!(controller.poll(at(now + 240)).is_none());

    let resumed = from_fn(|| controller.poll(at(now + 250))).filter_map(|(_, grant)| grant).count();
    assert!(resumed >= 16, "{resumed}");
}

#[test]
fn slow_drain_does_not_shrink_the_window() {
    let mut member = Member::default();
    member.run(400, |member| member.offer(call("add", member.now), 10));
    let Member { mut controller, mut now, backend, .. } = member;
    let before = controller.window.size(now * 1_000);
    for (_, grant) in backend.into_iter().take(25) {
        now += 40;
        controller.finish(at(now), grant, ONE_ROW);
    }
    assert!(controller.window.size(now * 1_000) >= 0.9 * before);
}

#[test]
fn queue_with_a_backlog_joins_the_drain_of_a_flood() {
    let mut member = Member::default();
    member.run(300, |member| member.offer(call("add", member.now), 10));
    member.offer(call("burst", member.now), 1);
    member.run(95, |member| member.offer(call("add", member.now), 10));
    member.offer(call("burst", member.now), 100);
    member.run(35, |member| member.offer(call("add", member.now), 10));
    assert!(member.backend.iter().all(|(_, grant)| grant.began < 4_000_000));
}

/// The suspected baseline after some half seconds, each with this many commits of this latency.
fn suspicion_after(intervals: impl IntoIterator<Item = (u64, u64)>) -> u64 {
    suspicion_with_waiters(intervals.into_iter().map(|(commits, latency)| (commits, latency, 0.0)))
}

/// The same, and the rows that wait for a permit change steadily to this number.
fn suspicion_with_waiters(intervals: impl IntoIterator<Item = (u64, u64, f32)>) -> u64 {
    let mut baseline = baseline::Baseline::default();
    let mut now = 1_000_000;
    for (commits, latency, waiting_rows) in intervals {
        let earlier = baseline.waiting_rows();
        for commit in 1..=commits {
            baseline.set_waiting_rows(earlier + (waiting_rows - earlier) * commit as f32 / commits as f32);
            now += 500_000 / commits;
            baseline.record(now, latency * 1_000, 1);
        }
    }
    baseline.suspected / 1_000
}

#[test]
fn commits_that_fall_behind_the_demand_are_suspected_to_be_slow() {
    let suspected = suspicion_after([(50, 100); 20].into_iter().chain([(40, 200), (40, 400), (40, 600), (40, 800)]));
    assert!(suspected >= 800, "{suspected}");
}

/// Other members take most of the backend, so this one commits no more than before.
#[test]
fn flood_that_waits_for_permits_is_not_suspected_to_be_slow() {
    let flood = [(40, 200, 200.0), (40, 400, 400.0), (40, 600, 600.0), (40, 800, 800.0)];
    assert_eq!(suspicion_with_waiters([(50, 100, 0.0); 20].into_iter().chain(flood)), 0);
}

/// The demand is 100 rows a second, and then a commit takes 2 s.
#[test]
fn usual_arrivals_during_a_slow_commit_are_no_flood() {
    let has_risen = |waiting_rows| {
        let mut mean = demand::MeanLatency::default();
        for commit in 1..=1_000 {
            mean.record(10_000 * commit, 10_000, 1, 10_000);
        }
        mean.waiting_rows = waiting_rows;
        mean.record(12_000_000, 2_000_000, 1, 10_000);
        mean.has_load_risen()
    };
    assert_eq!([200.0, 600.0].map(has_risen), [false, true]);
}

/// The demand is 100 rows a second, and then 600 rows arrive while a commit takes 700 ms.
#[test]
fn waiting_burst_is_no_rise_of_the_load() {
    let has_risen = |ticks: u16| {
        let mut mean = demand::MeanLatency::default();
        for commit in 1..=1_000 {
            mean.record(10_000 * commit, 10_000, 1, 10_000);
        }
        for tick in 1..=ticks {
            mean.set_waiting_rows(f32::from(600 * tick / ticks));
        }
        mean.record(10_700_000, 700_000, 1, 10_000);
        mean.has_load_risen()
    };
    assert_eq!([1, 10].map(has_risen), [false, true]);
}

#[test]
fn only_calls_that_will_commit_count_as_waiting_rows() {
    let mut controller = Controller::default();
    for work in [call("add", 0), work("remind", Class::Background), Work { is_read: true, ..call("search", 0) }] {
        let grant = controller.force(at(0), &work);
        controller.finish(at(0), grant, WorkOutcome::Succeeded { rows: 2 });
        fill(&mut controller, 0, &work);
        for _ in 0..5 {
            assert!(matches!(controller.request(at(0), &work, 0, work.method), Decision::Queued(_)));
        }
    }
    controller.tick(at(0), Duration::ZERO);
    assert_eq!(controller.window.baseline.waiting_rows(), 10.0);
}

#[test]
fn round_has_caught_up_if_its_queue_or_all_queues_have_shrunk() {
    let round = round::Round::begin(0, 20, 100.0, false);
    let waiting = [(20, 100.0), (10, 90.0), (20, 50.0)];
    assert_eq!(waiting.map(|(waiters, rows)| round.has_caught_up(waiters, rows)), [false, true, true]);
}

#[test]
fn flood_is_no_demand_while_its_commits_are_fast() {
    let flood = [(200, 120, 500.0); 4].into_iter().chain([(150, 800, 500.0); 2]);
    assert_eq!(suspicion_with_waiters([(50, 100, 0.0); 20].into_iter().chain(flood)), 0);
}

#[test]
fn beginning_of_a_flood_is_no_demand() {
    let flood = [(200, 200), (200, 300), (200, 400), (125, 600), (100, 800), (100, 800)];
    let suspected = suspicion_after([(50, 100); 20].into_iter().chain(flood));
    assert!(suspected <= 100, "{suspected}");
}

#[test]
fn flood_that_meets_a_new_member_is_no_demand() {
    assert_eq!(suspicion_after([(200, 600); 6].into_iter().chain([(100, 1_200); 4])), 0);
}

/// The bursts end at different points of an interval.
#[test]
fn served_burst_does_not_end_a_suspicion() {
    for burst in 120..=250 {
        let mut baseline = baseline::Baseline::default();
        baseline.record(10_000, 10_000, 1);
        for commit in 1..=burst {
            baseline.record(1_000_000 + 4_000 * commit, 10_000 + 1_500 * commit, 1);
        }
        baseline.record(4_900_000, 900_000, 1);
        assert_eq!(baseline.suspected, 900_000, "{burst} commits");
    }
}

#[test]
fn pause_in_a_flood_is_not_suspected_to_be_slow() {
    let flood = [(200, 600), (200, 600), (1, 1_000), (200, 1_000)];
    assert_eq!(suspicion_after([(50, 100); 20].into_iter().chain(flood)), 0);
}

#[test]
fn large_batches_of_one_caller_are_no_flood() {
    let mut window = Window::default();
    for now in (100..10_000).step_by(100) {
        window.record_commit(1_000 * now, Class::Call, 10_000, 1);
    }
    for now in (11_000..16_000).step_by(125) {
        window.record_commit(1_000 * now, Class::Call, 1_000_000, if now % 1_000 == 0 { 100 } else { 1 });
    }
    assert!(window.baseline.suspected >= 1_000_000);
}

#[test]
fn only_fast_commits_show_that_overtaken_work_has_not_queued() {
    let may_have_queued = |latency: Micros| {
        let mut baseline = baseline::Baseline::default();
        baseline.advance(2_000_000);
        baseline.record(2_000_000, latency, 1);
        baseline.may_have_queued(1_000_000)
    };
    assert_eq!([50_000, 300_000].map(may_have_queued), [false, true]);
}

#[test]
fn one_fast_batch_does_not_show_that_the_queue_has_ended() {
    let mut baseline = baseline::Baseline::default();
    baseline.advance(2_100_000);
    for latency in [400_000; 8] {
        baseline.record(2_000_000, latency, 1);
    }
    for latency in [100_000; 20] {
        baseline.record(2_100_000, latency, 1);
    }
    assert!(baseline.has_overtaken(1_000_000) && baseline.may_have_queued(1_000_000));
}

#[test]
fn stuck_method_does_not_fill_the_window() {
    let mut controller = Controller::default();
    fill(&mut controller, 0, &call("stuck", 0));
    let backlog = work("remind", Class::Background);
    let [grant] = fill(&mut controller, 600, &backlog)[..] else { panic!("the window is not full") };
    controller.finish(at(601), grant, ONE_ROW);
    controller.tick(at(601), Duration::ZERO);
    assert!(fill(&mut controller, 601, &backlog).len() >= 16);
}

#[test]
fn calls_get_their_first_permits_beside_a_full_window() {
    let mut controller = Controller::default();
    assert_eq!(fill(&mut controller, 0, &call("flood", 0)).len(), 16);
    assert_eq!(fill(&mut controller, 0, &call("add", 0)).len(), 16);
}

#[test]
fn flood_of_many_methods_stays_near_the_window() {
    let mut controller = Controller::default();
    let of_method = |method: u64| Work { id: MethodId::new(method << 32), ..call("add", 0) };
    let permits: usize = (0..100).map(|method| fill(&mut controller, 0, &of_method(method)).len()).sum();
    assert_eq!(permits, 16 + 128 + 91, "the window, its reserve, and one for each further method");
}

#[test]
fn change_in_memory_passes_stalled_commits() {
    let mut controller = Controller::default();
    fill(&mut controller, 0, &call("visit", 0));
    controller.request(at(300), &call("visit", 300), 0, "in memory");
    let (_, probe) = controller.poll(at(550)).unwrap();
    controller.finish(at(550), probe.unwrap(), WorkOutcome::Other);
    assert_eq!(controller.limited(), 0);
}

#[test]
fn calls_with_a_short_timeout_get_earlier_probes() {
    let urgent = Work { deadline: Some(Deadline::new(at(0), at(1_000))), ..call("visit", 0) };
    let mut controller = Controller::default();
    fill(&mut controller, 0, &urgent);
    controller.request(at(0), &urgent, 0, "probe");
    assert_eq!([124, 125].map(|now| controller.poll(at(now)).is_some()), [false, true]);
}

#[test]
fn expired_call_releases_no_other_waiters() {
    let mut controller = Controller::default();
    let query = Work { is_read: true, ..call("search", 0) };
    fill(&mut controller, 0, &query);
    controller.request(at(0), &query, 0, "waits");
    controller.request(at(0), &Work { deadline: Some(Deadline::new(at(0), at(0))), ..query }, 0, "expired");
    assert_eq!(controller.poll(at(0)), None);
}

#[test]
fn background_work_gets_a_probe_in_each_second() {
    let mut controller = Controller::default();
    fill(&mut controller, 0, &work("remind", Class::Background));
    controller.request(at(0), &work("remind", Class::Background), 0, "probe");
    assert_eq!([999, 1_000].map(|now| controller.poll(at(now)).is_some()), [false, true]);
}

#[test]
fn flood_gets_a_probe_in_each_second() {
    let mut member = Member::default();
    member.run(500, |member| member.offer(call("add", member.now), 10));
    let stalled = member.now;
    assert!(member.controller.is_overloaded(at(stalled), &call("add", stalled)));
    member.offer(call("add", stalled), 1_000);
    let mut is_granted = |delay| member.controller.poll(at(stalled + delay)).is_some_and(|(_, grant)| grant.is_some());
    assert_eq!([900, 1_000].map(&mut is_granted), [false, true]);
}

#[test]
fn background_work_adds_a_bounded_queue_to_slow_commits() {
    let target = |baseline: Micros| {
        let mut window = Window::default();
        window.record_commit(1_000_000, Class::Call, baseline * 1_000, 1);
        window.background_target() / 1_000
    };
    assert_eq!([2, 100, 750].map(target), [50, 300, 950]);
}

#[test]
fn only_calls_that_cannot_wait_for_the_window_may_burst() {
    let burst_after = |latency| {
        let mut controller = Controller::default();
        let grant = controller.force(at(0), &call("add", 0));
        controller.finish(at(latency), grant, ONE_ROW);
        fill(&mut controller, latency, &call("add", latency)).len()
    };
    assert_eq!([10, 300].map(burst_after), [17, 512]);
}

#[test]
fn flood_of_activations_sheds_no_caller_with_a_long_timeout() {
    let activation = |now, timeout| {
        let deadline = Some(Deadline::new(at(now), at(now + timeout)));
        Work { deadline, ..work("activation", Class::Activation) }
    };
    let mut member = Member::default();
    member.run(500, |member| member.offer(activation(member.now, 5_000), 10));
    assert!(member.shed > 0);
    member.offer(Work { method: "patient", ..activation(member.now, 60_000) }, 100);
    member.run(500, |member| member.offer(activation(member.now, 5_000), 10));
    member.run(500, |_| {});
    assert_eq!(member.completed("patient"), 100);
}

#[test]
fn suspended_work_commits_before_new_work_begins() {
    let mut controller = Controller::default();
    let remind = work("remind", Class::Background);
    let held = fill(&mut controller, 0, &remind);
    controller.request(at(0), &remind, 0, "new");
    controller.request_again(at(1), held[0], "suspended");
    assert!(matches!(controller.poll(at(1)), Some(("suspended", Some(_)))));
    assert_eq!(controller.poll(at(1)), None);
}

#[test]
fn fast_read_does_not_overtake_commits() {
    let mut controller = Controller::default();
    let commits = fill(&mut controller, 0, &call("add", 0));
    let read = controller.force(at(200), &Work { is_read: true, ..call("add", 100) });
    controller.finish(at(201), read, ONE_ROW);
    assert_eq!(controller.report(at(201)).queues[0].in_flight, commits.len());
}

#[test]
fn suspended_permit_counts_again_for_its_commit() {
    let mut controller = Controller::default();
    let in_flight = |controller: &mut Controller| controller.report(at(10)).queues.first().map(|it| it.in_flight);
    let grant = controller.force(at(0), &call("add", 0));
    assert_eq!(controller.suspend(at(0), grant), None);
    assert_eq!(in_flight(&mut controller), None);

    let resumed = controller.resume(at(10), grant);
    controller.release(at(10), grant);
    assert_eq!(in_flight(&mut controller), Some(1));
    controller.finish(at(10), resumed, ONE_ROW);
    assert_eq!(in_flight(&mut controller), None);
}

#[test]
fn unused_queues_are_dropped() {
    let mut controller = Controller::default();
    for second in 0..1_000 {
        let unknown = Work { id: MethodId::new(second << 32), ..call("unknown", 1_000 * second) };
        let grant = controller.force(at(1_000 * second), &unknown);
        controller.finish(at(1_000 * second), grant, WorkOutcome::Other);
    }
    assert!(controller.queues.len() <= CLEANUP_BATCH);
}

/// Keeps track of the work that has been passed to a controller. A waiter is its number.
#[derive(Default)]
struct Ledger {
    controller: Admission<usize>,
    now: u64,
    waiting: BTreeMap<usize, WaiterId>,
    held: VecDeque<Grant>,
    suspended: VecDeque<Grant>,
}

impl Ledger {
    fn apply(&mut self, number: usize, action: u8, choice: usize) {
        let now = at(self.now);
        let urgent = Work { deadline: Some(Deadline::new(now, at(self.now + 500))), ..call("add", self.now) };
        let load = Work { class: Class::Activation, is_read: true, ..urgent };
        let wake = work("(activation)", Class::BackgroundActivation);
        let work = [call("add", self.now), urgent, load, work("mail", Class::Background), wake][choice % 5];
        match action {
            0 => self.held.push_back(self.controller.force(now, &work)),
            1 => {
                let Some((number, id)) = self.waiting.pop_first() else { return };
                assert_eq!(self.controller.cancel(now, id), Some(number));
            }
            2 => {
                let Some(grant) = self.held.pop_back() else { return };
                self.controller.suspend(now, grant);
                self.suspended.push_back(grant);
            }
            3 => self.held.extend(self.suspended.pop_front().map(|grant| self.controller.resume(now, grant))),
            4 => {
                let id = self.suspended.pop_front().and_then(|it| self.controller.request_again(now, it, number));
                self.waiting.extend(id.map(|id| (number, id)));
            }
            5..=7 => {
                let Some(grant) = self.held.remove(choice) else { return };
                self.controller.finish(now, grant, ONE_ROW);
            }
            _ => match self.controller.request(now, &work, choice / 4, number) {
                Decision::Granted(grant) => self.held.push_back(grant),
                Decision::Queued(id) => self.waiting.extend([(number, id)]),
                Decision::Shed => assert!(work.deadline.is_some()),
            },
        }
    }

    fn poll(&mut self) {
        while let Some((number, grant)) = self.controller.poll(at(self.now)) {
            assert!(self.waiting.remove(&number).is_some(), "a waiter is answered twice");
            self.held.extend(grant);
        }
    }
}

proptest! {
    #[test]
    fn any_inputs_leave_no_waiter_and_no_permit(
        inputs in proptest::collection::vec((0..20_u8, 0..8_usize, 0..20_u64), 0..600),
    ) {
        let mut ledger = Ledger::default();
        for (number, (action, choice, delay)) in inputs.into_iter().enumerate() {
            ledger.now += delay;
            ledger.apply(number, action, choice);
            ledger.poll();
        }
        while let Some(grant) = ledger.held.pop_front().or_else(|| ledger.suspended.pop_front()) {
            ledger.controller.finish(at(ledger.now), grant, WorkOutcome::Other);
            ledger.poll();
        }

        prop_assert!(ledger.waiting.is_empty());
        ledger.controller.tick(at(ledger.now + 60_000), Duration::ZERO);
        prop_assert!(!ledger.controller.is_limiting());
        for class in [Class::Call, Class::Activation, Class::Background] {
            prop_assert_eq!(*ledger.controller.window.held_by(class), window::Held::default());
        }
    }
}
