//! Settings from the environment.
//!
//! | variable | default | meaning |
//! | --- | --- | --- |
//! | `GRISTMILL_DURABILITY_SECONDS` | 20 | duration of the load; draining adds a few seconds per round |
//! | `GRISTMILL_DURABILITY_RATE` | 60 | starts per second, mostly of one script with one to four operations |
//! | `GRISTMILL_DURABILITY_SEED` | 1 | a number, or `random` |
//! | `GRISTMILL_DURABILITY_CITUS` | `false` | uses the tables and statements for Citus, on a stand-in |
//!
//! The rate is an upper bound, because the number of scripts in flight is limited.
//!
//! The seed determines the sequence of operations and faults, but not their timing, so a run does not replay exactly.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

const SECONDS: &str = "GRISTMILL_DURABILITY_SECONDS";
const RATE: &str = "GRISTMILL_DURABILITY_RATE";
const SEED: &str = "GRISTMILL_DURABILITY_SEED";
const CITUS: &str = "GRISTMILL_DURABILITY_CITUS";

pub(crate) struct Settings {
    pub(crate) duration: Duration,
    pub(crate) rate: u32,
    pub(crate) seed: u64,
    pub(crate) is_distributed: bool,
}

impl Settings {
    pub(crate) fn from_environment() -> Self {
        let is_random = std::env::var(SEED).is_ok_and(|seed| seed == "random");
        Self {
            duration: Duration::from_secs(variable(SECONDS).map_or(20, NonZeroU32::get).into()),
            rate: variable(RATE).map_or(60, NonZeroU32::get),
            seed: if is_random { rand::random() } else { variable(SEED).unwrap_or(1) },
            is_distributed: variable(CITUS).unwrap_or_default(),
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{SEED}={} {SECONDS}={} {RATE}={} {CITUS}={}",
            self.seed,
            self.duration.as_secs(),
            self.rate,
            self.is_distributed
        )
    }
}

fn variable<T: FromStr<Err: fmt::Display>>(name: &str) -> Option<T> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|error| panic!("invalid {name}={value}: {error}")))
}
