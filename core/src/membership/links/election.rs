//! Chooses the member that withdraws because of broken links.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use gristmill_messages::MemberId;

use crate::member::KindName;

/// What a member knows about its links.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LinkReport {
    /// The members that it reaches only through a relay.
    pub broken: Vec<MemberId>,
    /// Whether it can take part in a handover with every member. The default stands for a missing report.
    pub is_steady: bool,
    /// Whether it has elected itself.
    pub is_candidate: bool,
}

/// A member that hosts grains.
#[derive(Debug, Clone)]
pub struct Host {
    /// Its id.
    pub id: MemberId,
    /// Its kinds, without markers.
    pub kinds: Vec<KindName>,
    /// Its answer.
    pub report: LinkReport,
}

/// The host to withdraw next. There is none unless a majority would remain after all necessary withdrawals.
pub(super) fn elect(hosts: &[Host]) -> Option<MemberId> {
    if !hosts.iter().all(|host| host.report.is_steady) {
        return None;
    }
    let mut remaining = hosts.iter().map(|host| (host.id, host)).collect();
    let first = worst(&remaining)?;
    while let Some(next) = worst(&remaining) {
        remaining.remove(&next);
    }
    (2 * remaining.len() > hosts.len()).then_some(first)
}

/// Of the hosts whose kinds others have too, the one with the most broken links. A tie goes to one that has noticed
/// the break itself, because it will also notice the repair, and then to the youngest.
fn worst(hosts: &BTreeMap<MemberId, &Host>) -> Option<MemberId> {
    let mut links: BTreeMap<MemberId, BTreeSet<MemberId>> = BTreeMap::new();
    for host in hosts.values() {
        for peer in host.report.broken.iter().filter(|peer| hosts.contains_key(peer)) {
            links.entry(host.id).or_default().insert(*peer);
            links.entry(*peer).or_default().insert(host.id);
        }
    }
    let is_replaceable = |host: &&&Host| {
        host.kinds.iter().all(|kind| hosts.values().any(|other| other.id != host.id && other.kinds.contains(kind)))
    };
    let rank = |host: &&Host| Some((links.get(&host.id)?.len(), !host.report.broken.is_empty(), host.id));
    hosts.values().filter(is_replaceable).filter_map(rank).max().map(|(.., id)| id)
}
