//! Each incident is named in the JSON, by the CLI and by a metric.

use std::time::Duration;

use gristmill::storage::StorageError;
use gristmill::{ClusterContext, Kind, Shutdown};
use gristmill_testkit::storage::StorageOperation;
use serde_json::{Value, json};
use tokio::time::{interval, sleep};

use crate::bank::Bank;
use crate::bank::Order::{Add, Charge, Credit, Import, Later, Settle};
use crate::node::WAIT;
use crate::server::{TestServer, items};

/// Whether this version of the program has a bug.
pub(crate) struct Build(bool);

#[derive(Default, Clone)]
pub(crate) struct Quote;

#[gristmill::grain(memory)]
impl Quote {
    pub(crate) fn price(&mut self, build: &Build) {
        if build.0 {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("no price"));
        }
    }

    pub(crate) async fn search(&mut self) {
        sleep(Duration::from_millis(300)).await;
    }
}

#[cfg_attr(not(unix), ignore = "needs bash")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(unix, ignore = "drill")]
async fn dead_letters_backlog_and_failures_are_named() {
    let bank = Bank::start().await;
    tokio::spawn(bank.wallet("-busy one").hold().into_future());
    bank.send("dave", [Settle, Charge("erin".into()), Later("erin".into())]);
    bank.send("fred", [Import]);
    bank.send("alice", (0..3).map(|_| Credit("o'brien".into(), 1)));
    let [member, client] = bank.servers();
    WAIT.value_blocking(|| client.run(&["grain", "wallet/-busy one"]), |it| it.text.contains("is active and busy"));
    (0..2).for_each(|_| bank.send("alice", vec![Add("-busy one".into()); 600]));

    for server in [member, client] {
        let counts = WAIT.value_blocking(
            || server.get("/api/cluster").json()["durable_calls"].clone(),
            |it| it["waiting"] == 1_200 && it["refused"] == 3 && it["failing"] == 2 && it["scheduled"] == 1,
        );
        let backlog = &counts["backlogs"][0];
        assert_eq!((&backlog["name"], &backlog["count"]), (&json!("-busy one"), &json!(1_200)), "{counts}");
        let group = |method: &str| items(&counts["groups"]).iter().find(|it| it["method"] == method).unwrap();
        assert!(group("credit")["count"] == 3 && group("credit")["status"] == "refused", "{counts}");
        assert!(group("settle")["job"] == true && group("charge")["job"] == false, "{counts}");
        assert_eq!(problem(server, "dead_letters")["level"], "bad");
        assert_eq!(problem(server, "backlog")["see"], json!({ "kind": "wallet", "name": "-busy one" }));
        problem(server, "failing_calls");

        let calls = server.run(&["calls"]);
        for text in ["the wallet is frozen", "the provider is down", "\n'wallet/-busy one'     1200  "] {
            calls.assert_text(0, text);
        }
        // The commands that `status` suggests lead to the culprits.
        let status = server.run(&["status"]);
        let commands = status.text.lines().filter_map(|line| line.strip_prefix("  see      gristmill "));
        let seen: String =
            commands.map(|command| server.run_in_shell(command).assert_text(0, "").text.clone()).collect();
        for text in [r"refused call credit of 'wallet/o'\''brien'", "the provider is down", "  running  hold for "] {
            assert!(status.code == 1 && seen.contains(text), "{text:?} is missing: {}{seen}", status.text);
        }
        let running = |top: &Value| items(&top["running"]).iter().map(|it| json!([it["method"], it["step"]])).collect();
        let is_complete =
            |it: &Vec<Value>| it.contains(&json!(["hold", null])) && it.contains(&json!(["import", "download"]));
        WAIT.value_blocking(|| running(&server.run(&["top", "--json"]).json()), is_complete);
        server.run(&["top"]).assert_text(0, "STILL RUNNING").assert_text(0, "download");
    }
    bank.await_metric("durable_calls_largest_backlog", |it| it >= 1_200.0);
    bank.await_metric("durable_calls_refused", |it| it == 3.0);
    bank.await_metric("durable_calls_failing", |it| it == 2.0);
    for series in ["longest_running_call_seconds", "longest_running_step_seconds", "durable_calls_count_age_seconds"] {
        bank.await_metric(series, |it| it > 0.0);
    }
    bank.await_metric(r#"served_calls_total{kind="wallet",method="credit",outcome="refused"}"#, |it| it == 3.0);

    bank.provider.repair();
    for status in ["refused", "failing"] {
        client.run(&["retry", "--status", status, "--yes"]).assert_text(0, "");
    }
    let is_resolved =
        |it: &Value| !["dead_letters", "backlog", "failing_calls"].iter().any(|name| it["condition"] == *name);
    WAIT.value_blocking(
        || client.get("/api/cluster").json()["problems"].clone(),
        |it| items(it).iter().all(is_resolved),
    );
    WAIT.value_blocking(|| [bank.cents("-busy one"), bank.cents("o'brien")], |cents| *cents == [1_200, 3]);
    bank.await_metric("longest_running_call_seconds", |it| it == 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn storage_is_named_when_idle_and_down_or_slow() {
    let bank = Bank::start().await;
    bank.storage.before(async |_| Err(StorageError::Unavailable("connection refused".into())));
    for server in bank.servers() {
        let down = problem(server, "storage_down");
        assert!(down["about"] == "storage" && down["level"] == "bad" && down["since"].is_string(), "{down}");
        server.run(&["status"]).assert_text(1, "\nstorage: down").assert_text(1, "  see      gristmill storage\n");
        server.run(&["storage"]).assert_text(0, "connection refused").assert_text(0, &bank.members[1].address);
    }
    let list = || bank.client.server.run(&["calls", "--status", "refused"]);
    WAIT.value_blocking(list, |it| it.code == 3 && it.stderr.contains("connection refused"));
    bank.await_metric(r#"storage_outage_seconds{type="read"}"#, |it| it > 0.0);
    bank.await_metric(r#"storage_operations_total{type="read",outcome="failed"}"#, |it| it > 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn slow_writes_are_named() {
    let bank = Bank::start().await;
    bank.storage.before(async |operation| {
        if let StorageOperation::Commit(_) = operation {
            sleep(Duration::from_millis(400)).await;
        }
        Ok(())
    });
    for wallet in (0..20).map(|it| bank.wallet(&it.to_string())) {
        tokio::spawn(async move { while wallet.add(1, String::new()).await.is_ok() {} });
    }
    for server in bank.servers() {
        problem(server, "storage_slow");
        let storage =
            WAIT.value_blocking(|| server.run(&["storage", "--json"]).json(), |it| it["storage"]["state"] == "slow");
        assert!(storage["storage"]["writes"]["p50"].as_f64() > Some(250.0), "{storage}");
    }
    bank.await_metric(r#"storage_operation_duration_seconds_sum{type="write"}"#, |it| it >= 0.4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hot_grain_bad_version_and_lost_member_are_named() {
    let bank = Bank::start_with(|config, number| config.kind(Kind::with::<Quote>(Build(number == 1)))).await;
    let [old, new] = bank.members.each_ref().map(|member| name_on(&bank.client.context, &member.address));
    // The hot grain is called on its own member, and an interval catches up, so the rate holds on a loaded machine.
    for (node, name, milliseconds) in [(&bank.members[0], &old, 2), (&bank.client, &new, 100)] {
        let quote = QuoteClient::new(&node.context, name);
        let mut ticks = interval(Duration::from_millis(milliseconds));
        tokio::spawn(async move {
            loop {
                ticks.tick().await;
                drop(quote.price().await);
            }
        });
    }

    for server in bank.servers() {
        assert_eq!(problem(server, "hot_grain")["see"], json!({ "kind": "quote", "name": old }));
        QuoteClient::new(&bank.client.context, "slow").search().await.unwrap();
        let is_slow = |it: &Value| it["name"] == "slow" && it["method"] == "search";
        let names_both = |it: &Value| it["hottest"][0]["name"] == old && items(&it["slowest"]).iter().any(is_slow);
        let top = WAIT.value_blocking(|| server.run(&["top", "--json"]).json(), names_both);
        let price = &top["methods"][0];
        assert!(price["kind"] == "quote" && price["name"] == "price" && price["errors"].as_f64() > Some(0.0), "{top}");
        server.run(&["top"]).assert_text(0, &format!("\nquote/{old} ")).assert_text(0, "\nquote/slow ");

        let failing = problem(server, "version_fails").to_string();
        assert!(failing.contains("2.0.0") && !failing.contains(&bank.members[0].address), "{failing}");
        let errors = |nodes: &Value, version: &str| {
            let node = items(nodes).iter().find(|it| it["version"] == version)?;
            node.get("served").unwrap_or(node)["errors"].as_f64()
        };
        let is_attributed = |it: &Value| errors(it, "1.0.0") == Some(0.0) && errors(it, "2.0.0") > Some(0.5);
        WAIT.value_blocking(
            || server.run(&["members", "--json"]).json(),
            |it| is_attributed(&it["members"]) && is_attributed(&it["versions"]),
        );
        server.run(&["members"]).assert_text(0, "\nVERSION  MEMBERS  SERVED/S  ERRORS\n");
        let is_error = |line: &str| line.contains("no price") && line.contains("  2.0.0  ");
        WAIT.value_blocking(|| server.run(&["errors"]), |it| it.text.lines().any(is_error));
    }
    bank.await_metric(r#"hottest_grain_calls_per_second{kind="quote"}"#, |it| it >= 100.0);
    bank.await_metric(r#"served_call_duration_seconds_sum{kind="quote",method="search"}"#, |it| it >= 0.3);
    let [on_old, on_new] = bank.metric(r#"served_calls_total{kind="quote",method="price",outcome="failed"}"#);
    let [served_by_old, _] = bank.metric(r#"served_calls_total{kind="quote",method="price",outcome="ok"}"#);
    assert!(served_by_old > 0.0 && on_old == 0.0 && on_new >= 3.0, "{served_by_old}, {on_old} and {on_new}");

    let [first, second] = bank.members;
    drop(second.cluster.shutdown(Shutdown::immediate()).await);
    let is_lost =
        |it: &Value| it["who"] == second.address && (it["condition"] == "not_responding" || it["condition"] == "dead");
    WAIT.value_blocking(
        || first.server.run(&["status", "--json"]).json()["problems"].clone(),
        |it| items(it).iter().any(is_lost),
    );
}

/// Waits for a problem with this condition.
#[track_caller]
fn problem(server: &TestServer, condition: &str) -> Value {
    let find = |problems: &Value| items(problems).iter().find(|it| it["condition"] == condition).cloned();
    let poll = || (condition, server.get("/api/cluster").json()["problems"].clone());
    find(&WAIT.value_blocking(poll, |(_, problems)| find(problems).is_some()).1).unwrap()
}

fn name_on(context: &ClusterContext, member: &str) -> String {
    let is_there = |name: &String| context.owner(("quote", name)).is_some_and(|it| it.address.as_str() == member);
    (0..).map(|number: u32| number.to_string()).find(is_there).unwrap()
}
