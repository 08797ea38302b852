//! Firewalls between members that all reach the database and the client.

use gristmill_support::lab::{Lab, skip};
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::deployment::{Deployment, Discovery};

use crate::scenario::{on_hosts, serve, step, stops, verify};

/// The resets from the other side pass, as they do if a single firewall stands between the sides.
const REFUSE: &str = "tcp flags & rst == 0 reject with tcp reset";

/// Like [`on_hosts`], but skips the test if the machine cannot apply the rule.
fn with_firewall(hosts: usize, rule: &str, test: impl FnOnce(&Lab, &Deployment<'_>)) {
    on_hosts(hosts, |lab, database| {
        // A host sends no packets to itself.
        if let Err(why) = lab.filter(database.host, &[database.host], rule) {
            return skip(&why);
        }
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        test(lab, &deployment);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "drill"]
fn the_larger_side_survives_a_one_way_partition() {
    with_firewall(5, "drop", |lab, deployment| {
        let [first, second, third] = deployment.members([1, 2, 3]);
        let client = deployment.client(5);
        client.serves();

        step("a member receives no packets from the others");
        lab.filter(1, &[2, 3], "drop").unwrap();
        stops(&first);
        serve(&[&second, &third], &client);
        let fourth = deployment.member(4);
        serve(&[&second, &third, &fourth], &client);

        step("the others can connect to a member, but it cannot connect to them");
        for host in [3, 4] {
            lab.filter(host, &[2], "tcp dport 7000 drop").unwrap();
        }
        stops(&second);
        serve(&[&third, &fourth], &client);
    });
}

#[test]
#[ignore = "long"]
fn one_side_survives_a_firewall_that_refuses() {
    with_firewall(4, REFUSE, |lab, deployment| {
        let [first, second, third] = deployment.members([1, 2, 3]);
        let client = deployment.client(4);
        client.serves();
        let refuse = |host, from: &[usize]| lab.filter(host, from, REFUSE).unwrap();

        step("the firewall separates one member from two");
        refuse(1, &[2, 3]);
        refuse(2, &[1]);
        refuse(3, &[1]);
        stops(&first);
        serve(&[&second, &third], &client);

        step("the firewall separates the remaining two");
        refuse(2, &[3]);
        refuse(3, &[2]);
        eventually_blocking("one of them stops", || second.has_stopped() || third.has_stopped());
        serve(&[if second.has_stopped() { &third } else { &second }], &client);
    });
}
