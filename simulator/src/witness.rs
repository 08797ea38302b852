//! Deterministic simulation of members that use their storage backend as a witness.
//!
//! The production [`Membership`](gristmill_core::membership::Membership) machines run with the default timing on the
//! network and clocks of the [parent module](super), with a simulated database as one more host. Its operations can be
//! lost, fail, or be applied long after they have timed out. A supervisor restarts every process that stops by itself.
//!
//! | rule | invariant | checked |
//! | --- | --- | --- |
//! | W1 | of two members that hold leases, each knows the other as a live member; and a member is declared dead only after its lease has expired. Except for a member that reached neither the database nor the challenger that replaced it, and after a failover that lost writes | after every step |
//! | W2 | a process on a copy of the database and one on the original never know each other | after every step |
//! | W3 | an outage alone, graceful leaves and joins never interrupt a lease, and make no member withdraw | after every step, in [`Family::Routine`] |
//! | W4 | during a lasting partition, the members on some side that reaches the database all hold leases | within a bound |
//! | W5 | after the last fault, all processes on a database form one cluster, hold leases, and are exactly those in the roster | within a bound |

mod defect;
mod oracle;
mod plan;
mod world;

use std::time::Duration;

use gristmill_core::Timestamp;

pub use self::defect::Defect;
pub use self::plan::{Action, Family, Plan};
use self::world::World;
use crate::check::violation::Violation;
use crate::model::host::Host;

/// The bound of rules W4 and W5: an abandoned motion, a challenge, a failed join and the next one. Members without the
/// witness also need the time in which they forget the dead.
const BOUND: Duration = Duration::from_secs(40);

impl Plan {
    /// Runs the plan, checks all rules, and returns a hash of all steps.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn run(&self, defect: Option<Defect>) -> Result<u64, Violation> {
        self.drive(&mut World::new(self, defect))
    }

    /// Runs the plan and returns one line for each action, write, start, stop and death.
    #[must_use]
    pub fn log(&self, defect: Option<Defect>) -> Vec<String> {
        let mut world = World::new(self, defect);
        world.enable_log();
        let violation = self.drive(&mut world).err();
        world.into_log().into_iter().chain(violation.map(|violation| violation.to_string())).collect()
    }

    /// The plan with as few of its actions as still violate the same rule.
    #[must_use]
    pub fn shrink(&self, defect: Option<Defect>) -> Self {
        let rule = |plan: &Self| plan.run(defect).err().map(|violation| violation.rule);
        let mut best = self.clone();
        let broken = rule(self);
        for index in (0..self.actions.len()).rev() {
            let mut smaller = best.clone();
            smaller.actions.remove(index);
            if rule(&smaller) == broken {
                best = smaller;
            }
        }
        best
    }

    /// Runs the plan up to its last action, and measures the time from then until the members on `survivors` hold
    /// leases and have no other live members.
    ///
    /// # Errors
    /// Returns the first violation, or one of rule W4 if that does not happen.
    pub fn time_to_recover(&self, survivors: &[Host]) -> Result<Duration, Violation> {
        let mut world = World::new(self, None);
        let last = self.actions.iter().map(|(at, _)| *at).max().unwrap_or_default();
        world.run_until(last)?;
        world.run_until_true("W4", last + BOUND, |world| oracle::serve_alone(world, survivors))?;
        Ok(world.now.since(last))
    }

    fn drive(&self, world: &mut World) -> Result<u64, Violation> {
        let bound = if self.family == Family::Switch { BOUND * 4 } else { BOUND };
        let mut end: Timestamp = self.end();
        world.run_until(end)?;
        if let Some(side) = &self.lasting_partition {
            let fault = world.begin_partition(side);
            // Until the leases from before the partition have expired.
            world.run_until(end + Duration::from_secs(1))?;
            world.run_until_true("W4", end + bound, oracle::some_side_serves)?;
            world.end_partition(fault);
            end = world.now;
        }
        world.run_until_true("W5", end + bound, oracle::converged)?;
        Ok(world.trace)
    }
}

impl World {
    fn run_until(&mut self, until: Timestamp) -> Result<(), Violation> {
        while self.advance(until) {
            oracle::check_before_step(self)?;
            self.take_step();
            oracle::check_after_step(self)?;
        }
        Ok(())
    }

    /// Runs until the condition holds. Otherwise its last error is a violation of `rule`.
    fn run_until_true(
        &mut self,
        rule: &'static str,
        limit: Timestamp,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), Violation> {
        while let Err(what) = condition(self) {
            if self.now >= limit {
                return Err(Violation { at: self.now, rule, what });
            }
            self.run_until(self.now + Duration::from_millis(20))?;
        }
        Ok(())
    }
}
