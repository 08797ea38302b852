//! Both sides of a fetch: rules 2 to 6 of [moves](crate::placement::moves).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{ActivationId, MemberId};

use super::internal::{ActivationsOut, InternalEffect, InternalEvent};
use super::merge::is_discarded;
use super::{Activations, DirectoryPhase};
use crate::outbox::RequestId;
use crate::placement::handover::ListingVersion;
use crate::placement::moves::{DropCause, FetchQuery, FetchReply, MARKER, Offer};
use crate::time::Timestamp;

/// How long a holder keeps a request for which it has no parcel.
pub(super) const LONG_POLL: Duration = Duration::from_secs(1);

/// The backoff after a fetch that has failed, or whose parcels were all rejected.
const FETCH_BACKOFF: Duration = Duration::from_millis(100);

/// An upper bound of what a parcel adds to a reply apart from its contents and its identity, with its later release.
const OFFER_OVERHEAD: usize = 64;

/// The asker starts the grains of a reply together, which delays its other work.
const MAX_OFFERS: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// See [`StartFetching`](super::InternalInput::StartFetching).
    pub(super) may_fetch: bool,
    /// The listings for which the fetches have been begun.
    begun_for: ListingVersion,
    /// This node's fetches, by holder.
    fetches: BTreeMap<MemberId, Fetch>,
    /// The fetches of other members that wait for a parcel.
    polls: BTreeMap<MemberId, LongPoll>,
}

#[derive(Debug, Clone, Copy)]
enum Fetch {
    Due(Timestamp),
    InFlight(ListingVersion),
}

#[derive(Debug, Clone, Copy)]
struct LongPoll {
    request: RequestId,
    batch_bytes: usize,
    lease_end: Timestamp,
    until: Timestamp,
}

impl Fetch {
    const fn due_at(self) -> Option<Timestamp> {
        match self {
            Self::Due(at) => Some(at),
            Self::InFlight(_) => None,
        }
    }
}

impl Transfers {
    pub(super) fn next_deadline(&self) -> Option<Timestamp> {
        let fetches = self.fetches.values().filter_map(|fetch| fetch.due_at());
        fetches.chain(self.polls.values().map(|poll| poll.until)).min()
    }
}

/// The asker.
impl Activations {
    pub(super) fn send_due_fetches(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let listings = self.handover.listing_version();
        if self.transfers.begun_for != listings && self.may_fetch() {
            self.transfers.begun_for = listings;
            let topology = self.rendezvous.topology();
            for holder in topology.members().iter().chain(topology.leaving()) {
                let is_in_flight = matches!(self.transfers.fetches.get(&holder.id), Some(Fetch::InFlight(_)));
                if holder.kinds.contains(MARKER) && !is_in_flight {
                    self.transfers.fetches.insert(holder.id, Fetch::Due(now));
                }
            }
        }
        let due = self.transfers.fetches.extract_if(.., |_, fetch| fetch.due_at().is_some_and(|at| at <= now));
        for (holder, _) in due.collect::<Vec<_>>() {
            self.fetch(holder, Vec::new(), out);
        }
    }

    fn may_fetch(&self) -> bool {
        self.transfers.may_fetch && self.phase == DirectoryPhase::Serving && self.handover.serves()
    }

    /// A release is not repeated. If it is lost, the holder offers the parcel again.
    fn fetch(&mut self, holder: MemberId, released: Vec<ActivationId>, out: &mut ActivationsOut) {
        if self.may_fetch() && self.handover.has_listing(holder) {
            self.transfers.fetches.insert(holder, Fetch::InFlight(self.handover.listing_version()));
            out.effect(InternalEffect::Fetch { holder, released });
        }
    }

    pub(super) fn fetched(
        &mut self,
        now: Timestamp,
        holder: MemberId,
        reply: Option<FetchReply>,
        out: &mut ActivationsOut,
    ) {
        let Some(Fetch::InFlight(asked_with)) = self.transfers.fetches.remove(&holder) else { return };
        let Some(FetchReply { offers, released, has_more, clock }) = reply else { return self.back_off(now, holder) };
        self.handover.clock.follow(clock);
        for (hash, activation) in released {
            let held = self.handover.ended(holder, hash, activation);
            self.release(held, out);
        }
        if asked_with != self.handover.listing_version() || !self.may_fetch() {
            return self.fetch(holder, Vec::new(), out);
        }

        let has_offers = !offers.is_empty();
        let mut accepted = Vec::new();
        for Offer { activation, identity, parcel, has_failed } in offers {
            let hash = identity.stable_hash();
            // The parcel replaces a discarded activation, once that has stopped.
            let is_ready = !self.table.of_identity(&identity).is_some_and(is_discarded);
            if !is_ready || !self.may_host(&identity.kind, hash) || !self.handover.is_listed(holder, hash, activation) {
                continue;
            }
            accepted.push(activation);
            if self.merges.is_outdated(holder, activation) && !parcel.has_flush {
                out.event(InternalEvent::ParcelDropped { identity, has_flush: false, cause: DropCause::Outdated });
                continue;
            }
            if !has_failed {
                self.arrivals.take_over(hash, holder, self.rendezvous.topology());
            }
            self.park_copy(now, identity, parcel, out);
        }
        if has_offers && accepted.is_empty() {
            self.back_off(now, holder);
        } else if has_more || has_offers {
            self.fetch(holder, accepted, out);
        }
    }

