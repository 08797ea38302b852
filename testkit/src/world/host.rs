//! The names of simulated machines and processes.

use std::fmt;

/// The hosts for the extra members of a deploy. Their numbers follow those of the members.
pub(super) const SPARE_HOSTS: usize = 2;

/// A simulated machine, which runs one process at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// The members are numbered from zero.
    Member(usize),
    /// It runs the body of the test, and never fails.
    Client,
}

/// One process, from its start to its crash or exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId {
    /// The machine that runs it.
    pub host: Host,
    /// The number of earlier processes on that machine.
    pub restarts: u32,
}

impl Host {
    /// The address at which its node listens.
    #[must_use]
    pub fn address(self) -> String {
        format!("{self}:7000")
    }

    pub(super) fn of_address(address: &str) -> Option<Self> {
        let number = address.strip_prefix("member-")?.strip_suffix(":7000")?;
        number.parse().ok().map(Self::Member)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(number) => write!(f, "member-{number}"),
            Self::Client => f.write_str("test"),
        }
    }
}

impl ProcessId {
    pub(super) const CLIENT: Self = Self { host: Host::Client, restarts: 0 };
}
