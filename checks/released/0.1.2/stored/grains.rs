//! The grains whose data is in this directory. The writer and the tests share them.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use gristmill::calls::MetadataKey;
use gristmill::durable::{Job, StepContext, StepError};
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::storage::Sql;
use gristmill::{CallError, Collection, Kind, Turn, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const HOUR: Duration = Duration::from_secs(60 * 60);

/// The time this many hours after the data was written. That was in the year 2100, so that nothing has expired, and
/// times still have the length on which the index of stored replies relies.
pub fn hour(hours: u32) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800) + hours * HOUR
}

pub const TABLES: &str = "
    CREATE TABLE user_sales (number BIGINT PRIMARY KEY, item TEXT NOT NULL);
    CREATE TABLE user_step_keys (worker TEXT PRIMARY KEY, step_key TEXT NOT NULL)";

pub const USER: MetadataKey<(String, u32)> = MetadataKey::new("user");
pub const SALES: Topic<Item> = Topic::durable("sales");

pub fn user(name: &str) -> (String, u32) {
    (name.into(), 7)
}

/// Its fields are not in alphabetical order, because calls are identified by a hash of their sorted JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Item {
    pub name: String,
    pub atoms: f64,
}

pub fn item(name: &str) -> Item {
    Item { name: name.into(), atoms: 1e25 }
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize, JsonSchema)]
#[error("{missing} is sold out")]
pub struct SoldOut {
    pub missing: String,
}

pub fn shop_name() -> (String, u16) {
    ("Łódź/\"old town\"".into(), 2)
}

#[derive(Debug, Default, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Shop {
    pub sales: u64,
    pub restocked: Vec<String>,
    pub tickets: u64,
}

#[gristmill::grain(contract, name_type = (String, u16), schema = 2)]
impl Shop {
    pub const BY_SALES: Index<ShopClient, Self, u64> = Index::new("sales", |shop| Some(shop.sales));
    const RECEIPTS: Collection<(u64, uuid::Uuid), Item> = Collection::new("receipts");

    pub fn sell(&mut self, turn: &Turn<Self>, world: &World, item: Item, _note: Option<u8>) -> Result<u64, SoldOut> {
        if world.is_broken && item.name == "unicorn" {
            return Err(SoldOut { missing: item.name });
        }
        self.sales += 1;
        Self::RECEIPTS.insert(turn, &(self.sales, uuid::Uuid::from_u128(self.sales.into())), &item);
        turn.execute(Sql::new("INSERT INTO user_sales VALUES ($1, $2)").bind(self.sales).bind(&item.name));
        turn.publish(&SALES.with_key("east"), &item);
        Ok(self.sales)
    }

    pub fn schedule(&mut self, turn: &Turn<Self>) {
        turn.at(hour(2)).send(turn.me().restock(item("kept")));
        turn.at(hour(2)).send(turn.me().restock(item("equal")));
        turn.at(hour(2)).named("by name").send(turn.me().restock(item("named")));
        turn.at(hour(2)).send(WorkerClient::new(turn, "scheduled").work(item("order")));
    }

    pub fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel(turn.me().restock(item("equal")));
        turn.cancel_named("by name");
    }

    #[call(self_only)]
    fn restock(&mut self, turn: &Turn<Self>, item: Item) {
        self.restocked.push(format!("{} for {}", item.name, turn.metadata(USER).unwrap().0));
    }

    pub fn hire(&mut self, turn: &Turn<Self>, worker: String) {
        turn.send(WorkerClient::new(turn, worker).work(item("order")));
    }

    pub fn send_line(&mut self, turn: &Turn<Self>, line: String) {
        turn.send(WorkerClient::new(turn, "queued").note(line));
    }

    fn take_ticket(&mut self) {
        self.tickets += 1;
    }

    pub fn state(&self) -> Self {
        self.clone()
    }

    pub async fn receipts(&self, view: &View<Self>) -> Result<Vec<Item>, CallError> {
        let rows = Self::RECEIPTS.ascending(view, .., 100).await?;
        assert!(rows.iter().all(|((number, id), _)| id.as_u128() == u128::from(*number)));
        Ok(rows.into_iter().map(|(_, item)| item).collect())
    }
}

