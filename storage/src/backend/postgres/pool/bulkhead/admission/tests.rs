use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::sql::Sql;

const SECOND: Duration = Duration::from_secs(1);

/// Each waiter is its class.
struct Pool {
    admission: Admission<Class>,
    now: Instant,
}

impl Pool {
    fn new(size: usize) -> Self {
        Self { admission: Admission::new(size), now: Instant::now() }
    }

    fn with_workers(size: usize) -> Self {
        let mut pool = Self::new(size);
        pool.admission.workers = (0..3).map(Workers::one).collect();
        pool
    }

    fn enqueue(&mut self, class: Class) -> Ticket {
        self.admission.enqueue(class, class, self.now)
    }

    fn admit_all(&mut self) -> Vec<Class> {
        std::iter::from_fn(|| self.admission.admit(self.now)).collect()
    }

    /// Queues more transactions than there are connections, and returns how many of the class begin.
    fn flood(&mut self, class: Class) -> usize {
        for _ in 0..=self.admission.size {
            self.enqueue(class);
        }
        self.admit_all().into_iter().filter(|admitted| *admitted == class).count()
    }

    /// Returns the transactions that begin in its place.
    fn end(&mut self, ticket: Ticket) -> Vec<Class> {
        self.admission.remove(ticket, self.now);
        self.admit_all()
    }
}

fn turn(text: &'static str) -> Class {
    let compartment = Compartment { sql: Some(Fingerprint::of(&Sql::new(text))), ..Compartment::default() };
    Class { compartment, writes: true }
}

fn query(text: &'static str) -> Class {
    Class { writes: false, ..turn(text) }
}

fn commit(workers: &[usize]) -> Class {
    let compartment = Compartment::on(workers.iter().copied().map(Workers::one).collect());
    Class { compartment, writes: true }
}

fn load(worker: usize) -> Class {
    Class { writes: false, ..commit(&[worker]) }
}

#[test]
fn connection_for_commits_is_kept_only_while_they_occur() {
    let mut pool = Pool::new(9);
    pool.admission.last_commit = Some(pool.now);
    assert_eq!(pool.flood(turn("slow")), 7);
    pool.now += RESERVE_LIFETIME;
    assert_eq!(pool.flood(turn("slow")), 1);
}

#[test]
fn only_faster_sql_gets_the_last_connection() {
    let mut pool = Pool::new(9);
    let earlier = pool.enqueue(turn("fast"));
    pool.end(earlier);
    assert_eq!(pool.flood(turn("slow")), 7);
    pool.now += SECOND;
    assert_eq!(pool.flood(turn("slow")), 0);
    assert_eq!(pool.flood(turn("fast")), 1);
}

#[test]
fn queries_leave_connections() {
    assert_eq!(Pool::new(9).flood(query("slow")), 5);
}

#[test]
fn turn_and_query_begin_in_a_pool_of_any_size() {
    for size in 1..=10 {
        let mut pool = Pool::new(size);
        assert_ne!(pool.flood(turn("slow")), 0);
        assert_eq!(pool.flood(query("slow")), 1);
    }
}

#[test]
fn free_connection_goes_to_the_compartment_with_the_fewest() {
    let mut pool = Pool::with_workers(9);
    let first = pool.enqueue(commit(&[0, 1]));
    pool.flood(commit(&[0, 1]));
    assert_eq!(pool.flood(commit(&[0, 2])), 0);
    assert!(pool.end(first) == [commit(&[0, 2])]);
}

#[test]
fn stalled_worker_leaves_connections_for_the_others() {
    let mut pool = Pool::with_workers(9);
    assert_eq!(pool.flood(commit(&[0, 1])), 6);
    assert_eq!(pool.flood(commit(&[0])), 1);
    assert_eq!(pool.flood(commit(&[1, 2])), 0);
    pool.now += STALL_TIMEOUT;
    let admitted = pool.admit_all();
    assert!(!admitted.is_empty() && admitted.iter().all(|class| *class == commit(&[1, 2])));
}

#[test]
fn slow_worker_lets_no_hung_one_take_all_write_permits() {
    let [hung, slow, other] = [0, 1, 2];
    let mut pool = Pool::with_workers(9);
    assert_eq!(pool.flood(commit(&[hung, slow])), 6);
    let probe = pool.enqueue(commit(&[slow]));
    pool.admit_all();
    pool.now += STALL_TIMEOUT;
    assert_eq!(pool.flood(commit(&[hung, other])), 1);
    assert_eq!(pool.flood(commit(&[hung])), 0);

    // A read still finds the worker that hangs, and the others then share what is left.
    pool.end(probe);
    assert_eq!(pool.flood(load(hung)), 1);
    pool.now += STALL_TIMEOUT;
    assert_eq!(pool.flood(commit(&[slow, other])), 1);
}

#[test]
fn writes_to_one_worker_starve_none_to_several() {
    let mut pool = Pool::with_workers(9);
    pool.flood(commit(&[0, 1, 2]));
    pool.flood(commit(&[0]));
    pool.now += STALL_TIMEOUT;
    let [first, second] = [1, 2].map(|worker| pool.enqueue(commit(&[worker])));
    pool.admit_all();
    assert_eq!(pool.flood(commit(&[1, 2])), 0);
    pool.flood(commit(&[1]));
    assert!(pool.end(first).is_empty());
    assert!(pool.end(second) == [commit(&[1, 2])]);
}

#[test]
fn no_worker_gets_the_last_connection_or_write_permit() {
    for size in 6..=12 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(size as u64);
        let mut pool = Pool::with_workers(size);
        let mut tickets = Vec::new();
        for _ in 0..5_000 {
            let workers = Vec::from_iter((0..3).filter(|_| random.random()));
            tickets.push(pool.enqueue(Class { writes: random.random_ratio(3, 4), ..commit(&workers) }));
            pool.now += STALL_TIMEOUT / 10;
            if tickets.len() > 4 * size {
                pool.end(tickets.swap_remove(random.random_range(0..tickets.len())));
            }
            pool.admit_all();
            for worker in (0..3).map(Workers::one) {
                assert!(pool.admission.running_on(worker).count() < size);
                assert!(pool.admission.running_on(worker).filter(|it| it.writes).count() < size - 1);
            }
        }
    }
}

#[test]
fn only_a_long_wait_counts_as_full() {
    let mut pool = Pool::new(2);
    let running = pool.enqueue(turn("slow"));
    let cancelled = pool.enqueue(turn("slow"));
    pool.admit_all();
    assert!(!pool.admission.is_full(pool.now));
    pool.now += LONG_WAIT;
    assert!(pool.admission.is_full(pool.now));

    pool.end(cancelled);
    assert!(!pool.admission.is_full(pool.now));
    assert!(pool.end(running).is_empty());
}
