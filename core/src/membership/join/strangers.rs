//! Keeps two clusters apart that have the same name and secret, if one gets a former address of the other.
//!
//! Members contact the addresses of former members, and a joining node may too. Such a request has the sender's
//! [`Origin`], and the receiver accepts it only if they are related. Any other request goes to a seed at which the
//! sender knows of no former member, so it is trusted.
//!
//! A rejection cannot split a cluster whose nodes have the same seeds, because those relate them.

use alloc::vec::Vec;

use gristmill_messages::MemberId;

use super::{Joining, members};
use crate::member::{Address, MemberStatus};
use crate::membership::context::{Context, Phase};
use crate::membership::protocol::event::SeedFailure;
use crate::membership::table::record::Record;

/// A request lists at most this many seeds, and as many members.
const MAX_ADDRESSES: usize = 32;

/// What a join request to the address of a former member says about the cluster of its sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The member that the sender has last known at that address. It may still run there.
    pub former_member: Option<MemberId>,
    /// That address is one of the sender's seeds.
    pub is_seed: bool,
    /// The sender's seeds and members.
    pub addresses: Vec<Address>,
}

impl Joining {
    /// `None` if the receiver is trusted.
    pub(crate) fn origin(&self, receiver: &Address, cx: &Context) -> Option<Origin> {
        let recorded = || cx.table.others().iter().find(|it| it.member().address == *receiver).map(|it| it.id());
        let former_member = self.contacts.get(receiver).copied().flatten().or_else(recorded);
        let is_seed = self.listed.contains(receiver) && !self.lists_former_members;
        let is_trusted = match cx.phase {
            Phase::Joining => !self.may_be_recycled(receiver, cx),
            _ => is_seed && former_member.is_none(),
        };
        (!is_trusted).then(|| {
            // A member that is still listed at that address may have ended.
            let members = member_addresses(cx).filter(|address| *address != receiver).take(MAX_ADDRESSES);
            let own = &cx.table.me().member().address;
            let addresses = self.seed_addresses().take(MAX_ADDRESSES).chain(members).chain([own]).cloned().collect();
            Origin { former_member, is_seed, addresses }
        })
    }

    /// Whether a joining node has known a member at this address that may have ended since.
    pub(super) fn may_be_recycled(&self, address: &Address, cx: &Context) -> bool {
        let records = cx.table.others().iter().filter(|record| record.member().address == *address);
        let contacted = self.contacts.get(address).copied().flatten();
        let mut known = records.map(|record| record.id()).chain(contacted).peekable();
        let runs = |member| cx.table.get_live(member).is_some_and(|record| record.status() != MemberStatus::Suspect);
        let may_have_ended = known.peek().is_some() && !known.any(runs);
        self.cut_off.is_some() || may_have_ended && !self.follows_roster
    }

    /// Whether a request comes from this node's cluster, or from one that it should merge with.
    pub(crate) fn is_related(&self, sender: MemberId, origin: &Origin, cx: &Context) -> bool {
        let have_met = origin.former_member == Some(cx.me()) || cx.table.get(sender).is_some();
        let known = || self.seed_addresses().chain(member_addresses(cx));
        // This node's own address proves nothing, because the sender's list may be outdated.
        let own = &cx.table.me().member().address;
        let share_an_address = known().any(|address| address != own && origin.addresses.contains(address));
        let may_be_seed = members(cx).next().is_none() || self.listed.iter().any(|seed| self.is_own(seed, cx));
        let is_restarted_seed = origin.is_seed && may_be_seed && !self.has_running_seed(cx);
        let is_alone_without_seeds = known().next().is_none();
        have_met || share_an_address || is_restarted_seed || is_alone_without_seeds
    }

    /// Whether another seed of this node runs, or may run.
    fn has_running_seed(&self, cx: &Context) -> bool {
        if cx.phase == Phase::Joining {
            let is_down = |answer: &_| matches!(answer, Err(SeedFailure::Absent(_) | SeedFailure::Unreachable(_)));
            return self.seeds.iter().any(|(_, answer)| !is_down(answer));
        }
        let runs_at = |record: &Record, seed: &Address| {
            record.member().address == *seed || self.contacts.get(seed) == Some(&Some(record.id()))
        };
        members(cx).any(|record| self.listed.iter().any(|seed| runs_at(record, seed)))
    }

    /// During a rejoin, they include the addresses of the former members.
    fn seed_addresses(&self) -> impl Iterator<Item = &Address> {
        self.listed.iter().chain(self.seeds.iter().map(|(address, _)| address))
    }
}

fn member_addresses(cx: &Context) -> impl Iterator<Item = &Address> {
    members(cx).map(|record| &record.member().address)
}
