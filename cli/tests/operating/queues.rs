//! `queues`, `pause`, `resume` and `discard-jobs`, and the metrics of queues.

use std::time::Duration;

use gristmill::durable::{Job, JobLimit};
use gristmill::storage::MemoryStorage;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::node::{Node, WAIT, member};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Mailer {
    sent: Vec<String>,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, tenant: Option<String>) -> JobLimit {
        match tenant.as_deref() {
            Some("acme") => JobLimit::new().rate(1, Duration::from_hours(1)),
            _ => JobLimit::new(),
        }
    }

    fn send(&mut self, turn: &Turn<Self>, tenant: String, mails: u32) {
        for _ in 0..mails {
            turn.send(turn.me().deliver(tenant.clone()).queue(&tenant));
        }
    }

    fn sent(&self) -> Vec<String> {
        self.sent.clone()
    }

    async fn deliver(job: &Job<Self>, tenant: String) {
        job.step("send", |_| async { Ok(()) }).await;
        job.update("count", |mailer, _| mailer.sent.push(tenant)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_are_shown_paused_and_resumed() {
    let node = Node::start(member().storage(MemoryStorage::new()).kind(Kind::of::<Mailer>())).await;
    let server = &node.server;
    let mailer = MailerClient::new(&node.context, "smtp");
    server.run(&["queues"]).assert_text(0, "No grain has queued or paused jobs.");
    server.run(&["pause", "mailer/smtp", "--yes"]).assert_error(5, "has stored nothing");

    mailer.send("acme".into(), 30).await.unwrap();
    server
        .run(&["pause", "mailer/smtp", "--queue", "a&b co"])
        .assert_text(2, "will be paused")
        .assert_error(2, "--yes");
    server
        .run(&["pause", "mailer/smtp", "--queue", "a&b co", "--yes"])
        .assert_text(0, "No job is in a queue with exactly this name");
    mailer.send("a&b co".into(), 2).await.unwrap();

    let has_row = |text: &str, words: &[&str]| text.lines().any(|row| words.iter().all(|word| row.contains(word)));
    let shown = WAIT.value_blocking(
        || server.run(&["queues", "mailer/smtp"]),
        |shown| has_row(&shown.text, &["acme", " ago ", "rate"]),
    );
    assert!(has_row(&shown.text, &["a&b co", " 2 ", "paused_by_operator"]), "{shown:?}");
    server.run(&["queues"]).assert_text(0, "mailer/smtp  (all)").assert_text(0, "paused_by_operator");
    let other = server.run(&["resume", "mailer/smtp", "--yes"]);
    assert!(
        other.text.contains("`paused_by_operator` of a queue. Name that queue") && !other.text.contains("Resumed"),
        "{other:?}"
    );

    let sample = r#"gristmill_queued_jobs{kind="mailer",limit="paused_by_operator"} 2"#;
    let metrics = WAIT.value_blocking(|| server.get("/metrics").text, |metrics| metrics.contains(sample));
    assert!(metrics.contains(r#"gristmill_oldest_queued_job_seconds{kind="mailer",limit="paused_by_operator"}"#));
    assert!(!metrics.contains("acme"), "a tenant is a label");

    server.run(&["resume", "mailer/smtp", "--queue", "a&b co", "--yes"]).assert_text(0, "Resumed the jobs");
    WAIT.becomes(async || mailer.sent().await.unwrap(), ["acme", "a&b co", "a&b co"].map(String::from).into()).await;

    let discard = |option| server.run(&["discard-jobs", "mailer/smtp", "--queue", "acme", option]);
    discard("--dry-run").assert_text(0, "will be discarded: 29 queued jobs and 0 open");
    discard("--yes").assert_text(0, r#"Discarded the jobs in the queue "acme""#);
    WAIT.value_blocking(|| discard("--dry-run"), |plan| plan.text.contains("Nothing to do"));
}

/// "Migrating away from grains" in the guide.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_mail_is_left_once_the_guide_finds_no_work() {
    let (_, section) = include_str!("../../../docs/guide/tables.md").split_once("## Migrating away").unwrap();
    let commands = Vec::from_iter(section.lines().filter_map(|line| line.trim().strip_prefix("$ gristmill ")));
    let commands = Vec::from_iter(commands.iter().map(|command| Vec::from_iter(command.split(' '))));
    let node = Node::start(member().storage(MemoryStorage::new()).kind(Kind::of::<Mailer>())).await;
    let server = &node.server;
    let is_empty = |command: &[&str]| server.run(command).text.starts_with("No ");
    let finds_no_work = || commands.iter().chain(&commands).all(|command| is_empty(command));

    let mailer = MailerClient::new(&node.context, "smtp");
    mailer.send("shop".into(), 0).await.unwrap();
    server.run(&["pause", "mailer/smtp", "--yes"]).assert_text(0, "Paused");
    mailer.send("shop".into(), 99).await.unwrap();
    assert_eq!(Vec::from_iter(commands.iter().map(|command| is_empty(command))), [true, false], "{commands:?}");

    server.run(&["resume", "mailer/smtp", "--yes"]).assert_text(0, "Resumed");
    WAIT.until_blocking("no work is left", finds_no_work);
    assert_eq!(mailer.sent().await.unwrap().len(), 99);
}
