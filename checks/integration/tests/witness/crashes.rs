//! Processes that are paused or killed, and hosts that vanish.

use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::deployment::{Deployment, Discovery, agree, settle};

use crate::scenario::{on_hosts, serve, step, stops, verify};

#[test]
#[ignore = "drill"]
fn the_younger_of_two_survives_the_older() {
    on_hosts(4, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let [first, second] = [1, 2].map(|host| deployment.member(host));
        let client = deployment.client(4);
        serve(&[&first, &second], &client);

        step("the older member is paused");
        first.pause();
        serve(&[&second], &client);
        step("it continues");
        first.resume();
        stops(&first);
        let third = deployment.member(1);
        serve(&[&second, &third], &client);

        step("the older member is killed");
        second.kill();
        serve(&[&third], &client);
        let fourth = deployment.member(3);
        serve(&[&third, &fourth], &client);

        step("the host of the older member vanishes");
        deployment.vanish(&[&third]);
        serve(&[&fourth], &client);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn a_lone_member_is_replaced() {
    on_hosts(3, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let first = deployment.member(1);
        let client = deployment.client(3);
        serve(&[&first], &client);

        step("the member is paused, and another starts");
        first.pause();
        let second = deployment.member(2);
        serve(&[&second], &client);
        step("it continues");
        first.resume();
        stops(&first);

        step("the member is killed, and restarts at its address");
        second.kill();
        serve(&[&deployment.member(2)], &client);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn two_of_five_survive_the_others() {
    on_hosts(6, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let [first, second, third, fourth, fifth] = deployment.members([1, 2, 3, 4, 5]);
        let client = deployment.client(6);
        client.serves();

        step("a member is killed, and restarts at its address");
        fifth.kill();
        let fifth = deployment.member(5);
        serve(&[&first, &second, &third, &fourth, &fifth], &client);

        step("three hosts vanish");
        deployment.vanish(&[&first, &second, &third]);
        serve(&[&fourth, &fifth], &client);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn without_a_witness_a_pause_causes_no_stale_read() {
    on_hosts(2, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Seeds(2));
        let [older, younger] = [1, 2].map(|host| deployment.member(host));
        agree(&[&older, &younger]);
        settle(&[&older, &younger]);
        older.serves();

        step("the older member is paused");
        older.pause();
        stops(&younger);
        step("the younger member restarts, and forms a new cluster");
        let restarted = deployment.member_with_retries(2);
        restarted.serves();

        step("the older member continues");
        older.resume();
        let has_merged = || older.ask("topology") == restarted.ask("topology");
        eventually_blocking("one cluster is left", || older.has_stopped() || restarted.has_stopped() || has_merged());
        let survivor = if restarted.has_stopped() { &older } else { &restarted };
        survivor.serves();
        verify(&deployment, database);
    });
}
