//! Draws the plan of a seed.
//!
//! Random faults rarely meet the few milliseconds of a commit, so most rounds aim their faults at one.

use std::ops::Range;
use std::time::Duration;

use gristmill_testkit::internal::{Action, Fault};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::plan::{BUSY_TIME, Call, Grain, Method, Part, Plan, Round, Step, TIMEOUT, Theme};

const ROUNDS: usize = 6;
const GRAINS_PER_ROUND: usize = 3;

struct Generator<'a> {
    random: &'a mut Xoshiro256PlusPlus,
    plan: &'a Plan,
    round: Round,
}

pub(super) fn draw(seed: u64) -> Plan {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let members = if random.random_bool(0.7) { 2 } else { 3 };
    let mut plan = Plan { members, has_sql: random.random_bool(0.25), rounds: Vec::new() };
    for number in 0..ROUNDS {
        let grains = (number * GRAINS_PER_ROUND..).take(GRAINS_PER_ROUND).map(Grain).collect();
        let round = Round { grains, ..Round::default() };
        let round = Generator { random: &mut random, plan: &plan, round }.draw();
        plan.rounds.push(round);
    }
    // Slow commits extend the wait limits for a while, so the rounds without faults come first.
    plan.rounds.sort_by_key(|round| round.theme);
    plan
}

