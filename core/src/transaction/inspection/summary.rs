//! Counts of calls by status, kind, method and error, and the grains with the worst backlogs, in bounded memory.

use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem::swap;
use core::time::Duration;

use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::item::{Item, Status};
use crate::transaction::changes::Entry;
use crate::transaction::job::{QueueGroup, QueueSummary};
use crate::transaction::stored::topic_backlog::TopicBacklog;

/// A grain with this many waiting calls has a backlog, however recent they are.
pub const LARGE_BACKLOG: u64 = 1_000;

/// A call that has waited for this long is delayed.
pub const LONG_WAIT: Duration = Duration::from_secs(30);

/// The number of groups of one status. The calls of further ones are counted without their kind and method.
const MAX_GROUPS: usize = 32;

/// The number of groups that differ only in their error.
const MAX_ERRORS: usize = 3;

const MAX_BACKLOGS: usize = 10;

/// The number of groups of queues. Those of further kinds are counted without their kind.
const MAX_QUEUE_GROUPS: usize = 64;

/// The number of bytes of an error by which calls are grouped.
const MAX_ERROR_BYTES: usize = 200;

/// The durable calls of a slot, or of several.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Summary {
    /// Each call is counted in one of them. The jobs of a grain count as one.
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<Group>,
    /// The largest first, and then the oldest.
    #[prost(message, repeated, tag = "2")]
    pub backlogs: Vec<Backlog>,
    /// The grain whose waiting calls are being counted.
    #[prost(message, optional, tag = "3")]
    last: Option<Backlog>,
    /// In the same order as `backlogs`.
    #[prost(message, repeated, tag = "4")]
    pub topics: Vec<TopicBacklog>,
    /// The queues of jobs, by kind and binding limit.
    #[prost(message, repeated, tag = "20")]
    pub queues: Vec<QueueGroup>,
}

/// Calls that have a status, a kind, a method and an error in common.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Group {
    #[prost(enumeration = "Status", tag = "1")]
    status: i32,
    /// They are jobs.
    #[prost(bool, tag = "2")]
    pub is_job: bool,
    /// One of their targets. Kind and name are empty if the calls have only their status in common.
    #[prost(message, required, tag = "3")]
    pub grain: ClusterIdentity,
    /// Empty for running jobs.
    #[prost(string, tag = "4")]
    pub method: String,
    /// The last error; may be empty.
    #[prost(string, tag = "5")]
    pub error: String,
    /// The errors only begin with `error`.
    #[prost(bool, tag = "6")]
    pub is_prefix: bool,
    /// Their number.
    #[prost(uint64, tag = "7")]
    pub count: u64,
    /// The earliest [`Item::since`].
    #[prost(uint64, tag = "8")]
    pub since: u64,
    /// The highest number of failed attempts.
    #[prost(uint32, tag = "9")]
    pub attempts: u32,
    /// The highest age of a call when it was counted. Unlike `since`, it holds even if that call has run meanwhile.
    #[prost(uint64, tag = "10")]
    pub waited: u64,
    /// The part of `count` that stands for grains whose jobs only wait.
    #[prost(uint64, tag = "12")]
    pub sleeping: u64,
}

/// The waiting calls of a grain.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Backlog {
    /// The grain.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The number of calls.
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// The time since which the oldest has been waiting.
    #[prost(uint64, tag = "3")]
    pub since: u64,
    /// When the last of them was counted.
    #[prost(uint64, tag = "4")]
    at: u64,
    /// The count of the previous pass, or 0 if that did not find this backlog.
    #[prost(uint64, tag = "5")]
    earlier_count: u64,
    #[prost(uint64, tag = "6")]
    earlier_at: u64,
    /// As in [`Group::waited`].
    #[prost(uint64, tag = "7")]
    pub waited: u64,
}