    fn back_off(&mut self, now: Timestamp, holder: MemberId) {
        self.transfers.fetches.insert(holder, Fetch::Due(now + FETCH_BACKOFF));
    }
}

/// The holder.
impl Activations {
    pub(super) fn fetch_requested(&mut self, now: Timestamp, query: FetchQuery, out: &mut ActivationsOut) {
        let FetchQuery { request, asker, batch_bytes, lease_end, .. } = query;
        if let Some(abandoned) = self.transfers.polls.remove(&asker) {
            out.effect(InternalEffect::AnswerFetch(abandoned.request, None));
        }

        let mut released = Vec::new();
        for activation in query.released {
            if self.parcels.is_for(asker, activation)
                && let Some(identity) = self.unpark(activation, out)
            {
                released.push((identity.stable_hash(), activation));
            }
        }

        let poll = LongPoll { request, batch_bytes, lease_end, until: now + LONG_POLL };
        if released.is_empty() {
            self.transfers.polls.insert(asker, poll);
        } else {
            self.parcels.restart_timeout(now, asker);
            self.answer_fetch(now, asker, poll, released, !self.is_empty(), out);
        }
    }

    pub(super) fn answer_due_polls(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let is_empty = self.is_empty();
        let is_due =
            |asker: &MemberId, poll: &mut LongPoll| is_empty || poll.until <= now || self.parcels.has_any_for(*asker);
        for (asker, poll) in self.transfers.polls.extract_if(.., is_due).collect::<Vec<_>>() {
            // The scan happens at most once in each `LONG_POLL`.
            let has_more = self.parked() > 0 || self.table.iter().any(|slot| slot.state.drain_reason().is_some());
            self.answer_fetch(now, asker, poll, Vec::new(), has_more, out);
        }
    }

    fn answer_fetch(
        &self,
        now: Timestamp,
        asker: MemberId,
        poll: LongPoll,
        released: Vec<(u64, ActivationId)>,
        has_more: bool,
        out: &mut ActivationsOut,
    ) {
        // After an eviction, the grains may have run elsewhere.
        if now >= poll.lease_end {
            return out.effect(InternalEffect::AnswerFetch(poll.request, None));
        }
        let offers = self.next_batch(asker, poll.batch_bytes);
        let reply = FetchReply { offers, released, has_more, clock: self.clock() };
        out.effect(InternalEffect::AnswerFetch(poll.request, Some(reply)));
    }

    /// A parcel that exceeds a batch goes last and alone. A slow link, or a lower frame limit of the asker, could
    /// otherwise cost all parcels behind it.
    fn next_batch(&self, asker: MemberId, batch_bytes: usize) -> Vec<Offer> {
        let mut offers = Vec::new();
        let mut bytes = 0;
        let mut first_large = None;
        for offer in self.parcels.all_for(asker).take(MAX_OFFERS).filter_map(|activation| self.offer(activation)) {
            let Offer { identity, parcel, .. } = &offer;
            if parcel.contents.len() > batch_bytes {
                first_large.get_or_insert(offer);
                continue;
            }
            bytes += identity.kind.len() + identity.identity.len() + parcel.contents.len() + OFFER_OVERHEAD;
            offers.push(offer);
            if bytes >= batch_bytes {
                break;
            }
        }
        if offers.is_empty() { Vec::from_iter(first_large) } else { offers }
    }

    fn offer(&self, activation: ActivationId) -> Option<Offer> {
        let slot = self.table.of_activation(activation)?;
        let parcel = self.parcels.get(activation)?.clone();
        let has_failed = self.arrivals.has_failed(slot.hash);
        Some(Offer { activation, identity: Arc::clone(&slot.identity), parcel, has_failed })
    }
}
