//! Decides which waiting transaction may take a connection. It performs no I/O.
//!
//! - The application's SQL leaves one connection for the library's reads. While there is such work, it also leaves one
//!   for commits without SQL, and one for SQL that is much faster.
//! - The transactions that need one worker leave connections for the other workers. Under load, a healthy worker may
//!   look stalled. Even then, no worker gets the last connection or the last write permit of a pool of 6 or more.
//! - A free connection goes to the compartment that has the fewest.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use crate::backend::postgres::compartment::{Compartment, Fingerprint, Workers};

/// How long a connection is kept free after the work that it is meant for has last occurred.
const RESERVE_LIFETIME: Duration = Duration::from_secs(60);

/// SQL counts as fast if other SQL in flight takes this many times as long.
const SLOW_FACTOR: u32 = 2;

/// A worker counts as stalled once a transaction that needs nothing else has taken this long. Lock waits are shorter.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// What the transactions of one worker leave: a connection that shows which worker is stalled, one for writes to the
/// others, and one for reads. A small pool leaves fewer.
const LEFT_BY_WORKER: usize = 3;
const MIN_PER_WORKER: usize = 3;

/// A shorter wait is normal under load, and does not show a shortage of connections.
const LONG_WAIT: Duration = Duration::from_millis(100);

/// The number of fingerprints whose durations are remembered.
const MAX_DURATIONS: usize = 4_096;

/// Transactions of one class are admitted in the order of their arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class {
    pub(super) compartment: Compartment,
    pub(super) writes: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Ticket {
    class: Class,
    number: u64,
}

pub(super) struct Admission<T> {
    /// The number of connections.
    pub(super) size: usize,
    /// Empty unless there are several.
    pub(super) workers: Workers,
    /// When a commit without SQL was last sent.
    pub(super) last_commit: Option<Instant>,
    waiting: BTreeMap<Class, BTreeMap<u64, Waiting<T>>>,
    running: Vec<Running>,
    next_number: u64,
    durations: HashMap<Fingerprint, Duration>,
    last_sql: Option<Fingerprint>,
    /// When SQL last followed other SQL.
    last_mixed: Option<Instant>,
}

struct Waiting<T> {
    waiter: T,
    since: Instant,
}

struct Running {
    class: Class,
    number: u64,
    since: Instant,
}