/// Its name determines where its job stops while the world is broken.
#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Worker {
    log: Vec<String>,
    signal: Option<u8>,
}

#[gristmill::grain]
impl Worker {
    pub fn start(&mut self, turn: &Turn<Self>) {
        let sent = turn.send(turn.me().work(item("order")).named("work"));
        if turn.name() == "fallback" {
            sent.or(turn.me().note("fallback".into()));
        }
    }

    pub fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel_named("work");
    }

    pub fn signal(&mut self, signal: u8) {
        self.signal = Some(signal);
    }

    fn note(&mut self, turn: &Turn<Self>, line: String) {
        self.log.push(format!("{line} for {}", turn.metadata(USER).unwrap().0));
    }

    pub fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    async fn work(job: &Job<Self>, world: &World, order: Item) -> Result<(), SoldOut> {
        assert_eq!(order, item("order"));
        let age = if world.is_broken { "old" } else { "new" };
        let begun = job.step("begin", async |_| Ok(age.to_owned())).await;
        job.update("log", |worker, _| worker.log.push("begun".into())).await;
        job.call("ticket", ShopClient::new(job, shop_name()).take_ticket()).await.unwrap();
        match job.name().as_str() {
            "sleeping" | "cancelled" => job.sleep("sleep", 2 * HOUR).await,
            "signalled" => assert_eq!(job.until("signal", 9 * HOUR, |worker| worker.signal).await, Some(5)),
            "timeout" => assert_eq!(job.until("signal", 2 * HOUR, |worker| worker.signal).await, None),
            "refused" if world.is_broken => return Err(SoldOut { missing: order.name }),
            "fallback" if !world.is_broken => return Err(SoldOut { missing: order.name }),
            _ => {}
        }
        job.step("finish", |step| world.finish(job.name(), step)).await;
        job.update("log", move |worker, turn| worker.note(turn, format!("{begun} job"))).await;
        Ok(())
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Reader {
    heard: Vec<String>,
}

#[gristmill::grain]
impl Reader {
    pub fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&SALES.with_key("east"));
    }

    pub fn unsubscribe(&mut self, turn: &Turn<Self>) {
        turn.unsubscribe(&SALES.with_key("east"));
    }

    #[call(subscriber)]
    fn sold(&mut self, turn: &Turn<Self>, world: &World, item: Item) -> Result<(), CallError> {
        if world.is_broken && turn.name() == "slow" && !self.heard.is_empty() {
            return Err(CallError::failed("the reader is broken"));
        }
        self.heard.push(format!("{} for {}", item.name, turn.metadata(USER).unwrap().0));
        world.events.lock().unwrap().push(format!("{} hears {}", turn.name(), item.name));
        Ok(())
    }

    pub fn heard(&self) -> Vec<String> {
        self.heard.clone()
    }
}

/// The world outside the cluster.
#[derive(Default, Clone)]
pub struct World {
    /// True while the data is written.
    pub is_broken: bool,
    pub events: Arc<Mutex<Vec<String>>>,
    pub steps: Arc<Mutex<Vec<FinishStep>>>,
}

/// One run of the step `finish`.
#[derive(Clone)]
pub struct FinishStep {
    pub worker: String,
    pub key: String,
    pub failures: u32,
}

impl World {
    /// The workers come last.
    pub fn kinds(&self) -> [Kind; 3] {
        [Kind::with::<Shop>(self.clone()), Kind::with::<Reader>(self.clone()), Kind::with::<Worker>(self.clone())]
    }

    pub fn step_of(&self, worker: &str) -> Option<FinishStep> {
        self.steps.lock().unwrap().iter().find(|step| step.worker == worker).cloned()
    }

    async fn finish(&self, worker: &str, step: StepContext) -> Result<(), StepError> {
        self.steps.lock().unwrap().push(FinishStep { worker: worker.into(), key: step.key, failures: step.failures });
        match worker {
            "running" | "fallback" if self.is_broken => std::future::pending().await,
            "failing" if self.is_broken => Err("the bank is down".into()),
            _ => Ok(()),
        }
    }
}
