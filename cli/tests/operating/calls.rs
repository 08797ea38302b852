//! `calls`, `retry` and `discard`.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;

use axum::extract::Query;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

use crate::bank::Order::{Charge, Credit, Later, Park, Payout, Refund, Remind, Settle};
use crate::bank::{Bank, SECRET};
use crate::node::WAIT;
use crate::server::{TestServer, items};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_select_exactly_what_they_say() {
    let bank = Bank::start().await;
    let credits = [("bob", 1), ("bob", 1_000), ("bobby", 1), ("carol", 1)].map(|(to, it)| Credit(to.into(), it));
    bank.send("alice", credits);
    bank.send("alice", [Refund("bob".into()), Charge("bob".into()), Park("bob".into())]);
    bank.send("bob", [Later("bob".into())]);
    bank.send("dave", [Settle, Payout]);
    bank.send("erin", [Remind]);
    for (status, count) in [("refused", 6), ("failing", 2), ("scheduled", 1), ("waiting", 1), ("running", 1)] {
        bank.await_calls(status, count);
    }
    for (filter, expected) in [
        ("--kind vault", "keep"),
        ("--kind wall", ""),
        ("wallet/bob", "add charge credit credit refund"),
        ("wallet/alice", ""),
        ("--kind wallet --name bobby", "credit"),
        ("--method credit", "credit credit credit credit"),
        ("--method cred", ""),
        ("--error frozen", "credit credit credit payout refund"),
        ("--error 100%", "credit"),
        ("--error provider", "charge settle"),
        ("--error s3cret", ""),
        ("--job true", "payout remind settle"),
        ("--job false --status failing", "charge"),
        ("--job true --status refused", "payout"),
        ("--status refused wallet/bob --method credit --error frozen", "credit"),
        ("--until 2020-01-01T01:00:00+01:00", ""),
    ] {
        // A failing call has another status during an attempt.
        let methods = || {
            let calls = bank.calls(&filter.split(' ').collect::<Vec<_>>());
            let mut methods: Vec<_> = calls.iter().map(|it| it["method"].as_str().unwrap()).collect();
            methods.sort_unstable();
            (filter, methods.join(" "))
        };
        WAIT.value_blocking(methods, |(_, methods)| methods == expected);
    }
    for call in WAIT.value_blocking(|| bank.calls(&[]), |calls| calls.len() == 11) {
        let [id, kind, name] = ["id", "kind", "name"].map(|field| call[field].as_str().unwrap());
        for filter in [&["--id", id][..], &["--id", id, "--kind", kind, "--name", name]] {
            WAIT.value_blocking(|| (&call, bank.calls(filter)), |(_, found)| ids(found) == [id]);
        }
        assert!(bank.calls(&["--id", id, "wallet/nobody"]).is_empty(), "{call}");
        assert!(call["message"]["text"].as_str().unwrap().contains(SECRET), "{call}");
        assert_eq!(call["has_fallback"], call["method"] == "charge", "{call}");
        assert_eq!(
            call["sender"]["name"],
            if call["job"] == true || call["status"] == "scheduled" { name } else { "alice" },
            "{call}"
        );
    }
    for server in bank.servers() {
        WAIT.value_blocking(
            || server.run(&["calls", "--method", "settle"]),
            |it| it.text.contains("failing job settle"),
        )
        .assert_text(0, "failing job settle of wallet/dave\n")
        .assert_text(0, "the provider is down")
        .assert_text(0, "  steps    1\n");
        server.run(&["calls", "wallet/carol"]).assert_text(0, "  sender   wallet/alice\n").assert_text(0, SECRET);
        server.run(&["calls", "--kind", "vault", "--json"]).assert_text(0, &u128::MAX.to_string());
        let grain = server.run(&["grain", "wallet/carol"]);
        assert!(!grain.assert_text(0, "  dead letter  ").text.contains("due"), "{grain:?}");
    }

    // Each command removes its matches, and nothing else.
    let mut left = BTreeSet::from_iter(ids(&WAIT.value_blocking(|| bank.calls(&[]), |calls| calls.len() == 11)));
    let one = ids(&bank.calls(&["wallet/carol"])).remove(0);
    for (number, filter) in [
        "--status refused wallet/bob --method credit --error frozen",
        &format!("--id {one}"),
        "--status refused --job true",
        "--status failing --job true",
        "--status failing",
        "--status running",
        "--status scheduled wallet/bob",
        "--status waiting --kind vault",
    ]
    .into_iter()
    .enumerate()
    {
        let filter = filter.split(' ').collect::<Vec<_>>();
        let server = bank.servers()[number % 2];
        let matches = ids(&WAIT.value_blocking(|| bank.calls(&filter), |calls| calls.len() == 1));
        // The command skips a failing call that changes under it.
        let discard = || server.run(&[&["discard", "--yes", "--json"], &*filter].concat());
        WAIT.value_blocking(discard, |it| it.assert_text(0, "count").json()["count"] == 1);
        assert!(left.remove(&matches[0]));
        WAIT.value_blocking(|| (&filter, BTreeSet::from_iter(ids(&bank.calls(&[])))), |(_, ids)| *ids == left);
    }
    assert_eq!(bank.cents("alice"), 0, "a discarded call sent its fallback");
}

