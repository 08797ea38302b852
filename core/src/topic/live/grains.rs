//! The subscribed grains: a cache of the stored list, with a cursor for each.
//!
//! A grain announces its subscription before it commits, so that no message has to wait for the database. The cache may
//! therefore have too many grains, which is harmless: each checks its own subscription. It lacks one only after a
//! fault, so the list is read again after a topology change, and periodically while there are messages.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use gristmill_messages::ClusterIdentity;
use prost::Message;

use super::buffer::Buffer;
use super::cursor::{Cursor, Recipient};
use super::delivery::{Loss, Work};
use super::format::{LEASE_TICKS, Report};
use crate::topic::log::{MAX_SUBSCRIBERS, Subscription};

/// The number of calls that all grains share. Each may have at least one in flight.
const SHARED_WINDOW: usize = 4_096;

/// How long messages wait for the first list. In a long outage, each topic would otherwise fill its buffer for good.
const MAX_LOADING_TICKS: u32 = 12;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Grains {
    /// By kind, a zero byte, and name.
    #[prost(btree_map = "string, message", tag = "1")]
    by_key: BTreeMap<String, SubscribedGrain>,
    /// While the list is being read: the position of the grains that it adds.
    #[prost(uint64, optional, tag = "2")]
    loading_from: Option<u64>,
    /// The ticks until the list is outdated.
    #[prost(uint32, tag = "3")]
    lease: u32,
    #[prost(bool, tag = "4")]
    was_loaded: bool,
    /// The ticks for which messages have waited for the first list.
    #[prost(uint32, tag = "5")]
    loading_ticks: u32,
}

#[derive(Clone, PartialEq, Message)]
struct SubscribedGrain {
    /// `None` once it has ended. The entry stays while a report or an outdated list may still name the grain.
    #[prost(message, optional, tag = "1")]
    subscription: Option<Subscription>,
    #[prost(message, required, tag = "2")]
    cursor: Cursor,
    /// The number of its announced subscriptions that the stored topic has not confirmed.
    #[prost(uint32, tag = "3")]
    unconfirmed: u32,
    /// The ticks until those count as undone.
    #[prost(uint32, tag = "4")]
    lease: u32,
    /// It may be missing from the list that is being read.
    #[prost(bool, tag = "5")]
    is_newer_than_list: bool,
    /// It has subscribed again since its delivery began.
    #[prost(bool, tag = "6")]
    is_renewed: bool,
    /// After the stored topic has removed the grain, it gets no message until this list has been read.
    #[prost(enumeration = "AwaitedList", tag = "7")]
    awaited_list: i32,
}

/// The list that shows whether a removed grain has subscribed again.
///
/// Each list that is read advances the state: `AfterNext`, `Next`, `Nothing`. A restarted read turns `AfterNext` into
/// `Next`. A new subscription, or a read that is given up, leads to `Nothing`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
enum AwaitedList {
    /// The grain gets its messages.
    Nothing = 0,
    /// The next list that arrives.
    Next = 1,
    /// The one after it, because the read in flight began before the removal.
    AfterNext = 2,
}

