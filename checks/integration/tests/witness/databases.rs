//! Outages, failovers and copies of the database.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use gristmill_support::lab::skip;
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::deployment::{Deployment, Discovery, agree};
use gristmill_support::witness::grains::GRAINS;
use gristmill_support::witness::history::Operation;
use gristmill_support::witness::program::DEADLINE;
use gristmill_support::witness::replica::Replica;

use crate::scenario::{assert_none_failed, on_hosts, serve, step, verify};

/// Several times as long as a lease, and longer than a member waits for a commit.
const OUTAGE: Duration = Duration::from_secs(4);

/// Asserts that grains without state answer through each node, until the outage has lasted long enough.
fn answer_during_outage(nodes: &[&Arc<Replica>]) {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() >= OUTAGE;
        for node in nodes {
            assert_eq!(node.sweep(Operation::Ping, DEADLINE), GRAINS, "host {}", node.host);
        }
        if is_last {
            return;
        }
        sleep(OUTAGE / 8);
    }
}

#[test]
#[ignore = "drill"]
fn a_restart_and_a_failover_pause_no_member() {
    on_hosts(4, |lab, primary| {
        let standby = primary.standby(lab, 4);
        primary.require_standby();
        let deployment = Deployment::new(lab, &[primary, &standby], Discovery::Witness);
        let [first, second] = deployment.members([1, 2]);
        let client = deployment.client(3);
        serve(&[&first, &second], &client);

        step("the primary shuts down");
        primary.stop();
        answer_during_outage(&[&first, &second, &client]);
        step("it restarts");
        primary.restart();
        serve(&[&first, &second], &client);
        primary.require_standby();

        step("the host of the primary vanishes");
        lab.unplug(primary.host);
        primary.stop();
        answer_during_outage(&[&first, &second, &client]);
        step("the standby is promoted");
        standby.promote();
        serve(&[&first, &second], &client);
        assert_none_failed(&deployment, |call| call.operation == Operation::Ping);

        step("a member is killed, so that the new primary has to decide");
        first.kill();
        serve(&[&second], &client);
        verify(&deployment, &standby);
    });
}

#[test]
#[ignore = "long"]
fn a_crash_during_an_outage_pauses_all_until_it_ends() {
    on_hosts(4, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let [first, second, third] = deployment.members([1, 2, 3]);
        let client = deployment.client(4);
        client.serves();

        step("the database shuts down, and a member is killed");
        database.stop();
        first.kill();
        for node in [&second, &third, &client] {
            eventually_blocking("no grain answers", || node.sweep(Operation::Ping, Duration::from_secs(1)) == 0);
        }
        step("the database restarts");
        database.restart();
        serve(&[&second, &third], &client);

        step("the database shuts down again, and a member leaves");
        database.stop();
        // A grain that waits for the database uses up the grace period.
        if let Err(error) = second.leave(Duration::from_secs(1)) {
            assert!(error.contains("stopped forcibly"), "{error}");
        }
        answer_during_outage(&[&third, &client]);
        step("the database restarts");
        database.restart();
        serve(&[&third, &deployment.member(1)], &client);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn a_member_without_the_database_hands_over_and_returns() {
    on_hosts(2, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let [first, second] = deployment.members([1, 2]);
        first.serves();

        step("the database receives no packets from one member");
        if let Err(why) = lab.filter(database.host, &[first.host], "drop") {
            return skip(&why);
        }
        serve(&[&second], &first);
        assert!(first.ask("ready").unwrap_err().contains("storage backend"));

        step("it receives them again");
        lab.remove_filters(database.host);
        eventually_blocking("the member is ready", || first.ask("ready").is_ok());
        second.eventually("topology", |members| members.contains(&first.address()));
        first.serves();
        assert_none_failed(&deployment, |call| call.operation == Operation::Ping);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn a_copy_of_the_database_gets_its_own_cluster() {
    on_hosts(7, |lab, database| {
        let production = Deployment::new(lab, &[database], Discovery::Witness);
        let [first, second] = production.members([1, 2]);
        let client = production.client(3);
        client.serves();

        step("the database is copied, with its list of running members");
        let copy = database.standby(lab, 7);
        copy.promote();
        step("nodes with the same cluster name and secret start on the copy");
        let preview = Deployment::new(lab, &[&copy], Discovery::Witness);
        let preview_client = preview.launch_client(6);
        let [third, fourth] = preview.members([4, 5]);
        // The client may have given up before the new cluster was formed.
        let preview_client = if preview_client.has_started() { preview_client } else { preview.client(6) };
        serve(&[&third, &fourth], &preview_client);

        serve(&[&first, &second], &client);
        agree(&[&third, &fourth]);
        assert_none_failed(&production, |_| true);
        // A write that reached the other cluster is missing from the caller's database.
        verify(&production, database);
        verify(&preview, &copy);
    });
}
