use alloc::collections::VecDeque;
use core::time::Duration;

use super::{CpuMonitor, Probe, Sample};

const SECOND: u64 = 1_000;
const TIMEOUT: u64 = 5 * SECOND;

/// One thread with a run queue. A task takes a millisecond, unless it is a probe or is shed.
struct Runtime {
    monitor: CpuMonitor,
    now: u64,
    next_tick: u64,
    queue: VecDeque<Task>,
    is_blocked: bool,
    /// The calls that are dropped in each tick for another reason, as by a hot grain.
    dropped_calls: usize,
    dropped_timeout: Duration,
    /// That of the calls in the run queue.
    timeout: Duration,
}

#[derive(Clone, Copy)]
enum Task {
    Probe(Probe),
    Call {
        arrival: u64,
    },
    /// A task that is always ready.
    Busy,
}

#[derive(Debug, Default)]
struct Tally {
    served: u64,
    shed: u64,
    max_latency: u64,
}

impl Runtime {
    fn new() -> Self {
        let timeout = Duration::from_millis(TIMEOUT);
        let monitor = CpuMonitor::new(timeout);
        Self {
            monitor,
            now: 0,
            next_tick: 0,
            queue: VecDeque::new(),
            is_blocked: false,
            dropped_calls: 0,
            dropped_timeout: timeout,
            timeout,
        }
    }

    fn spawn(&mut self, count: u64, task: Task) {
        self.queue.extend((0..count).map(|_| task));
    }

    /// Calls arrive at this percentage of the capacity.
    fn run(&mut self, duration: u64, load: u64) -> Tally {
        let mut tally = Tally::default();
        for _ in 0..duration {
            self.now += 1;
            self.spawn(self.now * load / 100 - (self.now - 1) * load / 100, Task::Call { arrival: self.now });
            if self.now >= self.next_tick {
                self.tick();
            }
            if !self.is_blocked {
                self.run_task(&mut tally);
            }
        }
        tally
    }

    fn tick(&mut self) {
        let sample = Sample {
            queued: self.queue.len(),
            has_progressed: !self.is_blocked,
            dropped_calls: self.dropped_calls,
            dropped_timeout: self.dropped_timeout,
        };
        self.queue.extend(self.monitor.tick(sample).map(Task::Probe));
        self.next_tick = self.now + u64::from(self.monitor.interval().subsec_millis());
    }

    fn run_task(&mut self, tally: &mut Tally) {
        while let Some(task) = self.queue.pop_front() {
            match task {
                Task::Probe(probe) => self.monitor.probe_has_run(probe),
                Task::Call { .. } if self.monitor.shed_timeout() > Some(self.timeout) => tally.shed += 1,
                Task::Call { arrival } => {
                    tally.served += 1;
                    tally.max_latency = tally.max_latency.max(self.now - arrival);
                    return;
                }
                Task::Busy => return self.queue.push_back(Task::Busy),
            }
        }
    }
}

#[test]
fn overload_keeps_the_throughput_and_ends_with_the_load() {
    for load in [120, 200, 1_000] {
        let mut runtime = Runtime::new();
        let onset = runtime.run(20 * SECOND, load);
        assert!(onset.max_latency < TIMEOUT, "{load}: {onset:?}");
        let steady = runtime.run(10 * SECOND, load);
        assert!(steady.served > 9 * SECOND && steady.max_latency < TIMEOUT / 4, "{load}: {steady:?}");

        runtime.run(SECOND, 90);
        assert_eq!(runtime.run(6 * SECOND, 90).shed, 0, "{load}");
        assert!(!runtime.monitor.is_overloaded());
    }
}

#[test]
fn shortage_ends_although_calls_arrive_in_bursts() {
    let mut runtime = Runtime::new();
    runtime.run(10 * SECOND, 200);
    assert!(runtime.monitor.is_overloaded());
    for _ in 0..20 {
        runtime.spawn(350, Task::Call { arrival: runtime.now });
        runtime.run(500, 0);
    }
    assert!(!runtime.monitor.is_overloaded());
}