impl Generator<'_> {
    fn draw(mut self) -> Round {
        self.round.funded = self.some_grains(0.6);
        self.round.deleted = self.some_grains(0.2);
        match self.random.random_range(0..23) {
            0 => self.busy_grain(),
            1..3 => self.contention(),
            3..8 => self.random_faults(),
            8..10 => self.pending_changes(),
            10..12 => self.outdated_condition(),
            12..14 => self.lost_answer(),
            14..16 => self.evicted_caller(),
            16 => self.deleted_new_grain(),
            _ => self.delayed_commit(),
        }
        self.round
    }

    fn contention(&mut self) {
        for _ in 0..5 {
            let call = self.any_call(&[Method::Read, Method::Check, Method::Deposit, Method::Withdraw]);
            self.send_with_duplicate(0..30, &call, TIMEOUT);
            self.plain_change(0..60);
        }
        let grain = self.any_grain();
        self.add(0..1, Step::Poll { grain, interval: Duration::ZERO, duration: Duration::from_millis(150) });
        self.round.theme = Theme::Contention;
    }

    fn busy_grain(&mut self) {
        let call = self.any_call(&[Method::Read, Method::Deposit]);
        let mut grains: Vec<_> = call.grains().collect();
        grains.sort();
        if let Some(last) = grains.pop() {
            self.send(0..1, Call::plain(Part { duration: BUSY_TIME, ..Part::new(last, Method::Deposit) }), TIMEOUT);
        }
        self.send(50..60, call, TIMEOUT);
        for grain in grains {
            self.send(100..150, Call::plain(Part::new(grain, Method::Deposit)), TIMEOUT);
        }
        self.round.theme = Theme::BusyGrain;
    }

    /// Concurrent calls, with slow methods, deactivations, deletions and faults at random times.
    fn random_faults(&mut self) {
        use Method::{Check, Deposit, Read, Redeem, Violate, Withdraw};
        let rare = self.pick(&[Withdraw, Redeem, if self.plan.has_sql { Violate } else { Check }]);
        let period = 0..self.pick(&[60, 200, 600]);
        for _ in 0..5 {
            let mut call = self.any_call(&[Read, Check, Deposit, Deposit, Withdraw, Withdraw, rare]);
            if self.random.random_bool(0.2) {
                call.parts[0].duration = self.milliseconds(1..600);
            }
            let timeout = self.any_timeout();
            self.send_with_duplicate(period.clone(), &call, timeout);
            self.plain_change(period.clone());
        }
        for grain in self.some_grains(0.3) {
            let step = if rare == Redeem { Step::Delete(grain) } else { Step::Deactivate(grain) };
            self.add(period.clone(), step);
        }
        for _ in 0..self.random.random_range(1..4) {
            let fault = self.any_fault();
            self.add(0..period.end / 2, Step::Inject(fault));
        }
        self.poll(Duration::from_millis(period.end + 300));
    }

    /// Calls reach grains whose plain changes are not stored yet.
    fn pending_changes(&mut self) {
        let action = self.pick(&[Action::BlockedCommits, Action::BlockedCommits, Action::SlowDatabase, Action::Outage]);
        let duration = self.milliseconds(80..300);
        self.add(0..1, Step::Inject(Fault::new(action, 0, duration)));
        self.round.funded.clone_from(&self.round.grains);
        for grain in self.some_grains(0.8) {
            self.send(10..20, Call::plain(Part::new(grain, Method::Withdraw)), TIMEOUT);
            let call = self.any_call(&[Method::Check, Method::Check, Method::Check, Method::Withdraw]);
            self.send(30..60, call, TIMEOUT);
        }
    }

    /// While a commit is delayed, callers try to change or delete the grains that it has only read.
    fn outdated_condition(&mut self) {
        let action = self.pick(&[Action::SlowCommit, Action::SlowCommit, Action::LateCommit]);
        self.round.faults_at_commit = vec![Fault::new(action, 0, self.milliseconds(200..600))];
        let mut call = self.any_call(&[Method::Read]);
        call.parts[0].method = Method::Deposit;
        for grain in call.grains().skip(1) {
            self.send(50..100, Call::plain(Part::new(grain, Method::Deposit)), TIMEOUT);
            if self.random.random_bool(0.25) {
                self.add(50..150, Step::Delete(grain));
            }
        }
        let timeout = self.milliseconds(80..250);
        self.send(0..1, call, timeout);
    }

    /// The first grain has no record. It gives up on a delayed commit, and is deleted before that is applied.
    fn deleted_new_grain(&mut self) {
        self.round.faults_at_commit = vec![Fault::new(Action::SlowCommit, 0, self.milliseconds(1_300..1_800))];
        let call = self.any_call(&[Method::Read, Method::Deposit, Method::Deposit]);
        if let Some(first) = call.grains().min() {
            self.round.funded.retain(|grain| *grain != first);
            self.add(1_000..1_200, Step::Delete(first));
        }
        let timeout = self.milliseconds(800..1_000);
        self.send(0..1, call, timeout);
    }

    /// The member that commits loses its connections to the earlier grains, or to the caller.
    fn lost_answer(&mut self) {
        self.round.faults_at_commit = vec![Fault::new(Action::ResetConnections, 0, Duration::ZERO)];
        let call =
            self.any_call(&[Method::Deposit, Method::Deposit, Method::Deposit, Method::Withdraw, Method::Redeem]);
        self.round.funded.clone_from(&self.round.grains);
        self.send(0..1, call, TIMEOUT);
    }

    /// A member is evicted during its commit. Only a caller in its own process can still receive its reply.
    fn evicted_caller(&mut self) {
        let delay = self.milliseconds(2_200..2_800);
        let stall = Fault::new(Action::Stall, 0, delay + self.milliseconds(0..30));
        self.round.faults_at_commit = vec![Fault::new(Action::SlowCommit, 0, delay), stall];
        self.round.funded.clone_from(&self.round.grains);
        let mut call = self.any_call(&[Method::Deposit, Method::Withdraw]);
        call.parts.truncate(self.pick(&[1, 2]));
        for grain in call.grains() {
            self.add(20..50, Step::Poll { grain, interval: delay / 20, duration: delay });
        }
        self.add(0..1, Step::Send { from: call.grains().min(), call, timeout: TIMEOUT });
    }

    /// One commit is delayed, and a member may fail meanwhile. Further changes are rare, because they would reveal to
    /// an activation that it is stale.
    fn delayed_commit(&mut self) {
        let delay = self.faults_at_commit();
        let mut call = self.any_call(&[Method::Read, Method::Deposit, Method::Deposit]);
        let first = &mut call.parts[0];
        first.method = Method::Deposit;
        if self.round.funded.contains(&first.grain) {
            first.method = self.pick(&[Method::Deposit, Method::Withdraw, Method::Withdraw, Method::Redeem]);
        }
        let timeout = self.any_timeout();
        self.send(0..1, call.clone(), timeout);
        self.poll(Duration::from_millis(delay + 50));

        if self.random.random_bool(0.3) {
            self.plain_change(20..delay);
        }
        let afterwards = delay + 30..delay + 100;
        if call.key.is_some() && self.random.random_bool(0.7) {
            call.parts.shuffle(self.random);
            self.send(afterwards, call, TIMEOUT);
        } else {
            let reads = self.any_call(&[Method::Read, Method::Read, Method::Check]);
            self.send(afterwards, reads, TIMEOUT);
        }
    }

    /// Returns the delay of the commit in milliseconds. It often suffices to replace a member that has failed.
    fn faults_at_commit(&mut self) -> u64 {
        use Action::{Crash, Partition, Restart, Stall};
        let action = self.pick(&[Crash, Crash, Crash, Crash, Stall, Partition, Restart]);
        let action = self.random.random_bool(0.9).then_some(action);
        let delay = self.random.random_range(match action {
            Some(Crash) => 1_000..1_800,
            Some(Stall | Partition) => 2_200..3_000,
            _ => 30..1_200,
        });
        let duration = Duration::from_millis(delay);
        let member = self.random.random_range(0..self.plan.members);

        // A crash loses the commits that its process still waits for.
        let times_out = action == Some(Crash) && member == 0 || self.random.random_bool(0.2);
        let mut faults = vec![Fault::new(if times_out { Action::LateCommit } else { Action::SlowCommit }, 0, duration)];
        if self.random.random_bool(if action.is_some() { 0.7 } else { 0.3 }) {
            faults.push(Fault::new(Action::BlockedCommits, 0, duration));
        }
        faults.extend(action.map(|action| Fault::new(action, member, duration + self.milliseconds(0..100))));
        self.round.faults_at_commit = faults;
        delay
    }

    fn any_fault(&mut self) -> Fault {
        use Action::{BlockedCommits, Crash, CrashAfterCommit, CutLink, Disconnect, Outage, ResetConnections};
        use Action::{Restart, SlowDatabase, SlowNetwork, Stall, UnreliableCommits};
        let action = match self.random.random_range(0..6) {
            0..2 => UnreliableCommits,
            2..4 => self.pick(&[SlowDatabase, BlockedCommits, Outage]),
            4 => self.pick(&[SlowNetwork, ResetConnections, CutLink]),
            _ => self.pick(&[Crash, CrashAfterCommit, Stall, Disconnect, Restart]),
        };
        let member = self.random.random_range(0..self.plan.members);
        let peer = self.random.random_range(0..self.plan.members);
        Fault { action, member, peer, duration: self.milliseconds(100..1_200) }
    }

    fn any_call(&mut self, methods: &[Method]) -> Call {
        let mut grains = self.round.grains.clone();
        grains.shuffle(self.random);
        grains.truncate(self.pick(&[1, 2, 2, 2, 2, 3, 3, 3]));
        let parts = grains.into_iter().map(|grain| Part::new(grain, self.pick(methods))).collect();
        Call { parts, key: self.random.random_bool(0.6).then(|| self.random.random()), is_atomic: true }
    }

    fn plain_change(&mut self, period: Range<u64>) {
        let part = Part::new(self.any_grain(), self.pick(&[Method::Deposit, Method::Withdraw]));
        self.send(period, Call::plain(part), TIMEOUT);
    }

    fn send_with_duplicate(&mut self, period: Range<u64>, call: &Call, timeout: Duration) {
        self.send(period.clone(), call.clone(), timeout);
        if call.key.is_some() && self.random.random_bool(0.4) {
            let mut duplicate = call.clone();
            duplicate.parts.shuffle(self.random);
            self.send(period, duplicate, TIMEOUT);
        }
    }

    fn send(&mut self, period: Range<u64>, call: Call, timeout: Duration) {
        let from = self.random.random_bool(0.5).then(|| self.any_grain());
        self.add(period, Step::Send { call, from, timeout });
    }

    /// Reads activate a grain again after its member has failed.
    fn poll(&mut self, duration: Duration) {
        for grain in self.some_grains(0.7) {
            let interval = duration / self.random.random_range(8..16);
            self.add(0..30, Step::Poll { grain, interval, duration });
        }
    }

    fn add(&mut self, period: Range<u64>, step: Step) {
        let delay = self.milliseconds(period);
        self.round.steps.push((delay, step));
    }

    fn any_timeout(&mut self) -> Duration {
        if self.random.random_bool(0.3) { self.milliseconds(30..600) } else { TIMEOUT }
    }

    fn any_grain(&mut self) -> Grain {
        self.round.grains[self.random.random_range(0..GRAINS_PER_ROUND)]
    }

    fn some_grains(&mut self, share: f64) -> Vec<Grain> {
        self.round.grains.iter().copied().filter(|_| self.random.random_bool(share)).collect()
    }

    fn milliseconds(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range))
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }
}
