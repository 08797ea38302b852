//! The faults that a simulation can inject.

use std::fmt;
use std::time::Duration;

use super::host::Host;

/// How long a wall clock stays wrong.
pub(super) const SKEW_DURATION: Duration = Duration::from_secs(5);

/// The longest fault without `long_faults`.
pub(super) const MAX_SHORT_FAULT: Duration = Duration::from_secs(10);

/// The longest fault with `long_faults`.
pub(super) const MAX_LONG_FAULT: Duration = Duration::from_secs(120);

/// How often the member of [`Action::CrashLoop`] crashes. A call becomes a poison message after eight crashes.
pub(super) const CRASHES_OF_A_LOOP: usize = 3;

/// The longest time for which that member runs.
pub(super) const MAX_UPTIME: Duration = Duration::from_secs(1);

/// A group of faults that a simulation injects, unless it is excluded with
/// [`WorldBuilder::without_fault`](crate::WorldBuilder::without_fault).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FaultKind {
    /// A process is killed, its host fails, or all processes are killed at once. They restart later. A caller
    /// that [may crash](crate::World::may_crash) does so.
    Crash,
    /// A process is paused, possibly until after its eviction.
    Stall,
    /// The network is partitioned, is slow, or resets connections.
    Network,
    /// A member's wall clock is up to ten seconds ahead or behind, or its timers run 5 % fast or slow.
    ClockSkew,
    /// A commit fails, is not acknowledged, or is applied after its member has given up.
    Commit,
    /// The database is down, slow, or unreachable for one member. With
    /// [long faults](crate::WorldBuilder::long_faults), it may also fail the commits of one grain.
    Outage,
    /// Members shut down gracefully and restart: one of them, one after another, or all at once.
    Restart,
    /// The [next version](crate::World::next_version) is replaced by the first one again.
    Rollback,
}

/// One fault. Its `Display` describes each action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fault {
    /// What happens.
    pub action: Action,
    /// The member that it affects, or affects first.
    pub member: usize,
    /// The other end for a fault of a link. If it equals `member`, it stands for the client.
    pub peer: usize,
    /// How long it lasts, how late a commit is, or how wrong a clock is.
    pub duration: Duration,
}

macro_rules! actions {
    ($($action:ident: $name:literal, $kind:expr;)*) => {
        /// What a [`Fault`] does.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Action {
            $(#[doc = $name] $action,)*
        }

        impl Action {
            /// Every action.
            pub const ALL: &[Self] = &[$(Self::$action),*];

            /// Its name in `GRISTMILL_REPLAY`.
            pub(super) const fn name(self) -> &'static str {
                match self {
                    $(Self::$action => $name,)*
                }
            }

            /// `None` for a deploy, which a test avoids by having no next version.
            #[must_use]
            pub const fn kind(self) -> Option<FaultKind> {
                match self {
                    $(Self::$action => $kind,)*
                }
            }
        }
    };
}

