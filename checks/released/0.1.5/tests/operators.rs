//! The routes for queues and jobs, and the names of the new metrics and problems.

use gristmill::durable::{Job, JobLimit};
use gristmill::{Kind, MemoryNetwork, MemoryStorage, Shutdown, Turn};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::grains::{HOUR, SECOND, Stock, hour};
use super::node::Node;
use crate::{becomes, becomes_within};

/// A tenant, and the name of a limit.
type Queue = (u32, String);

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Hooks {
    done: u32,
}

#[gristmill::grain]
impl Hooks {
    #[call(job_limit)]
    fn limit(&self, queue: Option<Queue>) -> JobLimit {
        match queue.unwrap_or_default().1.as_str() {
            "concurrency" => JobLimit::new().concurrency(1),
            "rate" => JobLimit::new().rate(1, HOUR),
            "max_open" => JobLimit::new().max_open(1),
            "not_before" => JobLimit::new().not_before(hour(0)),
            "paused" => JobLimit::new().rate(0, HOUR),
            "limit_failed" => panic!("no limit is known"),
            _ => JobLimit::new(),
        }
    }

    fn done(&self) -> u32 {
        self.done
    }

    fn enqueue(&mut self, turn: &Turn<Self>, limit: String, jobs: u32) {
        for _ in 0..jobs {
            turn.send(turn.me().deliver(limit == "concurrency").queue((7, limit.clone())));
        }
    }

    pub async fn deliver(job: &Job<Self>, is_slow: bool) {
        let send = async |_| {
            if is_slow {
                tokio::time::sleep(HOUR).await;
            }
            Ok(204)
        };
        job.step("send", send).await;
        if job.patched("cooling") {
            job.sleep("cool down", HOUR).await;
        }
        job.update("count", |hooks, _| hooks.done += 1).await;
    }
}

async fn start() -> (Node, HooksClient) {
    let node = Node::start(&MemoryNetwork::new(), 1, MemoryStorage::new(), &[Kind::of::<Hooks>()]).await;
    let hooks = HooksClient::new(&node.context, "a");
    (node, hooks)
}

#[tokio::test(start_paused = true)]
async fn each_queue_shows_its_binding_limit() {
    let (node, hooks) = start().await;
    let limits = ["concurrency", "limit_failed", "max_open", "not_before", "paused", "rate"];
    for limit in limits {
        hooks.enqueue(limit.into(), 20).await.unwrap();
    }
    let queues = async || {
        let fields = ["queue", "limit", "limit_of", "is_whole_grain"];
        let table = node.table("/api/queues?kind=hooks&name=a", "queues", &fields).await;
        let mut queues = table.as_array().unwrap()[1..].to_vec();
        queues.sort_by_key(ToString::to_string);
        queues
    };
    becomes(queues, limits.map(|limit| json!([format!(r#"[7,"{limit}"]"#), limit, "queue", false]))).await;
    let grains = node.table("/api/queues", "queues", &["kind", "name", "is_whole_grain"]).await;
    assert_eq!(grains, json!([["hooks", "a", true]]));
}

#[tokio::test(start_paused = true)]
async fn operator_pauses_and_resumes_a_stored_grain() {
    let (node, hooks) = start().await;
    assert_eq!(node.post("/api/grains/hooks/a/pause").await.0, 409);
    hooks.enqueue("none".into(), 0).await.unwrap();
    node.command("/api/grains/hooks/a/pause").await;
    hooks.enqueue("none".into(), 3).await.unwrap();
    let grains = || node.table("/api/queues", "queues", &["queued", "open", "is_paused", "limit"]);
    becomes(grains, json!([[3, 0, true, "paused_by_operator"]])).await;

    let labels = r#"{kind="hooks",limit="paused_by_operator"}"#;
    let has_line = async |start: String| node.text("/metrics").await.lines().any(|line| line.starts_with(&start));
    becomes(|| has_line(format!("gristmill_queued_jobs{labels} 3")), true).await;
    assert!(has_line(format!("gristmill_job_queues{labels} 1")).await);
    assert!(has_line(format!("gristmill_oldest_queued_job_seconds{labels} ")).await);

    node.command("/api/grains/hooks/a/resume").await;
    becomes(|| node.table("/api/calls?job=true", "calls", &["is_sleeping"]), json!([[true], [true], [true]])).await;
    becomes(|| has_line(r#"gristmill_job_steps_total{kind="hooks",outcome="ok"}"#.into()), true).await;
}

#[tokio::test(start_paused = true)]
async fn operator_sees_the_steps_of_a_job_and_wakes_it() {
    let (node, hooks) = start().await;
    hooks.enqueue("none".into(), 1).await.unwrap();
    becomes(|| node.table("/api/calls?job=true", "calls", &["is_sleeping"]), json!([[true]])).await;
    let calls = node.get("/api/calls?job=true").await;
    let wait = ["index", "step", "has_condition"].map(|field| &calls["calls"][0]["waits"][0][field]);
    assert_eq!(json!(wait), json!([2, "cool down", false]));

    let job = format!("/api/grains/hooks/a/jobs/{}", calls["calls"][0]["id"].as_str().unwrap());
    let steps = json!([[0, "send", 1, "finished"], [1, "cooling", 1, "patched"], [2, "cool down", 1, "wait_began"]]);
    assert_eq!(node.table(&job, "steps", &["index", "step", "number", "event"]).await, steps);
    assert_eq!(node.get(&format!("{job}/wake")).await["index"], 2);
    assert_eq!(node.post(&format!("{job}/wake?index=0")).await.0, 409);
    node.command(&format!("{job}/wake?index=2")).await;
    becomes(async || hooks.done().await, Ok(1)).await;
}

#[tokio::test(start_paused = true)]
async fn stored_kind_without_a_host_is_reported() {
    let network = MemoryNetwork::new();
    let storage = MemoryStorage::new();
    let host = Node::start(&network, 1, storage.clone(), &[Kind::of::<Hooks>()]).await;
    HooksClient::new(&host.context, "a").enqueue("none".into(), 0).await.unwrap();
    host.cluster.shutdown(Shutdown::graceful(8 * SECOND)).await.unwrap();

    let node = Node::start(&network, 2, storage, &[Kind::of::<Stock>()]).await;
    let is_counted = async || node.text("/metrics").await.contains("\ngristmill_unhosted_kinds 1");
    becomes_within(HOUR / 6, is_counted, true).await;
    let problems = || node.table("/api/cluster", "problems", &["condition", "who"]);
    becomes(problems, json!([["unhosted_kind", "hooks"]])).await;
}

#[tokio::test(start_paused = true)]
async fn metrics_keep_their_names() {
    let (node, hooks) = start().await;
    hooks.enqueue("none".into(), 1).await.unwrap();
    let names = [
        "cpu_overload_seconds",
        "cpu_shed_calls_total",
        "departed_failed_deactivations",
        "departed_lost_memory_states",
        "departed_lost_messages",
        "departed_lost_moved_states",
        "departed_lost_unsaved_states",
        "departed_missed_topic_messages",
        "storage_overload_seconds",
        "storage_permits_awaited",
        "storage_permits_in_use",
        "storage_permits_limit",
        "storage_shed_calls_total",
    ];
    let missing = async || {
        let metrics = node.text("/metrics").await;
        Vec::from_iter(names.into_iter().filter(|name| !metrics.contains(&format!("# TYPE gristmill_{name} "))))
    };
    becomes(missing, [""; 0]).await;
}
