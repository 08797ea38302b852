use alloc::collections::VecDeque;

use super::*;

const BUDGET: usize = 256 * MIB;
const CONTAINER: usize = 2 * BUDGET;
const MACHINE: usize = 15 * BUDGET;

/// The estimate of each grain.
const GRAIN: usize = MIB / 16;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A member that loads grains without end.
struct Member {
    correction: Correction,
    now: Timestamp,
    process: Process,
    returns_free_memory: bool,
    /// The real sizes, oldest first.
    grains: VecDeque<usize>,
    of_grains: usize,
    of_application: usize,
    peak: usize,
    is_out_of_control: bool,
}

impl Member {
    /// One for each kind of allocator.
    fn both(limit: usize) -> [Self; 2] {
        [false, true].map(|returns_free_memory| Self {
            correction: Correction::new(BUDGET),
            now: Timestamp::ZERO,
            process: Process { resident: 0, initial: 20 * MIB, limit, is_loading: true },
            returns_free_memory,
            grains: VecDeque::new(),
            of_grains: 0,
            of_application: 20 * MIB,
            peak: 0,
            is_out_of_control: false,
        })
    }

    /// Loads twice the budget, by the estimate, of grains that are `factor` times as large.
    fn scan(&mut self, factor: usize, time: Duration) {
        let count = 2 * BUDGET / GRAIN;
        for _ in 0..count {
            self.load(factor, time / count as u32);
        }
    }

    fn load(&mut self, factor: usize, time: Duration) {
        self.now = self.now + time;
        self.grains.push_back(GRAIN * factor);
        self.of_grains += GRAIN * factor;
        self.check();
    }

    fn check(&mut self) {
        let live = self.of_grains + self.of_application;
        self.peak = self.peak.max(live);
        self.process.resident = if self.returns_free_memory { live } else { self.peak };
        let corrected = self.correction.update(self.now, self.process, self.grains.len() * GRAIN);
        self.is_out_of_control = corrected.is_out_of_control;
        while self.grains.len() * GRAIN > corrected.cap.min(BUDGET) {
            self.of_grains -= self.grains.pop_front().unwrap();
        }
    }

    fn percent_in_grains(&self) -> usize {
        self.of_grains / (BUDGET / 100)
    }
}

#[test]
fn grains_of_any_size_get_about_the_budget_for_a_month() {
    for factor in [1, 3, 22, 100] {
        for mut member in Member::both(MACHINE) {
            member.scan(factor, MINUTE);
            assert!((90..115).contains(&member.percent_in_grains()), "{factor}: {}", member.percent_in_grains());
            member.scan(factor, 30 * DAY);
            assert!((90..140).contains(&member.percent_in_grains()), "{factor}: {}", member.percent_in_grains());
            assert!(!member.is_out_of_control);
        }
    }
}

#[test]
fn nightly_batch_of_large_grains_stays_in_the_container() {
    for mut member in Member::both(CONTAINER) {
        for _ in 0..10 {
            member.scan(1, DAY);
            member.scan(22, 60 * MINUTE);
        }
        assert!(!Process { resident: member.peak, ..member.process }.is_near_limit(), "{}", member.peak / MIB);
    }
}

#[test]
fn small_grains_regain_most_of_the_budget_after_large_ones() {
    for mut member in Member::both(CONTAINER) {
        member.scan(22, MINUTE);
        member.scan(1, 60 * MINUTE);
        assert!(member.percent_in_grains() >= 75);
    }
}

#[test]
fn grains_regain_the_budget_after_a_burst() {
    for burst in [20, 40, 60, 120] {
        for mut member in Member::both(CONTAINER) {
            member.scan(22, MINUTE);
            member.of_application += burst * MIB;
            member.check();
            member.of_application -= burst * MIB;
            member.scan(22, 10 * MINUTE);
            assert!(member.percent_in_grains() >= 70, "{burst}: {}", member.percent_in_grains());
        }
    }
}

#[test]
fn peak_before_the_first_grains_costs_them_nothing() {
    for mut member in Member::both(CONTAINER) {
        member.of_application += 390 * MIB;
        member.load(1, Duration::ZERO);
        member.of_application -= 390 * MIB;
        member.scan(1, 10 * MINUTE);
        assert_eq!(member.percent_in_grains(), 100);
    }
}

#[test]
fn rejoin_does_not_add_another_budget() {
    for mut member in Member::both(MACHINE) {
        for _ in 0..3 {
            member.correction = Correction::new(BUDGET);
            member.grains.clear();
            member.of_grains = 0;
            member.scan(22, MINUTE);
        }
        assert!((90..125).contains(&member.percent_in_grains()));
    }
}

#[test]
fn budget_above_the_limit_is_lowered_to_it() {
    for mut member in Member::both(BUDGET / 2) {
        member.scan(1, DAY);
        assert_eq!(member.peak / (BUDGET / 200), 76);
    }
}

#[test]
fn grains_regain_the_budget_beside_a_large_cache() {
    for mut member in Member::both(MACHINE) {
        for _ in 0..2_000 {
            member.of_application += MIB;
            member.load(1, Duration::from_millis(10));
        }
        assert!(member.is_out_of_control);
        member.scan(1, 10 * MINUTE);
        assert_eq!(member.percent_in_grains(), 100);
        member.scan(1, 10 * MINUTE);
        assert!(!member.is_out_of_control);
    }
}

#[test]
fn cache_that_keeps_growing_stops_costing_grains() {
    for mut member in Member::both(MACHINE) {
        for cache in 0..2_000 {
            member.of_application += MIB;
            member.now = member.now + Duration::from_secs(1);
            for _ in member.grains.len()..100 {
                member.load(1, Duration::ZERO);
            }
            member.check();
            assert!(cache < 500 || member.grains.len() == 100, "{cache}: {}", member.grains.len());
        }
    }
}

#[test]
fn growth_without_loads_costs_grains_only_near_the_limit() {
    for (limit, percent) in [(MACHINE, 100), (CONTAINER, 0)] {
        for mut member in Member::both(limit) {
            member.scan(1, MINUTE);
            member.process.is_loading = false;
            for _ in 0..450 {
                member.of_application += MIB;
                member.check();
            }
            assert_eq!(member.percent_in_grains(), percent);
            assert!(member.peak < limit && member.is_out_of_control);
        }
    }
}
