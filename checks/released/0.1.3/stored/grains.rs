//! The grains whose data is in this directory. The writer and the tests share them.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::http::Request;
use gristmill::calls::{Blob, MetadataKey};
use gristmill::durable::{Job, Recurrence, StepError};
use gristmill::pubsub::Topic;
use gristmill::{CallError, ClusterContext, Kind, Turn};
use gristmill_http::Api;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;

pub const HOUR: Duration = Duration::from_secs(60 * 60);

/// The hours since Friday, 1 January 2100, 00:00 UTC. The writer ran from hour 0 to hour 1.
pub fn hour(hours: u32) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800) + hours * HOUR
}

/// Its value `Some("null")` needs a notation entry.
pub const USER: MetadataKey<Option<String>> = MetadataKey::new("user").idempotency_scope();
pub const SALES: Topic<String> = Topic::durable("sales");

/// With the job that starts them, they exceed the limit of 0.1.2.
pub const NESTED_JOBS: u32 = 1_000;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Sale {
    item: String,
    /// Only the hashes of the client's JSON can match a retry that leaves it out.
    #[serde(default = "rand::random")]
    #[schemars(!default, with = "Option<u32>")]
    token: u32,
}

pub fn sale(item: &str) -> Sale {
    Sale { item: item.into(), token: 0 }
}

/// Sells with an idempotency key, and returns the status and the body of the response.
pub async fn sell_over_http(context: &ClusterContext) -> (u16, String) {
    let api = Api::new().grain::<Depot>(["sell"]).unwrap().metadata(USER, |_| Some(Some("web".into())));
    let request = Request::post("/depot/shop/sell").header("content-type", "application/json");
    crate::send(&api.router(context), request.header("idempotency-key", "key"), r#"{"sale":{"item":"jug"}}"#).await
}

/// Its name determines its role.
#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Depot {
    #[serde(alias = "boss")]
    pub manager: String,
    pub logo: Blob,
    pub count: u32,
    pub log: Vec<String>,
}

#[gristmill::grain(contract)]
impl Depot {
    pub fn state(&self) -> Self {
        self.clone()
    }

    pub fn replace(&mut self, state: Self) {
        *self = state;
    }

    pub fn sell(&mut self, turn: &Turn<Self>, sale: Sale) -> u32 {
        turn.publish(&SALES, &sale.item);
        self.count += 1;
        self.count
    }

    pub fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&SALES);
    }

    #[call(subscriber)]
    fn sold(&mut self, turn: &Turn<Self>, outside: &Outside, item: String) -> Result<(), CallError> {
        outside.attempt(turn, &item)?;
        self.log.push(format!("{item} for {}", turn.metadata(USER).unwrap().unwrap()));
        Ok(())
    }

    pub fn schedule(&mut self, turn: &Turn<Self>) {
        // 11:00 in this zone is 02:00 UTC.
        const ZONE: &str = "Asia/Tokyo";
        let hourly = Recurrence::interval(HOUR).starting(hour(0));
        let tick = turn.me().tick();
        match turn.name().as_str() {
            "latest" | "equal" => turn.every(hourly).send(tick),
            "named" => turn.every(hourly).named("series").send(tick),
            "daily" => turn.every(Recurrence::days(1, ZONE).at(11, 0)).send(tick),
            "weekly" => turn.every(Recurrence::weeks(1, ZONE).on([2, 5]).at(11, 0)).send(tick),
            "monthly" => turn.every(Recurrence::months(1, ZONE).on([1, 15]).at(11, 0)).send(tick),
            "sender" => turn.every(hourly.catch_up(true)).send(DepotClient::new(turn, "target").tick_in_job()),
            _ => turn.every(hourly.catch_up(true)).send(tick),
        };
    }

    pub fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel(turn.me().tick());
        turn.cancel_named("series");
    }

    fn tick(&mut self, turn: &Turn<Self>, outside: &Outside) -> Result<(), CallError> {
        outside.attempt(turn, "tick")?;
        self.log.push(describe_time(turn.due()));
        Ok(())
    }

    async fn tick_in_job(job: &Job<Self>) {
        log(job, describe_time(job.due().unwrap())).await;
    }

    pub fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().work());
    }

    async fn work(job: &Job<Self>, outside: &Outside) {
        // The retry of this job acts like a version without the steps.
        if outside.is_broken && job.name() == "held" && outside.has_seen("held pays") {
            return;
        }
        let age = job.step("begin", async |_| Ok(if outside.is_broken { "old" } else { "new" }.to_owned())).await;
        log(job, "begun".into()).await;
        let outcome = match job.name().as_str() {
            "race" => race(job).await,
            "timeout" => drop_step(job, outside).await,
            "nested" => nest(job).await,
            name => {
                job.step("pay", async |_| outside.pay(name)).await;
                "paid"
            }
        };
        log(job, format!("{age} job {outcome}")).await;
    }

    async fn add(job: &Job<Self>, outside: &Outside, n: u32) {
        if outside.is_broken {
            pending::<()>().await;
        }
        job.update("add", move |depot, _| depot.count += n).await;
    }
}