impl Grains {
    pub(super) fn is_idle(&self, buffer: &Buffer) -> bool {
        self.positions().all(|position| position >= buffer.last())
            && self.by_key.values().all(|grain| grain.unconfirmed == 0)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = u64> {
        let subscribed = self.by_key.values().filter(|grain| grain.subscription.is_some());
        subscribed.map(|grain| grain.cursor.position).chain(self.loading_from)
    }

    pub(super) fn undelivered(&self, buffer: &Buffer) -> u64 {
        let subscribed = self.by_key.values().filter(|grain| grain.subscription.is_some());
        // Without a list, any grain may be waiting for them.
        let unknown = self.loading_from.filter(|_| !self.was_loaded);
        let positions = subscribed.map(|grain| grain.cursor.position).chain(unknown);
        positions.map(|position| buffer.last().saturating_sub(position)).sum()
    }

    pub(super) fn announce(&mut self, subscription: Subscription, buffer: &Buffer) {
        let key = key_of(&subscription.grain);
        if !self.by_key.contains_key(&key) && !self.make_room() {
            return;
        }
        // Before the first list, the grain may be an earlier subscriber for which messages are waiting.
        let start = self.loading_from.filter(|_| !self.was_loaded).unwrap_or(buffer.last());
        let grain = self.by_key.entry(key).or_insert_with(|| SubscribedGrain::new(subscription.clone(), start));
        grain.set_awaited_list(AwaitedList::Nothing);
        if grain.subscription.replace(subscription).is_none() {
            grain.cursor.skip_to(buffer.last());
        }
        grain.unconfirmed = grain.unconfirmed.saturating_add(1);
        grain.lease = LEASE_TICKS;
        grain.is_newer_than_list = true;
        grain.is_renewed = grain.cursor.is_busy();
    }

    pub(super) fn remove(&mut self, grain: &ClusterIdentity) {
        if let Some(grain) = self.by_key.get_mut(&key_of(grain)) {
            grain.subscription = None;
        }
    }

    pub(super) fn stored(&mut self, grain: &ClusterIdentity) {
        match self.by_key.get_mut(&key_of(grain)) {
            Some(grain) if grain.unconfirmed > 0 => grain.unconfirmed -= 1,
            _ => self.outdate(),
        }
    }

    /// The next message would activate a grain that may have been deleted, but only the list shows whether it has
    /// subscribed again. That is read at the next message or tick, and not for each grain that leaves.
    pub(super) fn deleted(&mut self, grain: &ClusterIdentity, buffer: &Buffer, work: &mut Work) {
        self.outdate();
        let Some(grain) = self.by_key.get_mut(&key_of(grain)).filter(|grain| grain.unconfirmed == 0) else { return };
        // A list that is being read may still have the grain.
        grain.set_awaited_list(if self.loading_from.is_some() { AwaitedList::AfterNext } else { AwaitedList::Next });
        if grain.needs_list(buffer) {
            self.load_if_outdated(buffer, work);
        }
    }

    pub(super) const fn outdate(&mut self) {
        self.lease = 0;
    }

    pub(super) fn load_if_outdated(&mut self, buffer: &Buffer, work: &mut Work) {
        if self.lease > 0 || self.loading_from.is_some() {
            return;
        }
        self.remove_ended();
        self.loading_from = Some(buffer.last());
        self.resume_load(work);
    }

    pub(super) fn resume_load(&mut self, work: &mut Work) {
        if self.loading_from.is_none() {
            return;
        }
        for grain in self.by_key.values_mut() {
            grain.is_newer_than_list = grain.unconfirmed > 0;
            if grain.awaited_list() == AwaitedList::AfterNext {
                grain.set_awaited_list(AwaitedList::Next);
            }
        }
        self.lease = LEASE_TICKS;
        work.loads_subscribers = true;
    }

    pub(super) fn loaded(&mut self, subscriptions: Option<Vec<Subscription>>, buffer: &Buffer, work: &mut Work) {
        match subscriptions {
            Some(subscriptions) => {
                self.merge(subscriptions);
                self.load_if_outdated(buffer, work);
            }
            None if self.was_loaded => {
                self.loading_from = None;
                self.continue_without_list();
            }
            None if self.loading_ticks < MAX_LOADING_TICKS => self.resume_load(work),
            None => {
                let count = self.loading_from.take().map_or(0, |from| buffer.last().saturating_sub(from));
                work.losses.push(Loss::new("any grain", count, "the subscribers could not be read"));
                self.loading_ticks = 0;
                self.continue_without_list();
            }
        }
    }

    pub(super) fn dispatch(&mut self, buffer: &Buffer, work: &mut Work) {
        let share = self.share_of_window();
        let mut needs_list = false;
        for (key, grain) in &mut self.by_key {
            grain.dispatch(key, share, buffer, work);
            needs_list |= grain.needs_list(buffer);
        }
        if needs_list {
            self.load_if_outdated(buffer, work);
        }
    }

    pub(super) fn report(&mut self, report: &Report, buffer: &Buffer, work: &mut Work) {
        let share = self.share_of_window();
        let Some(grain) = self.by_key.get_mut(&report.subscriber) else { return };
        if !grain.cursor.apply(report) {
            return;
        }
        if !take(&mut grain.is_renewed) && report.is_unsubscribed {
            grain.subscription = None;
        }
        grain.dispatch(&report.subscriber, share, buffer, work);
    }

    pub(super) fn tick(&mut self, buffer: &Buffer, work: &mut Work) {
        self.lease = self.lease.saturating_sub(1);
        for (key, grain) in &mut self.by_key {
            grain.cursor.tick(key, work);
            grain.lease = grain.lease.saturating_sub(1);
            if grain.lease == 0 {
                grain.unconfirmed = 0;
            }
        }
        if self.loading_from.is_none() {
            self.remove_ended();
            if self.by_key.values().any(SubscribedGrain::awaits_list) {
                self.load_if_outdated(buffer, work);
            }
        } else if !self.was_loaded {
            self.loading_ticks = self.loading_ticks.saturating_add(1);
        }
    }

    fn merge(&mut self, subscriptions: Vec<Subscription>) {
        let Some(start) = self.loading_from.take() else { return };
        self.was_loaded = true;

        let mut listed = BTreeSet::new();
        for subscription in subscriptions {
            let key = key_of(&subscription.grain);
            listed.insert(key.clone());
            self.by_key.entry(key).or_insert_with(|| SubscribedGrain::new(subscription, start));
        }
        for (key, grain) in &mut self.by_key {
            if !grain.is_newer_than_list && !listed.contains(key) {
                grain.subscription = None;
            }
            grain.set_awaited_list(match grain.awaited_list() {
                AwaitedList::AfterNext => AwaitedList::Next,
                AwaitedList::Next | AwaitedList::Nothing => AwaitedList::Nothing,
            });
        }
    }

    fn continue_without_list(&mut self) {
        self.outdate();
        for grain in self.by_key.values_mut() {
            grain.set_awaited_list(AwaitedList::Nothing);
        }
    }

    /// Returns whether another grain fits. If one that has left was subscribed after all, the next list adds it.
    fn make_room(&mut self) -> bool {
        if self.by_key.len() >= MAX_SUBSCRIBERS {
            let has_left = |grain: &SubscribedGrain| grain.subscription.is_none() || grain.awaits_list();
            self.by_key.retain(|_, grain| !has_left(grain) || grain.cursor.is_busy());
        }
        self.by_key.len() < MAX_SUBSCRIBERS
    }

    fn remove_ended(&mut self) {
        self.by_key.retain(|_, grain| grain.subscription.is_some() || grain.cursor.is_busy());
    }

    fn share_of_window(&self) -> u32 {
        u32::try_from(SHARED_WINDOW / self.by_key.len().max(1)).unwrap_or(u32::MAX)
    }
}

impl SubscribedGrain {
    fn new(subscription: Subscription, position: u64) -> Self {
        Self { subscription: Some(subscription), cursor: Cursor::new(position), ..Self::default() }
    }

    fn awaits_list(&self) -> bool {
        self.awaited_list() != AwaitedList::Nothing
    }

    fn needs_list(&self, buffer: &Buffer) -> bool {
        self.awaits_list() && self.subscription.is_some() && self.cursor.position < buffer.last()
    }

    fn dispatch(&mut self, key: &str, max_window: u32, buffer: &Buffer, work: &mut Work) {
        if let Some(subscription) = self.subscription.as_ref().filter(|_| !self.awaits_list()) {
            let window = self.cursor.window.min(max_window);
            self.cursor.dispatch(&Recipient { key, subscription: Some(subscription), window }, buffer, work);
        }
    }
}

fn key_of(grain: &ClusterIdentity) -> String {
    format!("{}\0{}", grain.kind, grain.identity)
}
