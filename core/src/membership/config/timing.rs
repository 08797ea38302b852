//! Timeouts derived from the settings and the cluster size, shared by suspicion, fencing and the lease.

use core::time::Duration;

use super::{Config, Downing};

/// The number of consecutive missed polls after which a member is unreachable.
pub(crate) const MAX_MISSED_POLLS: u8 = 3;

/// Members polled per probe timeout: 128 small messages per second with the default timing.
pub(crate) const POLL_BATCH: usize = 64;

/// How many of the members the mover of a motion reaches.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reach {
    AtLeastHalf,
    Minority,
}

/// What the mover knows about the nodes that its motion names.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Accused {
    /// All their processes appear to have exited.
    Exited,
    Unresponsive,
}

impl Config {
    /// How long a node must lack a majority before it fences itself. With the default timing this is 2 s for up to 10
    /// members, 4 s for 100 and 6 s for 1,000. It is at least 500 ms, because a busy machine may stall that long.
    pub(crate) fn fence_after(&self, members: usize) -> Duration {
        (self.probe_interval * 2).mul_f64(spread(members)).max(Duration::from_millis(500))
    }

    /// The time added to a suspicion so that the minority stops first: its fence time, plus the possible difference
    /// between the two sides in detecting the partition.
    pub(crate) fn takeover_margin(&self, members: usize) -> Duration {
        if self.downing == Downing::Off {
            return Duration::ZERO;
        }
        self.fence_after(members) + self.probe_interval.mul_f64(spread(members)) + self.polls(members)
    }

    /// How long it takes to find out which members are unreachable.
    pub(crate) fn polls(&self, members: usize) -> Duration {
        let rounds = members.div_ceil(POLL_BATCH).max(1) * usize::from(MAX_MISSED_POLLS);
        self.probe_timeout * u32::try_from(rounds).unwrap_or(u32::MAX)
    }

    /// The time from the first suspicion to the eviction of a member that all others accuse.
    pub(crate) fn suspicion_time(&self, members: usize) -> Duration {
        self.suspicion_timeout(members) + self.takeover_margin(members)
    }

    /// The time after which a new member settles. By then, any partition that began before its join has been detected.
    pub(crate) fn settle_after(&self, members: usize) -> Duration {
        self.fence_after(members) + (self.probe_interval * 3).mul_f64(spread(members))
    }

    /// A node in a connected cluster receives a probe ack within this time.
    pub(crate) fn quiet_after(&self) -> Duration {
        self.probe_interval * 2 + self.probe_timeout
    }

    /// How long a node that may have been replaced waits for an answer: the time that a cut-off member of a small
    /// cluster takes to fence itself.
    pub(crate) fn alone_after(&self) -> Duration {
        self.quiet_after() + self.fence_after(1)
    }

    /// How long a node that has stalled waits for another cluster to contact it. Its lease is renewed from the start of
    /// that wait, and must outlast it.
    pub(crate) fn contact_time(&self, members: usize) -> Duration {
        (self.contact_interval * 2).min(self.lease(members) / 2).max(self.probe_timeout)
    }

    /// The lease duration: three quarters of the minimum suspicion timeout. With the default timing it is 6.4 s for up
    /// to 10 members and 32 s for 1,000, about the time that a cut-off node takes to stop; with
    /// [`Downing::Off`] it is 3 s.
    pub(crate) fn lease(&self, members: usize) -> Duration {
        self.suspicion_time(members) * 3 / 4
    }

    /// The interval at which a node reads the roster of the witness: 200 ms with the default timing.
    #[doc(hidden)]
    #[must_use]
    pub fn witness_interval(&self) -> Duration {
        (self.probe_interval / 5).max(Duration::from_micros(1))
    }

    /// The time after which a storage operation of the witness counts as failed.
    #[doc(hidden)]
    #[must_use]
    pub fn witness_timeout(&self) -> Duration {
        (self.probe_interval * 2).max(Duration::from_secs(1))
    }

    /// The lease from the witness. It leaves one interval to notice that a read is late, and one to collect acks
    /// instead. It is short because an eviction has to outlast it.
    pub(crate) fn witness_lease(&self) -> Duration {
        self.witness_interval() * 3
    }

    /// How long a motion stands before its verdict, so that those it names can refute it or replace it. The larger side
    /// waits less, and so prevails. It need not wait for processes that appear to have exited.
    pub(crate) fn objection_time(&self, reach: Reach, accused: Accused) -> Duration {
        match (reach, accused) {
            (Reach::AtLeastHalf, Accused::Exited) => Duration::ZERO,
            (Reach::AtLeastHalf, Accused::Unresponsive) => self.probe_interval * 5 / 2,
            (Reach::Minority, Accused::Exited) => self.probe_interval * 2,
            (Reach::Minority, Accused::Unresponsive) => self.probe_interval * 5,
        }
    }

    /// The age at which any node may replace a motion, because its mover has evidently failed.
    pub(crate) fn motion_abandoned_after(&self) -> Duration {
        self.objection_time(Reach::Minority, Accused::Unresponsive) * 3 / 2
    }

    /// How long a node tries to join before it challenges the listed members.
    pub(crate) const fn challenge_after(&self) -> Duration {
        self.probe_interval
    }

    /// The time from an answered challenge to the next one.
    pub(crate) fn challenge_interval(&self) -> Duration {
        self.objection_time(Reach::AtLeastHalf, Accused::Unresponsive)
    }

    /// How long a listed node may be unknown before a member moves against it. By then it has had time to challenge.
    pub(crate) fn stranger_after(&self) -> Duration {
        self.challenge_after() * 2
    }
}

fn spread(members: usize) -> f64 {
    libm::log10(members.max(10) as f64)
}