#[test]
fn burst_of_tasks_that_each_make_a_call_is_served() {
    let mut runtime = Runtime::new();
    let spawning = runtime.run(SECOND, 3_000);
    assert_eq!(spawning.served + runtime.run(30 * SECOND, 0).served, 30 * SECOND);
}

#[test]
fn constant_backlog_is_served_despite_a_few_cancellations() {
    let mut runtime = Runtime { dropped_calls: 1, ..Runtime::new() };
    runtime.spawn(4 * SECOND, Task::Call { arrival: 0 });
    assert_eq!(runtime.run(30 * SECOND, 100).shed, 0);
}

#[test]
fn blocked_runtime_is_no_shortage() {
    let mut runtime = Runtime { is_blocked: true, dropped_calls: 100, ..Runtime::new() };
    runtime.run(10 * SECOND, 10);
    assert!(!runtime.monitor.is_overloaded());
}

#[test]
fn dropped_calls_alone_are_no_shortage() {
    let mut runtime = Runtime { dropped_calls: 100, ..Runtime::new() };
    runtime.spawn(300, Task::Busy);
    assert_eq!(runtime.run(10 * SECOND, 10).shed, 0);
}

#[test]
fn delay_that_other_tasks_cause_is_tolerated() {
    let mut runtime = Runtime { dropped_calls: 100, ..Runtime::new() };
    runtime.spawn(700, Task::Busy);
    assert!(runtime.run(2 * TIMEOUT, 10).shed > 0);
    assert_eq!(runtime.run(60 * SECOND, 10).shed, 0);
    assert!(!runtime.monitor.is_overloaded());
}

#[test]
fn shortage_ends_although_the_runtime_is_never_idle() {
    let mut runtime = Runtime::new();
    runtime.spawn(100, Task::Busy);
    runtime.run(20 * SECOND, 200);
    assert!(runtime.monitor.is_overloaded());
    runtime.run(10 * SECOND, 65);
    assert_eq!(runtime.run(10 * SECOND, 65).shed, 0);
    assert!(!runtime.monitor.is_overloaded());
}

#[test]
fn short_timeouts_cause_shedding_only_of_similar_calls() {
    let short = Duration::from_millis(800);
    let shed = [short, 2 * short].map(|timeout| {
        let mut runtime = Runtime { dropped_calls: 10, dropped_timeout: short, timeout, ..Runtime::new() };
        runtime.spawn(400, Task::Call { arrival: 0 });
        runtime.run(5 * SECOND, 100).shed > 0
    });
    assert_eq!(shed, [true, false]);
}

#[test]
fn delay_of_a_backlog_that_expires_is_not_tolerated() {
    let mut runtime = Runtime { dropped_calls: 100, ..Runtime::new() };
    runtime.spawn(700, Task::Busy);
    runtime.run(TIMEOUT, 200);
    runtime.queue.retain(|task| !matches!(task, Task::Busy));
    runtime.dropped_calls = 0;
    assert!(runtime.run(3 * SECOND, 200).max_latency < 100);
}

#[test]
fn delay_of_a_burst_or_of_a_blocked_runtime_does_not_last() {
    let has_lasted = |runtime: &mut Runtime, load| {
        (0..40).any(|_| {
            runtime.run(SECOND / 10, load);
            runtime.monitor.has_lasting_delay()
        })
    };
    let mut runtime = Runtime::new();
    runtime.spawn(700, Task::Call { arrival: 0 });
    assert!(!has_lasted(&mut runtime, 10));
    runtime.is_blocked = true;
    assert!(!has_lasted(&mut runtime, 10));
    runtime.is_blocked = false;
    assert!(!has_lasted(&mut runtime, 10));
    assert!(has_lasted(&mut runtime, 130));
}
