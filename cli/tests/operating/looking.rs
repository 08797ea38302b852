//! Commands that change nothing.

use axum::{Json, Router};
use serde_json::json;

use crate::node::{Node, member, until};
use crate::site::{Site, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_tells_whether_all_is_well() {
    let node = Node::start(member()).await;
    let well = until(|| node.site.run(&["status"]), |it| it.code == 0);
    well.says(0, "All is well.\nshop: 1 of 1 members up").says(0, "\naccount ");
    node.account("al's").fail("no paper".into()).await.unwrap_err();
    let bad = until(|| node.site.run(&["status"]), |it| it.text.contains("no paper"));
    bad.says(1, r"gristmill grain 'account/al'\''s'");
    assert!(!(well.text + &bad.text).contains('\x1b'), "colours in a pipe");
    assert_eq!(node.site.run(&["status", "--json"]).says(1, "no paper").json()["cluster"], "shop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_stand_below_their_headings() {
    let node = Node::start(member()).await;
    let table = until(|| node.site.run(&["members"]), |it| it.text.contains("2.14.1"));
    let (headings, row) = table.says(0, &node.address).text.split_once('\n').unwrap();
    assert_eq!((headings.find("STATE"), headings.find("VERSION")), (row.find("up"), row.find("2.14.1")));
    assert_eq!(node.site.run(&["--json", "members"]).json()["members"][0]["name"], node.address);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grain_may_have_any_name() {
    let node = Node::start(member()).await;
    for name in ["alice", "a/end", "..", "ä ?#%2F+"] {
        let grain = &format!("account/{name}");
        node.site.run(&["grain", grain]).says(0, &format!("{grain} is not active."));
        node.account(name).deposit(1).await.unwrap();
        node.site.run(&["grain", grain]).says(0, &format!("{grain} is active")).says(0, &node.address);
        assert_eq!(node.site.run(&["grain", grain, "--json"]).json()["name"], name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grain_shows_its_past_and_future() {
    let grain = json!({
        "at": "2026-01-01T12:00:00.000Z", "kind": "account", "name": "alice",
        "before": { "member": "b:1", "until": "2026-01-01T11:55:00.000Z", "why": "that member died" },
        "reminders": [{ "method": "interest", "due": "2026-01-01T12:00:20.000Z", "every_ms": 86_400_000 }],
        "stored_calls": [{ "kind": "mail", "name": "bob", "method": "send", "failures": 2, "refusal": "full" }],
    });
    let site = Site::of_router(Router::new().fallback(Json(grain))).await;
    site.run(&["grain", "account/alice"])
        .says(0, "b:1, until that member died 5min ago\n")
        .says(0, "\ninterest  in 20s    24h\n")
        .says(0, "\nsend         mail/bob  -           2  full\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_cannot_control_the_terminal() {
    let (node, text) = (Node::start(member()).await, "a\x1b[2J\u{9b}\u{202e}\nb");
    node.account("alice").fail(text.into()).await.unwrap_err();
    let escaped = r"a\u001b[2J\u009b\u202e\nb";
    for command in [&["status"][..], &["errors"], &["grain", "account/alice"], &["status", "--json"]] {
        let answer = until(|| node.site.run(command), |it| it.text.contains(escaped));
        assert!(!answer.text.contains(['\x1b', '\u{9b}', '\u{202e}']), "{answer:?}");
    }
    let grain = node.site.run(&["grain", "account/alice", "--json"]).json();
    assert!(grain["failures"][0]["text"].as_str().unwrap().contains(text));
    let refusal = (axum::http::StatusCode::CONFLICT, Json(json!({ "error": text })));
    Site::of_router(Router::new().fallback(refusal)).await.run(&["status"]).fails(5, escaped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_pipe_keeps_the_exit_code() {
    let document = json!({ "level": "bad", "events": [{ "id": "1" }] });
    let site = Site::of_router(Router::new().fallback(Json(document))).await;
    for (command, code) in [(&["status"][..], 1), (&["events", "--follow"], 0)] {
        // A process that another test starts may hold the reading end for a moment.
        let mut pipe = std::io::pipe().unwrap().1;
        until(|| std::io::Write::write(&mut pipe, b" "), Result::is_err).unwrap_err();
        let answer = run(site.command(command).stdout(pipe));
        assert_eq!((answer.code, &*answer.stderr), (code, ""));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loopback_needs_neither_scheme_nor_proxy() {
    let (node, proxy) = (Node::start(member()).await, Site::of_router(Router::new()).await);
    let site = Site(node.site.0.replace("http://", "") + "/");
    run(site.command(&["members"]).env("ALL_PROXY", proxy.0)).says(0, &node.address);
}
