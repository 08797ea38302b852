//! `drain`, `host` and `end`.

use crate::node::{Node, WAIT, member};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_is_drained_and_resumes_hosting() {
    let first = Node::start(member()).await;
    let second = Node::start(member().seeds([&*first.address])).await;
    let server = &first.server;
    let address = &*second.address;
    WAIT.value_blocking(
        || [&first, &second].map(|node| node.context.topology().members().len()),
        |sizes| *sizes == [2, 2],
    );

    let drained = server.run(&["drain", address, "--yes", "--grace", "17", "--why", "a new disk"]);
    drained.assert_text(0, &format!("after 17 s are aborted.\n{address} is drained.\n"));
    WAIT.value_blocking(
        || server.run(&["members"]),
        |it| it.text.contains("  drained  ") && it.text.contains("a new disk"),
    );
    server.run(&["drain", &first.address, "--yes"]).assert_error(5, "Nothing has changed");

    let hosts = server.run(&["host", address, "--yes", "--json"]);
    assert!(hosts.assert_text(0, "is hosting grains.").stderr.contains("will rejoin"));
    server.run(&["host", hosts.json()["id"].as_str().unwrap(), "--dry-run"]).assert_text(0, "already hosting grains");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grain_is_deactivated_only_after_confirmation() {
    let node = Node::start(member()).await;
    node.account("a/b").deposit(1).await.unwrap();
    node.server.run(&["end", "account/a/b"]).assert_text(2, "and deactivate").assert_error(2, "--yes");
    let plan = node.server.run(&["end", "account/a/b", "--dry-run", "--yes", "--json"]);
    assert!(plan.assert_text(0, "and deactivate").json()["seconds"].is_u64());
    assert_eq!(node.account("a/b").deposit(1).await.unwrap(), 2);

    node.server.run(&["end", "account/a/b", "--yes"]).assert_text(0, "Requested deactivation");
    WAIT.value_blocking(|| node.server.run(&["grain", "account/a/b"]), |it| it.text.contains("is not active"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_name_the_user_and_are_listed_oldest_first() {
    let node = Node::start(member()).await;
    let server = node.server_with_users().await;
    for why in ["first reason", "second reason"] {
        node.account("alice").deposit(1).await.unwrap();
        server
            .run(&["end", "account/alice", "--yes", "--user", "oncall", "--why", why])
            .assert_text(0, "Requested deactivation");
    }
    for command in [&["events"][..], &["events", "--json"]] {
        let events = WAIT.value_blocking(|| node.server.run(command), |it| it.text.contains("second reason"));
        let text = &events.assert_text(0, "oncall").text;
        assert!(text.find("first reason").unwrap() < text.find("second reason").unwrap(), "{text}");
    }
}
