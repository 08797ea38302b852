//! Settings from the environment.
//!
//! | variable | default | meaning |
//! | --- | --- | --- |
//! | `GRISTMILL_DURABILITY_SECONDS` | 20 | duration of the load; draining adds a few seconds per round |
//! | `GRISTMILL_DURABILITY_RATE` | 60 | starts per second, mostly of one or two scripts of up to four operations |
//! | `GRISTMILL_DURABILITY_SEED` | 1 | a number, or `random` |
//! | `GRISTMILL_DURABILITY_CITUS` | `false` | uses the tables and statements for Citus, on a stand-in |
//! | `GRISTMILL_DURABILITY_WITNESS` | `true` | `false` uses seeds and the majority rules |
//! | `GRISTMILL_DURABILITY_MEMBERS` | 2, or 3 with seeds | the number of members |
//!
//! The rate is an upper bound, because the number of scripts in flight is limited. The diaries get operations at two
//! thirds of that rate in addition.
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
const WITNESS: &str = "GRISTMILL_DURABILITY_WITNESS";
const MEMBERS: &str = "GRISTMILL_DURABILITY_MEMBERS";

pub(crate) struct Settings {
    pub(crate) duration: Duration,
    pub(crate) rate: u32,
    pub(crate) seed: u64,
    pub(crate) is_distributed: bool,
    pub(crate) has_witness: bool,
    pub(crate) members: usize,
    /// Whether every kind of fault and of work has to occur.
    pub(crate) requires_coverage: bool,
}

impl Settings {
    pub(crate) fn from_environment() -> Self {
        let is_random = std::env::var(SEED).is_ok_and(|seed| seed == "random");
        let has_witness = variable(WITNESS).unwrap_or(true);
        Self {
            duration: Duration::from_secs(variable(SECONDS).map_or(20, NonZeroU32::get).into()),
            rate: variable(RATE).map_or(60, NonZeroU32::get),
            seed: if is_random { rand::random() } else { variable(SEED).unwrap_or(1) },
            is_distributed: variable(CITUS).unwrap_or_default(),
            has_witness,
            members: variable(MEMBERS).unwrap_or(if has_witness { 2 } else { 3 }),
            requires_coverage: true,
        }
    }

    /// A run that has time for about one fault of a process.
    pub(crate) fn short() -> Self {
        Self { duration: Duration::from_secs(2), requires_coverage: false, ..Self::from_environment() }
    }

    /// Whether members also lose the database one at a time, which takes too long for a short run.
    pub(crate) const fn has_outages(&self) -> bool {
        self.duration.as_secs() >= 60
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{SEED}={} {SECONDS}={} {RATE}={} {CITUS}={} {WITNESS}={} {MEMBERS}={}",
            self.seed,
            self.duration.as_secs(),
            self.rate,
            self.is_distributed,
            self.has_witness,
            self.members
        )
    }
}

fn variable<T: FromStr<Err: fmt::Display>>(name: &str) -> Option<T> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|error| panic!("invalid {name}={value}: {error}")))
}
