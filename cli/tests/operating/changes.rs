//! `drain`, `host` and `end`.

use crate::node::{Node, member, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_drained_and_hosts_again() {
    let first = Node::start(member()).await;
    let second = Node::start(member().seeds([&*first.address])).await;
    let (site, address) = (&first.site, &*second.address);
    until(|| [&first, &second].map(|node| node.context.topology().members().len()), |sizes| *sizes == [2, 2]);

    let drained = site.run(&["drain", address, "--yes", "--grace", "17", "--why", "a new disk"]);
    drained.says(0, &format!("after 17 s are cut off.\n{address} is drained.\n"));
    until(|| site.run(&["members"]), |it| it.text.contains("  drained  ") && it.text.contains("a new disk"));
    site.run(&["drain", &first.address, "--yes"]).fails(5, "Nothing has changed");

    let hosts = site.run(&["host", address, "--yes", "--json"]);
    assert!(hosts.says(0, "hosts grains.").stderr.contains("joins again"));
    site.run(&["host", hosts.json()["id"].as_str().unwrap(), "--dry-run"]).says(0, "hosts grains already");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grain_ends_only_when_confirmed() {
    let node = Node::start(member()).await;
    node.account("a/b").deposit(1).await.unwrap();
    node.site.run(&["end", "account/a/b"]).says(2, "and ends").fails(2, "--yes");
    let plan = node.site.run(&["end", "account/a/b", "--dry-run", "--yes", "--json"]);
    assert!(plan.says(0, "and ends").json()["seconds"].is_u64());
    assert_eq!(node.account("a/b").deposit(1).await.unwrap(), 2);

    node.site.run(&["end", "account/a/b", "--yes"]).says(0, "was told to end");
    until(|| node.site.run(&["grain", "account/a/b"]), |it| it.text.contains("is not active"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_name_the_user_oldest_first() {
    let node = Node::start(member()).await;
    let site = node.guarded_site().await;
    for why in ["first reason", "second reason"] {
        node.account("alice").deposit(1).await.unwrap();
        site.run(&["end", "account/alice", "--yes", "--user", "oncall", "--why", why]).says(0, "was told to end");
    }
    for command in [&["events"][..], &["events", "--json"]] {
        let events = until(|| node.site.run(command), |it| it.text.contains("second reason"));
        let text = &events.says(0, "oncall").text;
        assert!(text.find("first reason").unwrap() < text.find("second reason").unwrap(), "{text}");
    }
}