impl<T> Admission<T> {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            workers: Workers::default(),
            last_commit: None,
            waiting: BTreeMap::new(),
            running: Vec::new(),
            next_number: 0,
            durations: HashMap::new(),
            last_sql: None,
            last_mixed: None,
        }
    }

    pub(super) fn enqueue(&mut self, class: Class, waiter: T, now: Instant) -> Ticket {
        if let Some(sql) = class.compartment.sql.filter(|sql| *sql != Fingerprint::SCRIPT)
            && self.last_sql.replace(sql).is_some_and(|last| last != sql)
        {
            self.last_mixed = Some(now);
        }
        self.next_number += 1;
        self.waiting.entry(class).or_default().insert(self.next_number, Waiting { waiter, since: now });
        Ticket { class, number: self.next_number }
    }

    /// Removes a transaction that has ended or no longer waits.
    pub(super) fn remove(&mut self, ticket: Ticket, now: Instant) {
        self.dequeue(ticket);
        let ended = self.running.extract_if(.., |it| it.number == ticket.number).next();
        if let Some(ended) = ended
            && let Some(sql) = ended.class.compartment.sql
        {
            if self.durations.len() >= MAX_DURATIONS {
                self.durations.clear();
            }
            self.durations.insert(sql, now - ended.since);
        }
    }

    /// Admits one transaction, if any may begin.
    pub(super) fn admit(&mut self, now: Instant) -> Option<T> {
        let ticket = self.choose(now)?;
        self.running.push(Running { class: ticket.class, number: ticket.number, since: now });
        self.dequeue(ticket)
    }

    /// Returns whether a transaction has been waiting for long.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.waiting.values().filter_map(|queue| queue.values().next()).any(|first| now - first.since >= LONG_WAIT)
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<T> {
        let queue = self.waiting.get_mut(&ticket.class)?;
        let waiter = queue.remove(&ticket.number).map(|it| it.waiter);
        if queue.is_empty() {
            self.waiting.remove(&ticket.class);
        }
        waiter
    }

    fn choose(&self, now: Instant) -> Option<Ticket> {
        let heads =
            self.waiting.iter().filter_map(|(&class, queue)| Some(Ticket { class, number: *queue.keys().next()? }));
        let mut heads: Vec<_> = heads.filter(|head| self.has_room_for_sql(head.class, now)).collect();
        heads.sort_by_key(|head| (self.in_flight(head.class.compartment), head.number));

        let stalled = self.stalled_workers(now);
        // A transaction that needs several workers would starve if later ones could take each of them.
        let mut awaited = Workers::default();
        for head in heads {
            let workers = head.class.compartment.workers;
            if self.may_begin(head.class, stalled, awaited) {
                return Some(head);
            }
            if !workers.intersects(stalled) {
                awaited = awaited | workers;
            }
        }
        None
    }

    /// `awaited` are the workers that earlier transactions wait for.
    fn may_begin(&self, Class { compartment, writes }: Class, stalled: Workers, awaited: Workers) -> bool {
        // Each worker has a spare connection for one transaction that needs nothing else, and so shows if it stalls.
        let takes_spare = compartment.is_one_worker() && self.in_flight(compartment) == 0;
        // Once a worker has stalled, the others share one write permit, which the spare must not keep taking.
        let may_overtake = takes_spare && (stalled.is_empty() || !writes);
        let has_room =
            |worker| (takes_spare || self.has_room_on(worker, stalled)) && (!writes || self.may_write_on(worker));
        (may_overtake || !compartment.workers.intersects(awaited)) && compartment.workers.each().all(has_room)
    }

    fn has_room_for_sql(&self, class: Class, now: Instant) -> bool {
        let Some(sql) = class.compartment.sql else { return true };
        let all = || self.running.iter().map(|it| it.class).filter(|it| it.compartment.sql.is_some());
        let alike = || all().filter(|it| it.writes == class.writes);
        // Even in a small pool, turns and queries do not wait for each other.
        let Some(slowest) = alike().filter_map(|it| Some(self.duration(it.compartment.sql?, now))).max() else {
            return true;
        };
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| now - time < RESERVE_LIFETIME);
        // Most scripts run at startup, so one counts only until it ends.
        let is_mixed = is_recent(self.last_mixed) || all().any(|it| it.compartment.sql == Some(Fingerprint::SCRIPT));
        let reserves = usize::from(is_recent(self.last_commit)) + usize::from(is_mixed);
        let is_fast = self.duration(sql, now) * SLOW_FACTOR < slowest;
        let extra = usize::from(is_fast && is_mixed);

        let most = self.max_per_worker().min(self.size - 1);
        let unreserved = most.saturating_sub(reserves).max(1);
        let limit = (unreserved + extra).min(most);
        let alike_limit = if class.writes { limit } else { limit.min(self.size.div_ceil(2) + extra) };
        all().count() < limit && alike().count() < alike_limit
    }

    /// Transactions that wait for a stalled worker leave room for one more on their other workers. They cannot leave
    /// more, because one of those may be the worker that hangs.
    fn has_room_on(&self, worker: Workers, stalled: Workers) -> bool {
        let users = || self.running_on(worker).map(|it| it.compartment);
        let own = users().filter(|it| worker.intersects(stalled) || !it.workers.intersects(stalled)).count();
        let spare = usize::from(users().any(Compartment::is_one_worker));
        own < self.max_per_worker() && users().count() - spare <= self.max_per_worker()
    }

    /// Writes may exceed the limit of a worker by one, whether through its spare connection or an exemption.
    fn may_write_on(&self, worker: Workers) -> bool {
        self.running_on(worker).filter(|it| it.writes).count() <= self.max_per_worker()
    }

    fn running_on(&self, worker: Workers) -> impl Iterator<Item = Class> {
        self.running.iter().map(|it| it.class).filter(move |it| it.compartment.workers.intersects(worker))
    }

    fn max_per_worker(&self) -> usize {
        if self.workers.is_empty() { self.size } else { self.size.saturating_sub(LEFT_BY_WORKER).max(MIN_PER_WORKER) }
    }

    fn stalled_workers(&self, now: Instant) -> Workers {
        let late = self.running.iter().filter(|it| now - it.since >= STALL_TIMEOUT).map(|it| it.class.compartment);
        late.filter(|it| it.is_one_worker()).map(|it| it.workers).collect()
    }

    fn in_flight(&self, compartment: Compartment) -> usize {
        self.running.iter().filter(|it| it.class.compartment == compartment).count()
    }

    /// Returns the duration of the last transaction with this SQL, or the age of one in flight if that is more.
    fn duration(&self, sql: Fingerprint, now: Instant) -> Duration {
        let oldest = self.running.iter().find(|it| it.class.compartment.sql == Some(sql));
        oldest.map(|it| now - it.since).max(self.durations.get(&sql).copied()).unwrap_or_default()
    }
}