/// Its row is in the schedule of its sender.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduled_call_is_found_by_its_target() {
    let bank = Bank::start().await;
    bank.send("alice", [Later("bob".into())]);
    let id = ids(&bank.await_calls("scheduled", 1)).remove(0);
    for filter in [&["wallet/bob"][..], &["wallet/bob", "--status", "scheduled"], &["wallet/bob", "--id", &id]] {
        assert_eq!(ids(&bank.calls(filter)), [&*id], "{filter:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retried_calls_and_jobs_take_effect_exactly_once() {
    let bank = Bank::start().await;
    bank.send("alice", (0..140).map(|it| Credit(format!("customer {}", it % 7), 1)));
    bank.send("dave", [Payout, Settle, Charge("erin".into()), Later("fred".into())]);
    bank.await_calls("refused", 141);
    bank.await_calls("failing", 2);
    let [member, client] = bank.servers();

    let retry = ["retry", "--status", "refused"];
    let plan = client.run(&[&retry[..], &["--dry-run", "--json"]].concat()).json();
    assert_eq!((&plan["count"], &plan["is_partial"], items(&plan["calls"]).len()), (&json!(141), &json!(false), 5));
    client.run(&retry).assert_text(2, "141").assert_text(2, "refused call credit of").assert_error(2, "--yes");

    // Without the repair, a retried dead letter is rejected again.
    assert_eq!(member.run(&[&retry[..], &["--yes", "--json"]].concat()).json()["count"], 141);
    bank.await_calls("refused", 141);

    bank.provider.repair();
    let racing = [member, client, member].map(|it| it.command(&retry).args(["--yes", "--why", "fixed in 2.1"]).spawn());
    racing.into_iter().for_each(|child| assert!(child.unwrap().wait_with_output().unwrap().status.success()));
    client.run(&["retry", "--status", "failing", "--yes"]).assert_text(0, "");
    client.run(&["retry", "--status", "scheduled", "--yes", "--json"]).assert_text(0, r#""count":1,"#);
    WAIT.value_blocking(|| bank.calls(&[]), Vec::is_empty);
    (0..7).for_each(|it| assert_eq!(bank.cents(&format!("customer {it}")), 20));
    assert_eq!(["dave", "erin", "fred"].map(|name| bank.cents(name)), [2, 1, 1]);
    assert_eq!(bank.provider.reservations.load(SeqCst), 1, "a recorded step ran again");
    for server in [member, client] {
        let is_audit = |line: &str| line.contains("fixed in 2.1") && line.contains("localhost");
        WAIT.value_blocking(|| server.run(&["events"]), |it| it.text.lines().any(is_audit));
    }
}

/// A retry has several batches, during which the first calls become dead letters again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_retry_sends_each_dead_letter_once() {
    let bank = Bank::start().await;
    bank.send("alice", (0..600).map(|it| Credit(format!("customer {}", it % 7), 1)));
    let before = BTreeSet::from_iter(ids(&bank.await_calls("refused", 600)));
    assert_eq!(bank.client.server.run(&["retry", "--status", "refused", "--yes", "--json"]).json()["count"], 600);
    assert_eq!(BTreeSet::from_iter(ids(&bank.await_calls("refused", 600))), before);
    bank.await_metric("refused_stored_calls_total", |it| it == 1_200.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_spares_calls_that_arrive_after_its_dry_run() {
    let bank = Bank::start().await;
    bank.send("alice", [Credit("bob".into(), 1), Park("bob".into()), Later("bob".into())]);
    bank.await_calls("refused", 1);
    let server = &bank.client.server;
    let plan = server.run(&["discard", "--status", "refused", "--dry-run", "--json"]).json();
    let time = plan["until"].as_str().unwrap();
    WAIT.value_blocking(jiff::Timestamp::now, |now| {
        now.as_millisecond() > time.parse::<jiff::Timestamp>().unwrap().as_millisecond()
    });
    bank.send("zoe", [Credit("bob".into(), 1), Park("bob".into()), Later("bob".into())]);
    bank.await_calls("refused", 2);
    for status in ["refused", "waiting", "scheduled"] {
        let discard = ["discard", "--status", status, "--until", time, "--yes", "--json", "--why", "test orders"];
        assert_eq!(server.run(&discard).json()["count"], 1, "{status}");
        assert_eq!(bank.await_calls(status, 1)[0]["sender"]["name"], "zoe");
    }
    WAIT.value_blocking(|| server.run(&["events"]), |it| it.text.matches("test orders").count() == 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_list_each_call_and_job_once() {
    let bank = Bank::start().await;
    for name in ["a", "b", "c"] {
        bank.send(name, [Remind, Remind, Remind, Later(name.into()), Later(name.into()), Refund(name.into())]);
    }
    bank.send("d", (0..600).map(|it| Park(format!("{}", it % 3))));
    bank.await_calls("refused", 3);
    bank.await_calls("running", 9);
    let all = ids(&bank.calls(&[]));
    assert_eq!((all.len(), BTreeSet::from_iter(&all).len()), (618, 618));
    for (server, limit) in bank.servers().into_iter().zip([1, 2]) {
        let mut seen = Vec::new();
        let mut after = String::new();
        while seen.len() < 22 {
            let page = server.get(&format!("/api/calls?limit={limit}{after}")).assert_text(200, "calls").json();
            assert!(items(&page["calls"]).len() <= limit, "{page}");
            seen.extend(ids(items(&page["calls"])));
            after = format!("&after={}", page["next"].as_str().unwrap());
        }
        assert_eq!(seen, all[..22]);
    }
    let first = bank.client.server.run(&["calls", "--limit", "7"]);
    let next = first.stderr.trim_end().rsplit_once("--after ").unwrap().1.trim_matches('\'');
    assert_eq!(ids(&bank.calls(&["--after", next])), all[7..]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unclear_filter_is_rejected() {
    let bank = Bank::start().await;
    let server = &bank.client.server;
    for filter in [&["--kind", "wallet"][..], &["--status", "dead"], &["--status", "refused", "--error", ""]] {
        server.run(&[&["discard", "--yes"], filter].concat()).assert_error(2, "--");
    }
    for query in ["status=dead", "name=bob", "job=1", "until=today", "methd=credit", "after=%FF", "error=", "kind="] {
        server.get(&format!("/api/calls?{query}")).assert_text(400, r#""error":"#);
        server.post(&format!("/api/calls/discard?{query}&status=refused"), None).assert_text(400, r#""error":"#);
    }
    server.get("/api/calls/discard?id=").assert_text(200, r#""count":0"#);
    for path in ["retry", "discard", "discard?kind=wallet"] {
        server.get(&format!("/api/calls/{path}")).assert_text(400, r#""error":"#);
        server.post(&format!("/api/calls/{path}"), None).assert_text(400, r#""error":"#);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_follows_empty_pages_and_sends_the_plans_time() {
    let page = async |Query(query): Query<Value>| match query["after"].as_str() {
        None => Json(json!({ "calls": [], "next": "a&b" })),
        Some("a&b") => Json(json!({ "calls": [{ "id": "1" }], "next": "c" })),
        Some(_) => Json(json!({ "calls": [{ "id": query["limit"] }], "next": null })),
    };
    let plan = get(Json(json!({ "text": "A plan.", "token": "0", "until": "2026-01-01T12:00:00.123Z" })));
    let echo = plan.post(async |Query(query): Query<Value>| Json(json!({ "text": query["until"] })));
    let server = TestServer::from_router(Router::new().route("/api/calls", get(page)).fallback_service(echo)).await;
    let listed = server.run(&["calls", "--limit", "9", "--json"]).json();
    assert_eq!(listed, json!({ "calls": [{ "id": "1" }, { "id": "8" }], "next": null }));
    for (until, expected) in [
        (&[][..], "2026-01-01T12:00:00.123Z"),
        (&["--until", "2027-01-01T00:00:00Z"], "2026-01-01T12:00:00.123Z"),
        (&["--until", "2025-01-01T00:00:00Z"], "2025-01-01T00:00:00Z"),
    ] {
        server.run(&[&["retry", "--status", "refused", "--yes"], until].concat()).assert_text(0, expected);
    }
}

fn ids(calls: &[Value]) -> Vec<String> {
    calls.iter().map(|call| call["id"].as_str().unwrap().to_owned()).collect()
}
