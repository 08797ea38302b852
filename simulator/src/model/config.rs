//! The settings of a simulation.

use gristmill_core::Timestamp;
use gristmill_core::membership::{Config, Downing};

use super::bug::Bug;

/// The settings of a simulation.
#[derive(Debug, Clone)]
pub struct SimulationConfig {
    /// Seeds all random choices: the same seed produces the same history.
    pub seed: u64,
    /// The number of hosts that run an established member from the start.
    pub hosts: usize,
    /// The number of additional hosts, idle until a fault starts a process on them.
    pub spare: usize,
    /// The number of seed nodes, counted from the first host.
    pub seeds: usize,
    /// The membership settings of all processes.
    pub membership: Config,
    /// Checks each process's member table after every step, and treats a false positive death as a violation.
    pub strict: bool,
    /// Members write and gossip values until this time. `None` disables gossip.
    pub gossip_until: Option<Timestamp>,
    /// Members run grains and call them.
    pub grains: bool,
    /// A defect injected into every process.
    pub bug: Option<Bug>,
}

impl SimulationConfig {
    /// A healthy cluster of this size in one data centre, with [`Downing::Off`].
    #[must_use]
    pub fn new(hosts: usize, seed: u64) -> Self {
        Self {
            seed,
            hosts,
            spare: 0,
            seeds: 3,
            membership: Config { max_members: 20_000, downing: Downing::Off, ..Config::lan() },
            strict: false,
            gossip_until: None,
            grains: false,
            bug: None,
        }
    }
}
