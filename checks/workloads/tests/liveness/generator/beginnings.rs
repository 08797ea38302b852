//! Scenarios in which many grains are activated at once, or some cannot start.

use gristmill_testkit::internal::Action;
use rand::RngExt as _;

use super::{Generator, MEMBER_CHANGE};
use crate::form::{Flood, Form};
use crate::grains::ROOM_IDLE_TIMEOUT;
use crate::scenario::{Arrivals, Callers, Defect, Deploy, Fault, FaultKind, NEVER, RECOVERY, Traffic};

/// An erasure may take as long as it takes to write this many rows for each grain, and a recovery.
const ROWS_PER_ERASURE: u32 = 6;

impl Generator {
    pub(super) fn add_beginnings(&mut self) {
        match self.random.random_range(0..6) {
            0 | 1 => self.add_mass_activation(),
            2 | 3 => self.add_erasure(),
            4 => self.add_broken_rooms(Defect::Abandoned),
            _ => {
                let is_transient = self.random.random();
                self.add_broken_rooms(Defect::BadVersion { is_transient });
            }
        }
    }

    /// Loads are the limit. So the healthy calls are those that read nothing else.
    fn add_mass_activation(&mut self) {
        self.scenario.speed.reads_per_row = 1;
        let per_second = f64::from(self.scenario.speed.rows_per_second) / 10.0;
        for form in [Form::Plain, Form::FirstRead] {
            self.scenario.healthy.push(Traffic::new(form, Arrivals::Random, per_second));
        }
        let form = Form::Flood(self.pick(&[Flood::FirstRead, Flood::FirstPlain]));
        let flood = self.flood(Traffic::new(form, Arrivals::Random, 0.0));
        let start = self.milliseconds(1_000, 3_000);
        self.scenario.faults.push(Fault { kind: FaultKind::Flood(flood), period: start..NEVER });
    }

    fn add_erasure(&mut self) {
        self.add_healthy_traffic();
        let grains = self.random.random_range(50..400);
        let length = self.scenario.speed.row_time() * ROWS_PER_ERASURE * grains + RECOVERY;
        let start = self.milliseconds(1_000, 3_000);
        self.scenario.faults.push(Fault { kind: FaultKind::Erasure { grains }, period: start..start + length });
    }

    /// The new members stay for longer than a room may be idle. Their removal is the rollback.
    fn add_broken_rooms(&mut self, defect: Defect) {
        self.scenario.members = 3;
        self.scenario.callers = Callers::Client;
        self.add_healthy_traffic();
        self.scenario.healthy.truncate(1);

        let duration = ROOM_IDLE_TIMEOUT + 2 * RECOVERY;
        let start = self.milliseconds(1_000, 3_000);
        let period = start..start + duration + 2 * MEMBER_CHANGE;
        let deploy = FaultKind::Deploy(Deploy { action: Action::ScaleOut, duration });
        self.scenario.faults.push(Fault { kind: deploy, period: period.clone() });
        self.scenario.faults.push(Fault { kind: FaultKind::BrokenRooms(defect), period });
    }
}
