//! The one case in which a cluster does not recover by itself: see "Without a witness" in `docs/semantics.md`.

use std::collections::{BTreeMap, BTreeSet};

use gristmill::membership::{FenceReason, MemberId};
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Event, Host, Run};

pub(crate) const EXCEPTION: &str = "exception: they wait until you restart a seed";

/// A member that has stopped its grains, and has not rejoined.
struct Fenced<'a> {
    id: MemberId,
    /// The members that it has counted. Empty if it was declared dead.
    view: &'a [MemberId],
}

/// Whether a run has failed because all members wait to rejoin, and no view is shared by a majority of its members.
pub(crate) fn needs_a_restart(run: &Run, members: usize) -> bool {
    if run.violation.as_ref().is_none_or(|violation| violation.rule != "the cluster does not recover") {
        return false;
    }
    let fenced = fenced_members(run);
    let views: BTreeSet<_> = fenced.values().map(|member| member.view).collect();
    let has_majority = |view: &[MemberId]| {
        let agreeing = fenced.values().filter(|member| member.view == view && view.contains(&member.id));
        2 * agreeing.count() > view.len()
    };
    fenced.len() == members && views.len() > 1 && !views.into_iter().any(has_majority)
}

fn fenced_members(run: &Run) -> BTreeMap<Host, Fenced<'_>> {
    let mut fenced = BTreeMap::new();
    for entry in &run.history {
        let Some(process) = entry.process else { continue };
        match &entry.event {
            Event::Cluster(ClusterEvent::Fenced { member, reason, .. }) => {
                let view = if let FenceReason::Partition(fence) = reason { fence.members.as_slice() } else { &[] };
                fenced.insert(process.host, Fenced { id: *member, view });
            }
            Event::Cluster(ClusterEvent::Rejoined { .. }) | Event::Ended => {
                fenced.remove(&process.host);
            }
            _ => {}
        }
    }
    fenced
}
