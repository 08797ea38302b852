//! The load that 0.1.0 cannot compile: durable and scheduled calls, idempotency keys, collections and indexes. For that
//! version `.ci/update` replaces this file with `version/v0_1_0.rs`. This file may use only the API of 0.1.1.
//!
//! A payer numbers its payments. One transaction adds a payment to a collection and an index, sends it to a payee, and
//! schedules calls to a second payee and to the payer itself. Members of 0.1.0 host payees but no payers, so a payment
//! waits while one of them owns its payee.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gristmill::{
    ClusterActor, ClusterContext, GrainClient, GrainContext, GrainError, GrainStorage, Index, Kind, Order,
    PostgresStorage, Rows, Shutdown, State, Turn,
};
use gristmill_support::postgres::Server;
use tokio::time::{sleep, timeout};

use crate::files::append;
use crate::node::{TIMEOUT, config, end_of_input};
use crate::report::{Report, check, check_none};

/// The newest protocol that this build must offer.
pub(crate) const PROTOCOL: u32 = 5;

const PAYERS: usize = 16;

/// The delay of scheduled calls and of repeated keys. Replacing a member takes less, so many grains have moved by then.
const DELAY: Duration = Duration::from_secs(3);

/// A file with a line for each payment: [`PAID`], or the error.
const PAYMENTS: &str = "payments";
const PAID: &str = "ok";

const BY_PAYMENTS: Index<PayerClient, Ledger, u64> = Index::new("payments", |ledger| Some(ledger.paid));

/// A PostgreSQL server and its address, where it is installed.
pub(crate) async fn database() -> Option<(Server, String)> {
    // The connection pool of an old member grows with the number of CPUs.
    let server = Server::start_with("deploy-postgres", "max_connections=1000").await?;
    let url = server.create("deploy", "SET synchronous_commit = off").await;
    Some((server, url))
}

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Sender::kind(Sender::default).index(BY_PAYMENTS), Receiver::kind(Receiver::default)]
}

/// Calls payers until the standard input ends.
pub(crate) async fn pay(directory: &Path, context: &ClusterContext) {
    let mut end = pin!(end_of_input());
    for payer in (0..PAYERS).cycle() {
        if timeout(Duration::from_millis(200), &mut end).await.is_ok() {
            return;
        }
        match PayerClient::new(context, payer.to_string()).pay(String::new()).await {
            Ok(_) => append(&directory.join(PAYMENTS), PAID),
            Err(error) => append(&directory.join(PAYMENTS), format_args!("payer {payer}: {error}")),
        }
    }
}

