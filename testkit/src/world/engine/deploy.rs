//! The steps in which an orchestrator performs each kind of deploy.

use std::ops::Range;
use std::time::Duration;

use crate::world::fault::CRASHES_OF_A_LOOP;
use crate::world::history::Version;
use crate::world::host::SPARE_HOSTS;

/// The time from a crash of a crash loop to the next start.
pub(super) const CRASH_BACKOFF: Duration = Duration::from_millis(500);

/// The members that a deploy replaces or adds.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rollout {
    Only(usize),
    RollingFrom(usize),
    AllAtOnce,
    /// Rolling, while an extra member runs.
    SurgeFrom(usize),
    /// All shut down at once, and an extra member starts after this time.
    ReplaceAll(Duration),
    /// Extra members join at once, and leave after this time.
    ScaleOut(Duration),
    /// An extra member crashes this long after each start.
    CrashLoop(Duration),
}

/// Each range has numbers of hosts.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// `None` keeps the version of each.
    Restart(Range<usize>, Option<Version>),
    /// `None` is the version of the first member.
    Add(Range<usize>, Option<Version>),
    Remove(Range<usize>),
    Crash(usize),
    Sleep(Duration),
    AwaitStart(Range<usize>),
    AwaitReady(Range<usize>),
    AwaitExit(Range<usize>),
}

impl Rollout {
    /// The spare hosts follow those of the `members`.
    pub(super) fn steps(self, members: usize, version: Option<Version>) -> Vec<Step> {
        let restart = |hosts: Range<usize>| vec![Step::Restart(hosts.clone(), version), Step::AwaitReady(hosts)];
        let add = |hosts: Range<usize>| vec![Step::Add(hosts.clone(), version), Step::AwaitReady(hosts)];
        let remove = |hosts: Range<usize>| vec![Step::Remove(hosts.clone()), Step::AwaitExit(hosts)];
        let one = |host: usize| host..host + 1;
        let roll = |first: usize| (first..first + members).flat_map(|host| restart(one(host % members))).collect();
        let spare = || one(members);
        match self {
            Self::Only(member) => restart(one(member % members)),
            Self::RollingFrom(first) => roll(first),
            Self::AllAtOnce => restart(0..members),
            Self::SurgeFrom(first) => [add(spare()), roll(first), remove(spare())].concat(),
            Self::ReplaceAll(delay) => {
                let stop = vec![Step::Restart(0..members, version), Step::Sleep(delay)];
                [stop, add(spare()), vec![Step::AwaitReady(0..members)], remove(spare())].concat()
            }
            Self::ScaleOut(duration) => {
                let spares = members..members + SPARE_HOSTS;
                [add(spares.clone()), vec![Step::Sleep(duration)], remove(spares)].concat()
            }
            Self::CrashLoop(uptime) => {
                let mut steps = vec![Step::Add(spare(), version)];
                for _ in 0..CRASHES_OF_A_LOOP {
                    steps.extend([Step::AwaitStart(spare()), Step::Sleep(uptime)]);
                    steps.extend([Step::Crash(members), Step::Sleep(CRASH_BACKOFF)]);
                }
                [steps, remove(spare())].concat()
            }
        }
    }
}