impl Summary {
    /// Counts a call. The calls of a grain in one table must follow each other.
    pub fn add(&mut self, entry: &Entry, now: u64) {
        if let Some(backlog) = &entry.call.topic_backlog
            && entry.is_scheduled()
        {
            // The backlog is current until the call is due, because a topic that makes progress replaces it.
            let waited = now.min(entry.call.next).saturating_sub(backlog.since);
            self.add_topic(TopicBacklog { waited, ..TopicBacklog::clone(backlog) });
        }

        if entry.is_queue_call() {
            for group in QueueSummary::decode(entry.call.message.clone()).unwrap_or_default().groups {
                self.add_queues(QueueGroup { kind: entry.call.kind.clone(), name: entry.call.name.clone(), ..group });
            }
        }

        let item = match Item::of_call(entry, now) {
            Some(item) => item,
            None if entry.is_wake_up() => Item::of_wake_up(&entry.call, now),
            None => return,
        };
        let sleeping = item.is_sleeping.into();
        let Item { status, is_job, grain, method, mut error, since, attempts, .. } = item;
        let waited = now.saturating_sub(since);
        if status == i32::from(Status::Waiting) {
            let backlog = Backlog { grain: grain.clone(), count: 1, since, waited, at: now, ..Backlog::default() };
            match &mut self.last {
                Some(last) if last.grain == grain => last.absorb(&backlog),
                last => {
                    if let Some(ended) = last.replace(backlog) {
                        self.add_backlog(ended);
                    }
                }
            }
        }
        let is_prefix = error.len() > MAX_ERROR_BYTES;
        error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
        self.add_group(Group {
            status,
            is_job,
            grain,
            method,
            error,
            is_prefix,
            count: 1,
            since,
            attempts,
            waited,
            sleeping,
        });
    }

    /// Adds the calls of other slots or tables.
    pub fn merge(&mut self, other: Self) {
        for group in other.groups {
            self.add_group(group);
        }
        for backlog in other.backlogs {
            self.add_backlog(backlog);
        }
        for backlog in other.topics {
            self.add_topic(backlog);
        }
        for group in other.queues {
            self.add_queues(group);
        }
    }

    /// The number of calls with a status.
    #[must_use]
    pub fn count(&self, status: Status) -> u64 {
        self.groups.iter().filter(|group| group.status() == status).map(|group| group.count).sum()
    }

    /// Ends a pass, and compares its backlogs with those of the previous one.
    #[must_use]
    pub(crate) fn following(mut self, previous: &Self) -> Self {
        if let Some(last) = self.last.take() {
            self.add_backlog(last);
        }
        for backlog in &mut self.backlogs {
            if let Some(earlier) = previous.backlogs.iter().find(|earlier| earlier.grain == backlog.grain) {
                backlog.earlier_count = earlier.count;
                backlog.earlier_at = earlier.at;
            }
        }
        self
    }

    /// This summary of a complete pass, except where the unfinished next one has already counted more.
    #[must_use]
    pub(crate) fn updated_by(&self, unfinished: &Self) -> Self {
        let unfinished = unfinished.clone().following(self);
        let is_newer = |group: &&Group| unfinished.count(group.status()) > self.count(group.status());
        let groups = self.groups.iter().filter(|group| !is_newer(group));
        let groups = groups.chain(unfinished.groups.iter().filter(is_newer)).cloned().collect();
        let mut updated = Self { groups, last: None, ..self.clone() };
        for backlog in unfinished.backlogs.iter().filter(|backlog| backlog.count > backlog.earlier_count) {
            updated.backlogs.retain(|earlier| earlier.grain != backlog.grain);
            updated.add_backlog(backlog.clone());
        }
        updated
    }

    fn add_backlog(&mut self, backlog: Backlog) {
        match self.backlogs.iter_mut().find(|known| known.grain == backlog.grain) {
            Some(known) => known.merge(backlog),
            None => self.backlogs.push(backlog),
        }
        self.backlogs.sort_by_key(|it| urgency(it.count, it.since));
        self.backlogs.truncate(MAX_BACKLOGS);
    }

