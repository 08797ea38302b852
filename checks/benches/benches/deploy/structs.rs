//! The load that needs 0.1.2: struct grains, metadata, jobs and a durable topic. For earlier versions `.ci/update`
//! replaces this file with `structs/unsupported.rs`. This file may use only the API of 0.1.2.
//!
//! A shop numbers its orders, and starts a job for each. The job charges in a step, sleeps while members are replaced,
//! calls a warehouse, and publishes to a topic. Every grain records the numbers that it has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gristmill::calls::MetadataKey;
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{ClusterActor, ClusterContext, Kind, Shutdown, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::files::append;
use crate::node::{TIMEOUT, config};
use crate::report::{Report, check, row};

pub(crate) const IS_SUPPORTED: bool = true;

const SHOPS: u64 = 16;
const READERS: u64 = 4;

/// Long enough that steps are running whenever a member stops.
const STEP_TIME: Duration = Duration::from_millis(300);
/// Long enough that many jobs resume on another build.
const SLEEP_TIME: Duration = Duration::from_secs(2);

/// A file with a line for each order that was answered.
const ORDERS: &str = "orders";
/// A file with the idempotency key of each run of a step.
const CHARGES: &str = "charges";

/// The shop that a client has called. The job and its published message inherit it.
const SHOP: MetadataKey<u64> = MetadataKey::new("shop");
/// Each shop publishes 1, 2, 3 and so on.
const COMPLETED: Topic<u64> = Topic::durable("completed");

pub(crate) fn kinds(directory: &Path) -> Vec<Kind> {
    let process = Process { charges: directory.join(CHARGES), build: std::env::current_exe().unwrap() };
    vec![Kind::with::<Shop>(process), Kind::of::<Warehouse>(), Kind::of::<Reader>()]
}

/// Places orders until it is stopped.
pub(crate) async fn order(context: ClusterContext, directory: PathBuf, stopped: Arc<AtomicBool>) -> Report {
    for reader in 0..READERS {
        ReaderClient::new(&context, reader).subscribe().once("subscribe").await.unwrap();
    }
    let mut report = Report::default();
    for shop in (0..SHOPS).cycle().take_while(|_| !stopped.load(Ordering::Relaxed)) {
        match ShopClient::new(&context, shop).order().with(SHOP, shop).await {
            Ok(()) => append(&directory.join(ORDERS), shop),
            Err(error) => report.failed.push(format!("order in shop {shop}: {error}")),
        }
        sleep(Duration::from_millis(100)).await;
    }
    report
}

/// Checks the results of the orders. Requires that all jobs have had time to end.
pub(crate) async fn audit(case: &str, directory: &Path, seed: &str, builds: usize) {
    let (node, context) = ClusterActor::start_client(config(&[seed]).build().unwrap()).await.unwrap();
    let deadline = Instant::now() + TIMEOUT;
    let mut orders = 0;
    let mut wrong_updates = 0;
    let mut wrong_calls = 0;
    let mut wrong_messages = 0;
    let mut resuming_builds = BTreeSet::new();
    for name in 0..SHOPS {
        let shop = ShopClient::new(&context, name).state().await.unwrap();
        orders += shop.orders;
        wrong_updates += shop.charged.errors(shop.orders) + shop.completed.abs_diff(shop.orders);
        wrong_calls += WarehouseClient::new(&context, name).shipped().await.unwrap().errors(shop.orders);
        for reader in 0..READERS {
            let reader = ReaderClient::new(&context, reader);
            while reader.heard(name).await.unwrap().complete < shop.orders && Instant::now() < deadline {
                sleep(Duration::from_millis(100)).await;
            }
            let heard = reader.heard(name).await.unwrap();
            wrong_messages += heard.errors(shop.orders) + heard.out_of_order;
        }
        resuming_builds.extend(shop.resuming_builds);
    }
    node.shutdown(Shutdown::immediate()).await.unwrap();

    let answered = std::fs::read_to_string(directory.join(ORDERS)).unwrap().lines().count() as u64;
    let charges = std::fs::read_to_string(directory.join(CHARGES)).unwrap();
    let keys = charges.lines().collect::<BTreeSet<_>>().len() as u64;
    row(case, "runs of steps", charges.lines().count(), "");
    check(case, "jobs", orders, answered);
    check(case, "idempotency keys of steps", keys, answered);
    check(case, "builds that resumed a job of another", resuming_builds.len(), builds);
    check(case, "lost or duplicated updates of jobs", wrong_updates, 0);
    check(case, "lost or duplicated calls of jobs", wrong_calls, 0);
    check(case, "lost, duplicated or reordered messages of the durable topic", wrong_messages, 0);
}

/// The member on which a job runs.
struct Process {
    charges: PathBuf,
    build: PathBuf,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Shop {
    orders: u64,
    charged: Seen,
    completed: u64,
    /// The builds that have completed a job which another build began.
    resuming_builds: BTreeSet<PathBuf>,
}

#[gristmill::grain(name_type = u64)]
impl Shop {
    fn order(&mut self, turn: &Turn<Self>) {
        self.orders += 1;
        turn.send(turn.me().fulfil(self.orders));
    }

    fn state(&self) -> Self {
        self.clone()
    }

    async fn fulfil(job: &Job<Self>, process: &Process, number: u64) {
        let charge = job.step("charge", |step| async move {
            append(&process.charges, step.key);
            sleep(STEP_TIME).await;
            Ok(process.build.clone())
        });
        let first_build = charge.await;
        job.update("charged", move |shop, _| shop.charged.record(number)).await;
        job.sleep("pack", SLEEP_TIME).await;
        job.call("ship", WarehouseClient::new(job, *job.name()).ship(number)).await.unwrap();

        let build = process.build.clone();
        let complete = move |shop: &mut Self, turn: &Turn<Self>| {
            shop.completed += 1;
            turn.publish(&COMPLETED, &shop.completed);
            if build != first_build {
                shop.resuming_builds.insert(build);
            }
        };
        job.update("complete", complete).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Warehouse {
    shipped: Seen,
}

#[gristmill::grain(name_type = u64)]
impl Warehouse {
    pub(crate) fn ship(&mut self, number: u64) {
        self.shipped.record(number);
    }

    pub(crate) fn shipped(&self) -> Seen {
        self.shipped.clone()
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Reader {
    by_shop: BTreeMap<u64, Seen>,
}

#[gristmill::grain(name_type = u64)]
impl Reader {
    fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&COMPLETED);
    }

    #[call(subscriber)]
    fn completed(&mut self, turn: &Turn<Self>, number: u64) {
        let shop = turn.metadata(SHOP).expect("the metadata was lost");
        self.by_shop.entry(shop).or_default().record(number);
    }

    fn heard(&self, shop: u64) -> Seen {
        self.by_shop.get(&shop).cloned().unwrap_or_default()
    }
}

/// Numbers from 1, each of which should arrive once.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Seen {
    /// All numbers up to this one have arrived.
    complete: u64,
    ahead: BTreeSet<u64>,
    duplicated: u64,
    pub(crate) out_of_order: u64,
}

impl Seen {
    pub(crate) fn record(&mut self, number: u64) {
        self.out_of_order += u64::from(number > self.complete + 1);
        if number <= self.complete || !self.ahead.insert(number) {
            self.duplicated += 1;
        }
        while self.ahead.remove(&(self.complete + 1)) {
            self.complete += 1;
        }
    }

    /// Counts the lost and duplicated numbers.
    pub(crate) fn errors(&self, expected: u64) -> u64 {
        expected.abs_diff(self.complete + self.ahead.len() as u64) + self.duplicated
    }
}
