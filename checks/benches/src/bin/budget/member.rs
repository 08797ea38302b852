//! `PROGRAM URL BUDGET ACTIVE CALLERS SHAPE=GRAINS…` fills grains of each shape in turn, and prints its peak memory.
//!
//! The budget may be lowered for a while, so it then fills more of them until `ACTIVE` grains are active at once.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill::durable::Job;
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind, Shutdown, Turn};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const EMPTY_GRAIN_BYTES: u64 = 3_000;
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Cart {
    fills: u32,
    text: String,
    lines: Vec<Value>,
    maps: Vec<BTreeMap<String, u32>>,
    #[serde(skip)]
    cache: Arc<[u8]>,
}

#[gristmill::grain]
impl Cart {
    fn fill(&mut self, turn: &Turn<Self>, shape: String) {
        self.fills += 1;
        match shape.as_str() {
            "text" => self.text = "x".repeat(50_000),
            "values" => self.lines = lines(),
            "maps" => self.maps = (0..200).map(|count| [("n".into(), count)].into()).collect(),
            "unstored" => self.cache = vec![1; 100_000].into(),
            "jobs" => _ = turn.send(turn.me().remind("x".repeat(20_000))),
            _ => panic!("unknown shape"),
        }
    }

    #[call(write_behind)]
    fn draft(&mut self) {
        self.fills += 1;
        self.lines = lines();
    }

    fn fills(&self) -> u32 {
        self.fills
    }

    async fn remind(job: &Job<Self>, text: String) {
        job.sleep("wait", Duration::from_secs(86_400)).await;
        job.update("remind", move |cart, _| cart.text = text).await;
    }
}

#[derive(Default, Clone)]
struct Canvas {
    pixels: Vec<u8>,
}

#[gristmill::grain(memory)]
impl Canvas {
    fn paint(&mut self) {
        self.pixels = vec![1; 100_000];
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Session {
    #[serde(skip)]
    cache: Arc<[u8]>,
}

#[gristmill::grain]
impl Session {
    /// The wait limits the rate to several times that of the queue of hooks.
    async fn open(&mut self) {
        self.cache = vec![1; 100_000].into();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    #[call(on_deactivate)]
    async fn close(&mut self) {
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

fn lines() -> Vec<Value> {
    (0..100).map(|number| json!({ "product": format!("p{number}"), "quantity": number })).collect()
}

#[tokio::main(worker_threads = 4)]
pub(crate) async fn run() {
    tracing_subscriber::fmt().with_ansi(false).with_env_filter("warn").init();
    let mut arguments = std::env::args().skip(1);
    let storage = PostgresStorage::connect(&arguments.next().unwrap()).await.unwrap();
    let config = ClusterConfig::builder("budget")
        .storage(storage.without_durability_warnings())
        .request_timeout(TIMEOUT)
        .kind(Kind::of::<Cart>().idle_after(None))
        .kind(Kind::of::<Canvas>().idle_after(None))
        .kind(Kind::of::<Session>().idle_after(None))
        .memory_budget(arguments.next().unwrap().parse().unwrap());
    let (member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();

    let active = arguments.next().unwrap().parse().unwrap();
    let callers = arguments.next().unwrap().parse().unwrap();
    for argument in arguments {
        let (shape, grains) = argument.split_once('=').unwrap();
        scan(&context, shape, grains.parse().unwrap(), active, callers).await;
    }
    println!("peak {}", status("VmHWM:") - status("RssFile:"));
    member.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
}

async fn scan(context: &ClusterContext, shape: &str, grains: usize, active: u64, callers: usize) {
    let cart = |number| CartClient::new(context, format!("{shape}-{number}"));
    let fill = async |number: usize| match shape {
        "memory" => CanvasClient::new(context, number.to_string()).paint().await.unwrap(),
        "hooks" => SessionClient::new(context, number.to_string()).open().await.unwrap(),
        "write-behind" => cart(number).draft().await.unwrap(),
        _ => cart(number).fill(shape.to_owned()).await.unwrap(),
    };
    stream::iter(0..grains).for_each_concurrent(callers, fill).await;
    if shape == "hooks" {
        return;
    }
    if shape == "memory" {
        // The estimate includes all grains once the budget has been checked again.
        let checked = async {
            while context.metrics().unwrap().grain_memory_bytes < grains as u64 * EMPTY_GRAIN_BYTES {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        assert!(tokio::time::timeout(TIMEOUT, checked).await.is_ok(), "the budget is not checked");
        return;
    }
    for number in (0..grains).step_by(grains / 50) {
        assert_eq!(cart(number).fills().await.unwrap(), 1);
    }
    let is_below = |_: &usize| context.metrics().unwrap().activations < active;
    let refill = stream::iter((grains..).take_while(is_below)).for_each_concurrent(callers, fill);
    assert!(tokio::time::timeout(TIMEOUT, refill).await.is_ok(), "the budget stays unused");
}

fn status(field: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1024
}