actions! {
    Crash: "crash", Some(FaultKind::Crash);
    CrashInRealTime: "crash-in-real-time", Some(FaultKind::Crash);
    CrashAfterCommit: "crash-after-commit", Some(FaultKind::Crash);
    HostFailure: "host-failure", Some(FaultKind::Crash);
    CrashAll: "crash-all", Some(FaultKind::Crash);
    CallerCrash: "caller-crash", Some(FaultKind::Crash);
    Stall: "stall", Some(FaultKind::Stall);
    Partition: "partition", Some(FaultKind::Network);
    Disconnect: "disconnect", Some(FaultKind::Network);
    CutLink: "cut-link", Some(FaultKind::Network);
    SlowNetwork: "slow-network", Some(FaultKind::Network);
    ResetConnections: "reset-connections", Some(FaultKind::Network);
    ClockAhead: "clock-ahead", Some(FaultKind::ClockSkew);
    ClockBehind: "clock-behind", Some(FaultKind::ClockSkew);
    ClockFast: "clock-fast", Some(FaultKind::ClockSkew);
    ClockSlow: "clock-slow", Some(FaultKind::ClockSkew);
    FailedCommit: "failed-commit", Some(FaultKind::Commit);
    UnacknowledgedCommit: "unacknowledged-commit", Some(FaultKind::Commit);
    LateCommit: "late-commit", Some(FaultKind::Commit);
    UnreliableCommits: "unreliable-commits", Some(FaultKind::Commit);
    Outage: "outage", Some(FaultKind::Outage);
    StaggeredOutage: "staggered-outage", Some(FaultKind::Outage);
    GrainOutage: "grain-outage", Some(FaultKind::Outage);
    LoseDatabase: "lose-database", Some(FaultKind::Outage);
    SlowDatabase: "slow-database", Some(FaultKind::Outage);
    Restart: "restart", Some(FaultKind::Restart);
    RollingRestart: "rolling-restart", Some(FaultKind::Restart);
    RestartAll: "restart-all", Some(FaultKind::Restart);
    Canary: "canary", None;
    RollingUpgrade: "rolling-upgrade", None;
    UpgradeAll: "upgrade-all", None;
    RollingRollback: "rolling-rollback", Some(FaultKind::Rollback);
    RollbackAll: "rollback-all", Some(FaultKind::Rollback);
    RefuseLink: "refuse-link", Some(FaultKind::Network);
    HangDataLane: "hang-data-lane", Some(FaultKind::Network);
    LimitedDatabase: "limited-database", Some(FaultKind::Outage);
    SlowCommit: "slow-commit", Some(FaultKind::Commit);
    BlockedCommits: "blocked-commits", Some(FaultKind::Outage);
    Surge: "surge", Some(FaultKind::Restart);
    SurgeUpgrade: "surge-upgrade", None;
    ScaleOut: "scale-out", Some(FaultKind::Restart);
    ReplaceAll: "replace-all", Some(FaultKind::Restart);
    CrashLoop: "crash-loop", Some(FaultKind::Crash);
    RefuseAll: "refuse-all", Some(FaultKind::Network);
    LateNetwork: "late-network", Some(FaultKind::Restart);
    RecycledAddress: "recycled-address", Some(FaultKind::Restart);
    ForeignSeed: "foreign-seed", Some(FaultKind::Restart);
}

impl Action {
    /// Whether it acts on the commits that its member has in flight.
    pub(super) const fn needs_commit(self) -> bool {
        matches!(self, Self::CrashAfterCommit | Self::FailedCommit | Self::UnacknowledgedCommit | Self::LateCommit)
            || matches!(self, Self::SlowCommit)
    }

    /// Whether all random runs may inject it into the cluster. They do not wait in real time.
    #[must_use]
    pub const fn is_random(self) -> bool {
        !matches!(self, Self::CrashInRealTime | Self::CallerCrash | Self::GrainOutage)
            && !matches!(self, Self::RefuseLink | Self::RefuseAll | Self::HangDataLane | Self::LimitedDatabase)
            && !matches!(self, Self::SlowCommit | Self::BlockedCommits)
            && !self.adds_members()
    }

    /// Whether it is a deploy that starts extra members. Only an option of the builder enables it.
    #[must_use]
    pub const fn adds_members(self) -> bool {
        matches!(self, Self::Surge | Self::SurgeUpgrade | Self::ScaleOut | Self::ReplaceAll | Self::CrashLoop)
            || matches!(self, Self::LateNetwork | Self::RecycledAddress | Self::ForeignSeed)
    }

    /// Whether it makes something unavailable for its duration, which `long_faults` may extend.
    pub(super) const fn may_be_long(self) -> bool {
        matches!(self, Self::Crash | Self::CrashAfterCommit | Self::HostFailure | Self::CrashAll | Self::Stall)
            || matches!(self, Self::Partition | Self::Disconnect | Self::CutLink)
            || matches!(self, Self::Outage | Self::StaggeredOutage | Self::LoseDatabase)
    }

    /// Whether it stops the existing members only gracefully, and one at a time.
    pub(super) const fn is_rolling(self) -> bool {
        matches!(
            self,
            Self::Restart | Self::RollingRestart | Self::Canary | Self::RollingUpgrade | Self::RollingRollback
        ) || matches!(self, Self::Surge | Self::SurgeUpgrade | Self::ScaleOut | Self::CrashLoop)
    }

    pub(super) const fn needs_database(self) -> bool {
        self.needs_commit() || matches!(self.kind(), Some(FaultKind::Commit | FaultKind::Outage))
    }

    pub(super) const fn needs_next_version(self) -> bool {
        matches!(self.kind(), None | Some(FaultKind::Rollback))
    }
}

impl Fault {
    /// Creates a fault without a peer.
    #[must_use]
    pub const fn new(action: Action, member: usize, duration: Duration) -> Self {
        Self { action, member, peer: member, duration }
    }

