//! Scenarios in which the queues of jobs have a rate, and the database has the capacity for it.

use std::time::Duration;

use rand::RngExt as _;

use super::Generator;
use crate::form::Form;
use crate::scenario::{Arrivals, Behaviour, Callers, Fault, FaultKind, HealthyJob, NEVER, Queues, SECOND, Traffic};

impl Generator {
    /// The callers run on a client, which no job kills.
    pub(super) fn add_tenants(&mut self) {
        self.scenario.callers = Callers::Client;
        self.scenario.speed.rows_per_second = 50_000;
        self.scenario.speed.latency = self.scenario.speed.latency.min(Duration::from_millis(20));
        match self.random.random_range(0..8) {
            0 => self.add_campaign(),
            1 | 2 => self.add_failing_jobs(),
            3 => self.add_polling_jobs(),
            4 | 5 => self.add_poison(),
            _ => self.add_distance(),
        }
    }

    fn add_campaign(&mut self) {
        self.add_healthy_jobs(HealthyJob::Sleeping, 200, 0.02, 50 * SECOND);
        let jobs = self.pick(&[1_200, 1_200, 3_500]);
        self.add_batch(jobs, Behaviour::Sleep);
    }

    fn add_failing_jobs(&mut self) {
        let rate = self.pick(&[2, 5, 20]);
        self.add_healthy_jobs(HealthyJob::Step, rate, 0.3, 60 * SECOND);
        let jobs = self.random.random_range(10..20);
        let delay = self.milliseconds(100, 2_000);
        self.add_batch(jobs, Behaviour::Fail(delay));
    }

    fn add_polling_jobs(&mut self) {
        self.add_healthy_jobs(HealthyJob::Step, 20, 0.02, 30 * SECOND);
        let jobs = self.random.random_range(10..20);
        let pause = self.milliseconds(100, 500);
        self.add_batch(jobs, Behaviour::Poll(pause));
    }

    fn add_poison(&mut self) {
        self.add_healthy_jobs(HealthyJob::Step, 20, 0.02, 400 * SECOND);
        let jobs = self.pick(&[20, 20, 200]);
        let one_in = self.pick(&[1, 1, 4]);
        let after = self.milliseconds(0, 2_000);
        self.add_batch(jobs, Behaviour::Crash { one_in, after });
    }

    fn add_distance(&mut self) {
        self.scenario.speed.latency = self.milliseconds(30, 100);
        let shape = self.pick(&[HealthyJob::Step, HealthyJob::Retried]);
        let rate = self.pick(&[20, 50, 50]);
        self.add_healthy_jobs(shape, rate, 0.8, 50 * SECOND);
    }

    /// Their steps need this part of the rate.
    fn add_healthy_jobs(&mut self, shape: HealthyJob, rate: u32, part: f64, length: Duration) {
        let steps = if shape == HealthyJob::Retried { 2.0 } else { 1.0 };
        self.scenario.queues = Queues { steps_per_second: Some(rate), healthy_jobs: shape };
        self.scenario.healthy.push(Traffic::new(Form::Queued, Arrivals::Even, part * f64::from(rate) / steps));
        self.scenario.length = length;
    }

    fn add_batch(&mut self, jobs: u32, behaviour: Behaviour) {
        let start = self.milliseconds(1_000, 3_000);
        self.scenario.faults.push(Fault { kind: FaultKind::Batch { jobs, behaviour }, period: start..NEVER });
    }
}
