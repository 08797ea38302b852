//! What the first released version cannot compile: stored calls, and the server for them. For that version
//! `.ci/update` puts `version/released.rs` in the place of this file.
//!
//! Payers, which only today's members host, number their payments and send each to a payee as a stored call. Members of
//! both versions host payees, and a payment waits while an old one owns its payee.

#[path = "../../../testkit/tests/storage/folder.rs"]
mod folder;
#[path = "../../../testkit/tests/storage/postgres.rs"]
#[allow(dead_code)] // the tests use more of it
mod postgres;

use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use gristmill::{
    ClusterActor, ClusterContext, GrainContext, GrainError, GrainStorage, Kind, Order, PostgresStorage, Shutdown,
    State, Turn,
};
use tokio::time::{sleep, timeout};

pub(crate) use self::folder::Folder;
use self::postgres::Server;
use crate::member::append;
use crate::{PATIENCE, config, end_of_input, row};

/// The newest protocol that this build must offer.
pub(crate) const PROTOCOL: u32 = 5;

const PAYERS: usize = 16;

/// A file with a line for each call to a payer: [`PAID`], or the error.
const PAYMENTS: &str = "payments";
const PAID: &str = "ok";

/// A PostgreSQL server and its address, where it is installed.
pub(crate) async fn database() -> Option<(Server, String)> {
    // The pool of an old member grows with the number of processors.
    let server = Server::start_with("deploy-postgres", "max_connections=1000").await?;
    let url = server.create("deploy", "SET synchronous_commit = off").await;
    Some((server, url))
}

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Sender::kind(Sender::default), Receiver::kind(Receiver::default)]
}

/// Calls payers until the standard input ends.
pub(crate) async fn pay(directory: &Path, context: &ClusterContext) {
    let mut end = pin!(end_of_input());
    for payer in (0..PAYERS).cycle() {
        if timeout(Duration::from_millis(200), &mut end).await.is_ok() {
            return;
        }
        match PayerClient::new(context, payer.to_string()).pay().await {
            Ok(()) => append(&directory.join(PAYMENTS), PAID),
            Err(error) => append(&directory.join(PAYMENTS), format_args!("payer {payer}: {error}")),
        }
    }
}

/// Prints what has become of the payments, and returns how many went wrong. No old member runs, and nobody pays.
pub(crate) async fn audit(case: &str, directory: &Path, url: &str, seed: &str) -> u64 {
    // Looks at the queues in the storage: a call would wake a payee that the members have forgotten.
    let (storage, began) = (PostgresStorage::connect(url).await.unwrap(), Instant::now());
    let mut waiting = usize::MAX;
    while waiting > 0 && began.elapsed() < PATIENCE {
        sleep(Duration::from_millis(100)).await;
        waiting = storage.scan(b"Q"..b"R", Order::Ascending, 100).await.unwrap().len();
    }
    let config = config(&[seed]).require_encryption().build().unwrap();
    let (node, context) = ClusterActor::start_client(config).await.unwrap();
    let (mut sent, mut lost, mut doubled) = (0, 0, 0);
    for name in (0..PAYERS).map(|payer| payer.to_string()) {
        let last = PayerClient::new(&context, &*name).paid().await.unwrap();
        let received = PayeeClient::new(&context, name).received().await.unwrap();
        sent += last;
        lost += last.abs_diff(received.highest) + received.missing.len() as u64;
        doubled += received.doubled;
    }
    node.shutdown(Shutdown::immediate()).await.unwrap();
    let payments = std::fs::read_to_string(directory.join(PAYMENTS)).unwrap();
    let (paid, failed): (Vec<_>, Vec<_>) = payments.lines().partition(|line| *line == PAID);
    row(case, "stored calls", sent, paid.len());
    row(case, "failed turns", failed.len(), "0");
    row(case, "stored calls that were not taken up", waiting, "0");
    row(case, "lost stored calls", lost, "0");
    row(case, "doubled stored calls", doubled, "0");
    failed.iter().take(10).for_each(|failed| println!("{failed}"));
    sent.abs_diff(paid.len() as u64) + (failed.len() + waiting) as u64 + lost + doubled
}

#[gristmill::grain]
trait Payer {
    async fn pay(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn paid(&mut self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Sender(State<u64>);

impl Payer for Sender {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn pay(&mut self, turn: &Turn) -> Result<(), GrainError> {
        self.0.save(|paid| *paid += 1).await?;
        turn.send(PayeeClient::new(turn.cluster(), turn.name()).deposit(*self.0));
        Ok(())
    }

    async fn paid(&mut self) -> Result<u64, GrainError> {
        Ok(*self.0)
    }
}

/// The numbers of the payments that have come. One that is tried again may come after later ones.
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