    fn add_queues(&mut self, mut group: QueueGroup) {
        if self.queues.len() >= MAX_QUEUE_GROUPS && self.queues.iter().all(|known| known.kind != group.kind) {
            group.kind.clear();
            group.name.clear();
        }
        group.add_to(&mut self.queues);
    }

    fn add_topic(&mut self, backlog: TopicBacklog) {
        // While a slot moves, two members report it.
        self.topics.retain(|known| known.topic != backlog.topic);
        self.topics.push(backlog);
        self.topics.sort_by_key(|it| urgency(it.count, it.since));
        self.topics.truncate(MAX_BACKLOGS);
    }

    fn add_group(&mut self, mut group: Group) {
        if let Some(known) = self.groups.iter_mut().find(|known| known.covers(&group)) {
            known.absorb(&group);
            return;
        }

        let similar = self.groups.iter().filter(|known| known.is_similar(&group));
        let is_full = self.groups.iter().filter(|known| known.status == group.status).count() >= MAX_GROUPS;
        if is_full || similar.clone().count() >= MAX_ERRORS {
            match similar.map(|known| common_words(&known.error, &group.error)).max() {
                Some(length) => group.error.truncate(length),
                None => {
                    let Group { status, count, since, attempts, waited, sleeping, .. } = group;
                    group = Group { status, count, since, attempts, waited, sleeping, ..Group::default() };
                }
            }
            group.is_prefix = true;
        }

        self.groups.retain(|known| {
            let is_covered = group.covers(known);
            if is_covered {
                group.absorb(known);
            }
            !is_covered
        });
        self.groups.push(group);
    }
}

impl Group {
    fn is_similar(&self, other: &Self) -> bool {
        (self.status, self.is_job, &self.method, &self.grain.kind)
            == (other.status, other.is_job, &other.method, &other.grain.kind)
    }

    /// Whether the calls of the other group belong to this one.
    fn covers(&self, other: &Self) -> bool {
        if !self.is_similar(other) {
            return false;
        }
        if self.is_prefix {
            other.error.starts_with(&self.error)
        } else {
            !other.is_prefix && other.error == self.error
        }
    }

    fn absorb(&mut self, other: &Self) {
        if other.since < self.since {
            self.since = other.since;
            self.grain = other.grain.clone();
        }
        self.waited = self.waited.max(other.waited);
        self.count += other.count;
        self.sleeping += other.sleeping;
        self.attempts = self.attempts.max(other.attempts);
    }
}

impl Backlog {
    /// The change since the previous pass in calls per second, if that found this backlog too.
    #[must_use]
    pub fn change(&self) -> Option<f64> {
        let seconds = self.at.saturating_sub(self.earlier_at).max(1) as f64 / 1e3;
        (self.earlier_count > 0).then(|| (self.count as f64 - self.earlier_count as f64) / seconds)
    }

    /// Adds the grain's calls in another table. The trend is that of the larger part.
    fn merge(&mut self, mut other: Self) {
        if other.count > self.count {
            swap(self, &mut other);
        }
        if self.earlier_count > 0 {
            self.earlier_count += other.count;
        }
        self.absorb(&Self { at: self.at, ..other });
    }

    fn absorb(&mut self, other: &Self) {
        self.waited = self.waited.max(other.waited);
        self.count += other.count;
        self.since = self.since.min(other.since);
        self.at = other.at;
    }
}

/// Sorts large backlogs by their size, and then the others by their age.
fn urgency(count: u64, since: u64) -> impl Ord {
    (Reverse(if count >= LARGE_BACKLOG { count } else { 0 }), since)
}

/// The length in bytes of the common beginning of two texts, without a partial word or number at its end.
fn common_words(one: &str, other: &str) -> usize {
    let common = one.char_indices().zip(other.chars()).take_while(|((_, one), other)| one == other);
    common.filter(|(_, it)| !it.is_alphanumeric()).last().map_or(0, |((at, _), it)| at + it.len_utf8())
}