    /// Whether it lasts longer than any fault that a simulation chooses without `long_faults`.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.duration > MAX_SHORT_FAULT
    }

    pub(super) const fn peer(&self) -> Host {
        if self.peer == self.member { Host::Client } else { Host::Member(self.peer) }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = Host::Member(self.member);
        let time = self.duration;
        let downtime = if self.is_long() { format!(" (down for {time:?})") } else { String::new() };
        match self.action {
            Action::Crash => write!(f, "{member} crashes{downtime}"),
            Action::CrashInRealTime => write!(f, "{member} crashes, and the real clock reaches its next second"),
            Action::CrashAfterCommit => write!(f, "{member} crashes{downtime}, but its commit is applied"),
            Action::HostFailure => write!(f, "{member} crashes with its host, which is down for {time:?}"),
            Action::CrashAll => write!(f, "all members crash{downtime}"),
            Action::CallerCrash => write!(f, "the caller crashes"),
            Action::Stall => write!(f, "{member} stalls for {time:?}"),
            Action::Partition => write!(f, "{member} is partitioned from the other members for {time:?}"),
            Action::Disconnect => write!(f, "{member} reaches no other host for {time:?}"),
            Action::CutLink => write!(f, "packets from {member} to {} are dropped for {time:?}", self.peer()),
            Action::RefuseLink => write!(f, "connections from {member} to {} are refused for {time:?}", self.peer()),
            Action::RefuseAll => write!(f, "all connections from and to {member} are refused for {time:?}"),
            Action::HangDataLane => write!(f, "the data lane from {member} to {} hangs for {time:?}", self.peer()),
            Action::SlowNetwork => write!(f, "packets from {member} are delayed for {time:?}"),
            Action::ResetConnections => write!(f, "the connections of {member} are reset"),
            Action::ClockAhead => write!(f, "the clock of {member} is {time:?} ahead for {SKEW_DURATION:?}"),
            Action::ClockBehind => write!(f, "the clock of {member} is {time:?} behind for {SKEW_DURATION:?}"),
            Action::ClockFast => write!(f, "the timers of {member} run fast for {time:?}"),
            Action::ClockSlow => write!(f, "the timers of {member} run slow for {time:?}"),
            Action::FailedCommit => write!(f, "the commit of {member} fails"),
            Action::UnacknowledgedCommit => write!(f, "the commit of {member} is applied, but not acknowledged"),
            Action::LateCommit => write!(f, "the commit of {member} times out, and arrives {time:?} later"),
            Action::UnreliableCommits => write!(f, "commits of {member} fail or arrive late for {time:?}"),
            Action::Outage => write!(f, "the database is down for {time:?}"),
            Action::StaggeredOutage => write!(f, "the database is down for up to {time:?}, longest for {member}"),
            Action::GrainOutage => write!(f, "the commits of one grain fail for {time:?}"),
            Action::LoseDatabase => write!(f, "{member} cannot reach the database for {time:?}"),
            Action::SlowDatabase => write!(f, "the database is slow for {time:?}"),
            Action::LimitedDatabase => write!(f, "the database serves one commit at a time for {time:?}"),
            Action::SlowCommit => write!(f, "the commit of {member} takes {time:?}"),
            Action::BlockedCommits => write!(f, "further commits of grains wait for a lock for {time:?}"),
            Action::Restart => write!(f, "{member} restarts gracefully"),
            Action::RollingRestart => write!(f, "a rolling restart begins with {member}"),
            Action::RestartAll => write!(f, "all members restart gracefully at once"),
            Action::Canary => write!(f, "only {member} is upgraded to the next version"),
            Action::RollingUpgrade => write!(f, "a rolling upgrade to the next version begins with {member}"),
            Action::UpgradeAll => write!(f, "all members are upgraded to the next version at once"),
            Action::RollingRollback => write!(f, "a rollback to the first version begins with {member}"),
            Action::RollbackAll => write!(f, "all members are rolled back to the first version at once"),
            Action::Surge => write!(f, "an extra member joins for a rolling restart"),
            Action::SurgeUpgrade => write!(f, "an extra member joins for a rolling upgrade to the next version"),
            Action::ScaleOut => write!(f, "extra members join at once, and leave after {time:?}"),
            Action::ReplaceAll => write!(f, "all members shut down at once, and a new one starts {time:?} later"),
            Action::CrashLoop => write!(f, "an extra member is deployed that crashes {time:?} after each start"),
            Action::LateNetwork => write!(f, "an extra member is deployed whose network is up after {time:?}"),
            Action::RecycledAddress => {
                write!(f, "an extra member leaves, and {time:?} later a cluster of the same name takes its address")
            }
            Action::ForeignSeed => write!(f, "an extra member joins while another cluster is listed as a seed"),
        }
    }
}
