//! The load generator, and the data that its requests must have stored.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_benches::{Order, setting};
use rand::random_range;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::ACCOUNTS;
use crate::http::{Argument, Connection, Request};

/// The time after which an operation counts as lost.
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);
/// The durable calls of a chain.
const HOPS: i64 = 10;
/// The distance between the accounts of successive first calls. It is prime, so that none is repeated.
const STRIDE: i64 = 611_953;

/// What one operation does. Each is a request with a new random idempotency key.
#[derive(Clone, Copy)]
pub(crate) enum Workload {
    /// Increments one account after the other.
    Fill,
    /// Increments an account that this workload has not called yet.
    First,
    /// Increments a random account.
    Increment,
    /// Increments a random account by the amount of an order, which has ten fields.
    Order,
    /// Increments account 0.
    Hot,
    /// Debits a random account, which credits another one exactly once.
    Transfer,
    /// Debits a random account and credits another one, in one transaction. If it is hot, there are only ten.
    Atomic { is_hot: bool },
    /// Starts a chain of durable calls, and waits until the last one runs. Supports only one caller.
    Chain,
    /// Increments a random account, and inserts a row into the application's table.
    Entry,
    /// Sends this many durable calls to account 0.
    Flood(i64),
    /// Half increments, a quarter transfers, and a quarter increments that overwrite one of the account's `rows`.
    Mixed { rows: i64 },
}

/// When operations start.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// A closed loop of this many operations.
    Count(u32),
    /// A closed loop for this time.
    Closed(Duration),
    /// An open loop with this many operations per second. Latency counts from the intended start, so it includes the
    /// wait for a free caller. Operations that are overdue at the end still run, since they are the slowest.
    Open(u32, Duration),
}

/// The effects of all operations that were answered.
#[derive(Default)]
pub(crate) struct Expected {
    pub(crate) balances: Vec<i64>,
    pub(crate) entries: i64,
    pub(crate) replies: i64,
    /// Both grains of each store the reply.
    pub(crate) atomic_calls: i64,
    /// The most recent request, with its reply.
    last: Option<(Request, i64)>,
}

/// The operations that have completed in some period.
#[derive(Default)]
pub(crate) struct Completed {
    pub(crate) latencies: Vec<Duration>,
    /// The requests that failed, and were repeated with their key.
    pub(crate) retries: u32,
}

pub(crate) struct Load {
    pub(crate) expected: RefCell<Expected>,
    pub(crate) completed: RefCell<Completed>,
    first_calls: Cell<i64>,
    ports: Vec<u16>,
    arrivals: UdpSocket,
}

/// Returns the duration of one measurement.
pub(crate) fn loop_time() -> Duration {
    Duration::from_millis(setting("LOOP_MS", 2_000))
}

/// Waits for the intended start of an operation in an open loop, and returns the time from which its latency counts.
///
/// Tokio's timer is up to 2 ms late even on an idle machine, which would hide a distance of 1 ms. Any further delay
/// counts, because the system under test may have caused it.
pub(crate) async fn wait_for_start(intended: Instant) -> Instant {
    if Instant::now() >= intended {
        return intended;
    }
    sleep_until(intended).await;
    Instant::now().min(intended + Duration::from_millis(2))
}

impl Load {
    pub(crate) fn new(ports: Vec<u16>, arrivals: UdpSocket) -> Self {
        let expected = Expected { balances: vec![0; *ACCOUNTS as usize], ..Expected::default() };
        Self { expected: expected.into(), completed: RefCell::default(), first_calls: Cell::new(0), ports, arrivals }
    }

    /// Opens a connection for each caller, evenly spread over the services.
    pub(crate) async fn connect(&self, callers: usize) -> Vec<Connection> {
        join_all(self.ports.iter().cycle().take(callers).map(|port| Connection::open(*port))).await
    }

