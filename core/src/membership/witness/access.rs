//! Decides when a member that cannot read the storage backend hands its grains over to members that can.
//!
//! Acks keep renewing the lease of such a member, so it is never evicted, although its grains cannot work. It therefore
//! *withdraws*: it leaves gracefully, which needs no write to the roster, and rejoins when it can read again.
//!
//! Every member checks once per probe interval whether it can read. One whose checks have failed for the *threshold*,
//! 4 s with the default timing, asks the others. It withdraws only for members whose checks have succeeded for that
//! same time, so an outage for all moves no grain, even if the members notice its end a few seconds apart.

use core::time::Duration;

use crate::member::{KindName, Member};
use crate::membership::config::Config;
use crate::time::Timestamp;

/// The recent checks of one member.
#[derive(Debug, Clone)]
pub struct StorageAccess {
    interval: Duration,
    timeout: Duration,
    streak: Option<Streak>,
}

/// One attempt to read the backend in the way that grains do.
#[derive(Debug, Clone, Copy)]
pub struct AccessCheck {
    /// Its start.
    pub began: Timestamp,
    /// Its end.
    pub ended: Timestamp,
    /// Whether any read has succeeded since the previous check.
    pub has_succeeded: bool,
}

/// Consecutive checks with the same result.
#[derive(Debug, Clone, Copy)]
struct Streak {
    since: Timestamp,
    last: AccessCheck,
}

impl StorageAccess {
    /// Creates the state of a member that has made no check.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self { interval: config.probe_interval, timeout: config.witness_timeout(), streak: None }
    }

    /// The interval at which checks start.
    #[must_use]
    pub const fn interval(&self) -> Duration {
        self.interval
    }

    /// The time after which a check fails.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Records a check.
    pub fn checked(&mut self, check: AccessCheck) {
        // A timeout that fires late shows a stall of this process, and says nothing about the backend.
        if check.ended.since(check.began) > self.timeout + self.interval {
            self.streak = None;
            return;
        }
        let continued = self.current(check.began).filter(|streak| streak.last.has_succeeded == check.has_succeeded);
        let since = continued.map_or(check.began, |streak| streak.since);
        self.streak = Some(Streak { since, last: check });
    }

    /// Whether this member may take over the grains of another.
    #[must_use]
    pub fn is_stable(&self, now: Timestamp) -> bool {
        self.lasting(now).is_some_and(|streak| streak.last.has_succeeded)
    }

    /// Whether this member should ask the others if their access [is stable](Self::is_stable).
    #[must_use]
    pub fn is_lost(&self, now: Timestamp) -> bool {
        self.lasting(now).is_some_and(|streak| !streak.last.has_succeeded)
    }

    /// Whether this member withdraws, given the members that have just reported stable access. They must host all of
    /// its `kinds`, because grains that need no storage still work here.
    #[must_use]
    pub fn should_withdraw(&self, now: Timestamp, kinds: &[KindName], stable: &[Member]) -> bool {
        let has_host = |kind: &KindName| stable.iter().any(|member| member.kinds.contains(kind));
        self.is_lost(now) && !stable.is_empty() && kinds.iter().all(has_host)
    }

    /// The streak, unless its next check is overdue.
    fn current(&self, now: Timestamp) -> Option<Streak> {
        self.streak.filter(|streak| now.since(streak.last.ended) <= self.timeout)
    }

    /// The current streak, if it has reached the threshold.
    fn lasting(&self, now: Timestamp) -> Option<Streak> {
        self.current(now).filter(|streak| streak.last.ended.since(streak.since) >= self.timeout * 2)
    }
}

#[cfg(test)]
mod tests {
    use core::ops::RangeInclusive;

    use gristmill_messages::MemberId;

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::new(Duration::from_secs(seconds))
    }

    fn check_each_second(access: &mut StorageAccess, seconds: RangeInclusive<u64>, has_succeeded: bool) {
        for second in seconds {
            access.checked(AccessCheck { began: at(second), ended: at(second), has_succeeded });
        }
    }

    #[test]
    fn a_result_counts_once_it_has_lasted_four_seconds() {
        let mut access = StorageAccess::new(&Config::lan());
        check_each_second(&mut access, 0..=3, false);
        assert!(!access.is_lost(at(3)));
        check_each_second(&mut access, 4..=4, false);
        assert!(access.is_lost(at(4)));
        check_each_second(&mut access, 5..=8, true);
        assert!(!access.is_lost(at(8)) && !access.is_stable(at(8)));
        check_each_second(&mut access, 9..=9, true);
        assert!(access.is_stable(at(9)));
        assert!(!access.is_stable(at(12)), "its next check hangs");
    }

    #[test]
    fn a_stall_is_no_loss_of_access() {
        let mut access = StorageAccess::new(&Config::lan());
        access.checked(AccessCheck { began: at(0), ended: at(8), has_succeeded: false });
        assert!(!access.is_lost(at(8)), "a stall during a check");
        check_each_second(&mut access, 9..=9, false);
        check_each_second(&mut access, 17..=17, false);
        assert!(!access.is_lost(at(17)), "a stall between two checks");
    }

    #[test]
    fn a_member_withdraws_only_if_others_host_its_kinds() {
        let mut access = StorageAccess::new(&Config::lan());
        check_each_second(&mut access, 0..=4, false);
        let host = |kind: &str| Member::new(MemberId::new(1), "a:7", [kind.into()]);
        let kinds = ["cart".into(), "order".into()];
        assert!(access.should_withdraw(at(4), &kinds, &[host("cart"), host("order")]));
        assert!(!access.should_withdraw(at(4), &kinds, &[host("cart")]));
        assert!(!access.should_withdraw(at(4), &[], &[]));
        assert!(!access.should_withdraw(at(9), &[], &[host("cart")]), "the answers are stale");
    }
}