fn describe_time(time: SystemTime) -> String {
    format!("hour {}", time.duration_since(hour(0)).unwrap().div_duration_f64(HOUR))
}

async fn log(job: &Job<Depot>, line: String) {
    job.update("log", |depot, _| depot.log.push(line)).await;
}

/// Both steps are recorded, and a replay polls the loser first.
async fn race(job: &Job<Depot>) -> &'static str {
    let decided = Notify::new();
    let mut slow = pin!(job.step("slow", async |_| Ok(decided.notified().await)));
    tokio::select! {
        biased;
        () = &mut slow => return "lost",
        () = job.step("fast", async |_| Ok(())) => decided.notify_one(),
    }
    slow.await;
    job.sleep("sleep", HOUR).await;
    "won"
}

/// The step would return if a replay ran it.
async fn drop_step(job: &Job<Depot>, outside: &Outside) -> &'static str {
    let step = job.step("hang", async |_| if outside.is_broken { pending().await } else { Ok(()) });
    let result = timeout(Duration::from_secs(1), step).await;
    job.sleep("sleep", HOUR).await;
    if result.is_ok() { "returned" } else { "timed out" }
}

async fn nest(job: &Job<Depot>) -> &'static str {
    let start = |_: &mut Depot, turn: &Turn<Depot>| {
        for n in 1..=NESTED_JOBS {
            turn.send(turn.me().add(n));
        }
    };
    job.update("start", start).await;
    job.sleep("sleep", HOUR).await;
    "nested"
}

/// The version of [`Depot`] before its field was renamed.
#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub struct OldDepot {
    boss: String,
    count: u32,
}

#[gristmill::grain(kind = "depot")]
impl OldDepot {
    pub fn visit(&mut self, new_boss: Option<String>) {
        self.count += 1;
        if let Some(boss) = new_boss {
            self.boss = boss;
        }
    }
}

/// The world outside the cluster.
#[derive(Default, Clone)]
pub struct Outside {
    /// True while the data is written.
    pub is_broken: bool,
    pub events: Arc<Mutex<Vec<String>>>,
}

impl Outside {
    pub fn kind(&self) -> Kind {
        Kind::with::<Depot>(self.clone()).hold_diverged_jobs(true)
    }

    pub fn has_seen(&self, prefix: &str) -> bool {
        self.events.lock().unwrap().iter().any(|event| event.starts_with(prefix))
    }

    /// Records the ids of the turns that fail in the writer.
    fn attempt(&self, turn: &Turn<Depot>, what: &str) -> Result<(), CallError> {
        if !["slow", "skipping", "stuck"].contains(&turn.name().as_str()) {
            return Ok(());
        }
        self.events.lock().unwrap().push(format!("{} {what} {}", turn.name(), turn.id()));
        if self.is_broken { Err(CallError::failed("the depot is closed")) } else { Ok(()) }
    }

    fn pay(&self, name: &str) -> Result<(), StepError> {
        self.events.lock().unwrap().push(format!("{name} pays"));
        if self.is_broken { Err("the bank is down".into()) } else { Ok(()) }
    }
}