/// Pays with idempotency keys until it is stopped, and repeats each call after [`DELAY`].
pub(crate) async fn pay_with_keys(
    context: ClusterContext,
    directory: PathBuf,
    client: usize,
    stopped: Arc<AtomicBool>,
) -> Report {
    let mut report = Report::default();
    let mut answered = VecDeque::new();
    for count in (0..).take_while(|_| !stopped.load(Ordering::Relaxed)) {
        let payer = PayerClient::new(&context, (count % PAYERS).to_string());
        let key = format!("{client}-{count}");
        match payer.once(&key).pay(key.clone()).await {
            Ok(number) => {
                append(&directory.join(PAYMENTS), PAID);
                let read = read_back(&context, &payer, &key, number).await;
                report.failed.extend(read.err().map(|error| format!("payment {key}: {error}")));
                answered.push_back((Instant::now(), payer, key, number));
            }
            Err(error) => append(&directory.join(PAYMENTS), format_args!("payment {key}: {error}")),
        }
        while let Some((_, payer, key, number)) = answered.pop_front_if(|(at, ..)| at.elapsed() >= DELAY) {
            match payer.once(&key).pay(key.clone()).await {
                Ok(again) if again == number => report.repeated += 1,
                other => report.failed.push(format!("payment {key} was answered with {number}, then {other:?}")),
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
    report
}

/// Checks that the collection and the index show a payment that was answered.
async fn read_back(
    context: &ClusterContext,
    payer: &PayerClient,
    key: &str,
    number: u64,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let stored = payer.reference(number).await?;
    let page = context.find(BY_PAYMENTS).range(number..).page(2 * PAYERS).await?;
    let entries = page.grains.iter().filter(|found| found.grain_name() == payer.grain_name()).count();
    if stored != key || entries != 1 {
        return Err(format!("its row is {stored:?}, and its payer has {entries} index entries").into());
    }
    Ok(())
}

/// Checks the results of the payments. Requires that all old members and payers have stopped.
pub(crate) async fn audit(case: &str, directory: &Path, url: &str, seed: &str) {
    // Reads the backend directly, because a call would wake a grain that the sweeper has missed.
    let storage = PostgresStorage::connect(url).await.unwrap();
    let began = Instant::now();
    let mut waiting = usize::MAX;
    while waiting > 0 && began.elapsed() < TIMEOUT {
        sleep(Duration::from_millis(100)).await;
        // Inboxes, dead letters and schedules. Empty rows are attempt markers.
        let rows = storage.scan(b"Q"..b"T", Order::Ascending, 1_000).await.unwrap();
        waiting = rows.iter().filter(|(_, call)| !call.is_empty()).count();
    }
    let config = config(&[seed]).require_encryption().build().unwrap();
    let (node, context) = ClusterActor::start_client(config).await.unwrap();
    let mut sent = 0;
    let mut lost = 0;
    let mut doubled = 0;
    let mut wrong_rows = 0;
    let mut wrong_entries = 0;
    let mut payers = 0;
    for name in (0..PAYERS).map(|payer| payer.to_string()) {
        let payer = PayerClient::new(&context, &*name);
        let Ledger { paid, settled } = payer.ledger().await.unwrap();
        let at_once = PayeeClient::new(&context, &*name).received().await.unwrap();
        let later = PayeeClient::new(&context, format!("later-{name}")).received().await.unwrap();
        sent += paid;
        for received in [at_once, later, settled] {
            lost += paid.abs_diff(received.highest) + received.missing.len() as u64;
            doubled += received.doubled;
        }
        wrong_rows += paid.abs_diff(payer.count_rows().await.unwrap());
        let page = context.find(BY_PAYMENTS).equal(paid).page(PAYERS).await.unwrap();
        wrong_entries += u64::from(paid > 0 && page.grains.iter().all(|found| found.grain_name() != name));
        payers += u64::from(paid > 0);
    }
    wrong_entries += payers.abs_diff(context.find(BY_PAYMENTS).count().await.unwrap());
    node.shutdown(Shutdown::immediate()).await.unwrap();
    let payments = std::fs::read_to_string(directory.join(PAYMENTS)).unwrap();
    let (paid, failed): (Vec<_>, Vec<_>) = payments.lines().partition(|line| *line == PAID);
    check(case, "payments", sent, paid.len() as u64);
    check_none(case, "failed payments", &failed);
    check(case, "durable calls left in storage", waiting, 0);
    check(case, "lost durable or scheduled calls", lost, 0);
    check(case, "duplicated durable or scheduled calls", doubled, 0);
    check(case, "missing or extra rows", wrong_rows, 0);
    check(case, "missing or extra index entries", wrong_entries, 0);
}

#[gristmill::grain]
trait Payer {
    /// Returns the number of the payment.
    async fn pay(&mut self, reference: String, turn: &Turn) -> Result<u64, GrainError>;
    /// Runs [`DELAY`] after a payment, and cancels its expiry.
    async fn settle(&mut self, number: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Never runs. If it is not cancelled, the audit finds it in the backend.
    async fn expire(&mut self, number: u64) -> Result<(), GrainError>;
    async fn reference(&mut self, number: u64) -> Result<String, GrainError>;
    async fn count_rows(&mut self) -> Result<u64, GrainError>;
    async fn ledger(&mut self) -> Result<Ledger, GrainError>;
}

#[derive(Clone, PartialEq, prost::Message)]
struct Ledger {
    #[prost(uint64, tag = "1")]
    paid: u64,
    #[prost(message, required, tag = "2")]
    settled: Received,
}

#[derive(Default)]
struct Sender {
    ledger: State<Ledger>,
    references: Rows<u64, String>,
}

impl Payer for Sender {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.ledger = State::load(context).await?;
        self.references = Rows::open(context, "references").await?;
        Ok(())
    }

    async fn pay(&mut self, reference: String, turn: &Turn) -> Result<u64, GrainError> {
        self.ledger.save(|ledger| ledger.paid += 1).await?;
        let number = self.ledger.paid;
        let this = PayerClient::new(turn.cluster(), turn.name());
        self.references.insert(turn, &number, &reference);
        turn.send(PayeeClient::new(turn.cluster(), turn.name()).deposit(number));
        turn.after(DELAY).send(PayeeClient::new(turn.cluster(), format!("later-{}", turn.name())).deposit(number));
        turn.after(DELAY).send(this.settle(number));
        turn.after(Duration::from_secs(24 * 60 * 60)).send(this.expire(number));
        Ok(number)
    }

    async fn settle(&mut self, number: u64, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel(PayerClient::new(turn.cluster(), turn.name()).expire(number));
        Ok(self.ledger.save(|ledger| ledger.settled.note(number)).await?)
    }

    async fn expire(&mut self, number: u64) -> Result<(), GrainError> {
        Err(GrainError::internal(format!("the expiry of payment {number} was not cancelled")))
    }

    async fn reference(&mut self, number: u64) -> Result<String, GrainError> {
        Ok(self.references.get(&number).await?.unwrap_or_default())
    }

    async fn count_rows(&mut self) -> Result<u64, GrainError> {
        let mut count = 0;
        let mut next = 0;
        loop {
            let page = self.references.ascending(next.., 1_000).await?;
            let Some((last, _)) = page.last() else { return Ok(count) };
            count += page.len() as u64;
            next = last + 1;
        }
    }

    async fn ledger(&mut self) -> Result<Ledger, GrainError> {
        Ok(Ledger::clone(&self.ledger))
    }
}

/// The numbers of the received payments. A retried payment may arrive after later ones.
#[derive(Clone, PartialEq, prost::Message)]
struct Received {
    #[prost(uint64, tag = "1")]
    highest: u64,
    #[prost(uint64, repeated, tag = "2")]
    missing: Vec<u64>,
    #[prost(uint64, tag = "3")]
    doubled: u64,
}

impl Received {
    fn note(&mut self, number: u64) {
        if number > self.highest {
            self.missing.extend(self.highest + 1..number);
            self.highest = number;
        } else if let Ok(index) = self.missing.binary_search(&number) {
            self.missing.remove(index);
        } else {
            self.doubled += 1;
        }
    }
}

#[gristmill::grain]
trait Payee {
    async fn deposit(&mut self, number: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn received(&mut self) -> Result<Received, GrainError>;
}

#[derive(Default)]
struct Receiver(State<Received>);

impl Payee for Receiver {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, number: u64, _: &Turn) -> Result<(), GrainError> {
        Ok(self.0.save(|received| received.note(number)).await?)
    }

    async fn received(&mut self) -> Result<Received, GrainError> {
        Ok(Received::clone(&self.0))
    }
}