    /// Runs operations, one at a time on each connection.
    pub(crate) async fn run(&self, connections: &mut [Connection], workload: Workload, pace: Pace) {
        let began = Instant::now();
        let started = Cell::new(0);
        let caller = async |connection: &mut Connection| {
            loop {
                let number = started.replace(started.get() + 1);
                let now = Instant::now();
                let start = match pace {
                    Pace::Count(count) if number < count => now,
                    Pace::Closed(time) if now < began + time => now,
                    Pace::Open(rate, time) => {
                        let intended = began + Duration::from_secs(number.into()) / rate;
                        if intended >= began + time {
                            return;
                        }
                        wait_for_start(intended).await
                    }
                    _ => return,
                };
                timeout(OPERATION_TIMEOUT, self.operate(connection, workload, number))
                    .await
                    .expect("an operation is lost");
                self.completed.borrow_mut().latencies.push(start.elapsed());
            }
        };
        join_all(connections.iter_mut().map(&caller)).await;
    }

    /// Repeats the last request, which must get the same reply. That it has no effect shows in the balances.
    pub(crate) async fn repeat_last(&self) {
        let (request, reply) = self.expected.borrow().last.clone().unwrap();
        assert_eq!(self.send(&mut self.connect(1).await[0], &request).await, reply, "the reply to a repeated key");
    }

    async fn operate(&self, connection: &mut Connection, workload: Workload, number: u32) {
        let any = random_range(0..*ACCOUNTS);
        let accounts = *ACCOUNTS;
        let transfer = || (any, "transfer", (any + random_range(1..accounts)) % accounts);
        let (account, method, argument) = match workload {
            Workload::Fill => (i64::from(number) % accounts, "add", 1),
            Workload::First => (self.next_unused_account(), "add", 1),
            Workload::Increment => (any, "add", 1),
            Workload::Order => (any, "place", 1),
            Workload::Hot => (0, "add", 1),
            Workload::Transfer => transfer(),
            Workload::Atomic { is_hot } => {
                let accounts = if is_hot { 10 } else { accounts };
                (any % accounts, "swap", (any + random_range(1..accounts)) % accounts)
            }
            Workload::Chain => (any, "relay", HOPS),
            Workload::Entry => (any, "book", 1),
            Workload::Flood(calls) => (random_range(1..accounts), "flood", calls),
            Workload::Mixed { rows } => match number % 4 {
                0 => transfer(),
                2 => (any, "record", random_range(0..rows)),
                _ => (any, "add", 1),
            },
        };
        let argument = match workload {
            Workload::Order => Argument::Order(Order::new(argument)),
            _ => Argument::Number(argument),
        };
        let request = Request::new(account, method, argument);
        let reply = self.send(connection, &request).await;
        self.expected.borrow_mut().apply(request, reply);
        if matches!(workload, Workload::Chain) {
            // A method can run more than once, so an earlier chain may report its end again.
            let mut last = [0xff; 8];
            while i64::from_be_bytes(last) != (account + HOPS) % accounts {
                self.arrivals.recv(&mut last).await.unwrap();
            }
        }
    }

    fn next_unused_account(&self) -> i64 {
        let earlier = self.first_calls.replace(self.first_calls.get() + 1);
        assert!(earlier < *ACCOUNTS, "all accounts have been called: raise GRAINS");
        earlier * STRIDE % *ACCOUNTS
    }

    async fn send(&self, connection: &mut Connection, request: &Request) -> i64 {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match connection.send(request).await {
                Ok(reply) => return reply,
                Err(error) => assert!(attempts < 50, "{} of account {}: {error}", request.method, request.account),
            }
            self.completed.borrow_mut().retries += 1;
            sleep(Duration::from_millis(10) * attempts).await;
        }
    }
}

impl Expected {
    fn apply(&mut self, request: Request, reply: i64) {
        let account = request.account;
        let argument = request.argument.number();
        let mut add = |account: i64, cents| self.balances[(account % *ACCOUNTS) as usize] += cents;
        match &*request.method {
            "transfer" | "swap" => [(account, -1), (argument, 1)].into_iter().for_each(|(to, cents)| add(to, cents)),
            "flood" => [(account, -argument), (0, argument)].into_iter().for_each(|(to, cents)| add(to, cents)),
            "relay" => (0..argument).for_each(|hop| add(account + hop, 1)),
            "record" => add(account, 1),
            _ => add(account, argument),
        }
        self.entries += i64::from(request.method == "book");
        self.replies += 1;
        self.atomic_calls += i64::from(request.method == "swap");
        self.last = Some((request, reply));
    }
}
