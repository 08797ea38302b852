//! The steps in which an orchestrator performs each kind of deploy.

use std::ops::Range;
use std::time::Duration;

use crate::world::fault::{Action, CRASHES_OF_A_LOOP, Fault};
use crate::world::history::Version;
use crate::world::host::SPARE_HOSTS;
use crate::world::node::CLUSTER_NAME;

/// The time from a crash of a crash loop to the next start.
const CRASH_BACKOFF: Duration = Duration::from_millis(500);

/// Long enough for the members to contact an address several times, or to merge with the cluster there.
const CONTACT_TIME: Duration = Duration::from_secs(3);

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
    /// An extra member has no network for this time, like a pod whose sidecar starts late.
    LateNetwork(Duration),
    /// An extra member joins and leaves. After this time, a second cluster has a member at its address.
    RecycledAddress(Duration),
    /// An extra member has the address of a cluster with another name among its seeds.
    ForeignSeed,
}

/// Each range has numbers of hosts.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// `None` keeps the version of each.
    Restart(Range<usize>, Option<Version>),
    /// `None` is the version of the first member.
    Add(Range<usize>, Option<Version>),
    Remove(Range<usize>),
    Inject(Fault),
    /// Lists the first host of the second cluster as a seed of this one, or of none.
    ListForeignSeed(Option<usize>),
    /// Starts a member of the second cluster, with this name. Without a number, it runs on that cluster's first host.
    StartNeighbor(&'static str, Option<usize>),
    StopNeighbors,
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
                    steps.extend([
                        Step::Inject(Fault::new(Action::Crash, members, CRASH_BACKOFF)),
                        Step::Sleep(CRASH_BACKOFF),
                    ]);
                }
                [steps, remove(spare())].concat()
            }
            Self::LateNetwork(delay) => {
                let start = [Step::Inject(Fault::new(Action::RefuseAll, members, delay)), Step::Add(spare(), version)];
                let merge = [Step::Sleep(delay + CONTACT_TIME), Step::AwaitReady(spare())];
                [&start, &merge, remove(spare()).as_slice()].concat()
            }
            Self::RecycledAddress(delay) => {
                // A member that is still joining trusts the seeds with which it has started.
                let release = vec![Step::StartNeighbor(CLUSTER_NAME, None), Step::AwaitReady(0..members)];
                let reuse = vec![Step::Sleep(delay), Step::StartNeighbor(CLUSTER_NAME, Some(members))];
                let end = vec![Step::Sleep(CONTACT_TIME), Step::StopNeighbors];
                [add(spare()), remove(spare()), release, reuse, end].concat()
            }
            Self::ForeignSeed => {
                let list = vec![Step::StartNeighbor("other", None), Step::ListForeignSeed(Some(members))];
                let end = vec![Step::ListForeignSeed(None), Step::StopNeighbors];
                [list, add(spare()), remove(spare()), end].concat()
            }
        }
    }
}
