//! Rolling restarts, which must fail no call through any member or client.

use gristmill_support::witness::deployment::{Deployment, Discovery};

use crate::scenario::{assert_none_failed, on_hosts, serve, step, verify};

#[test]
#[ignore = "drill"]
fn rolling_restarts_of_one_and_two_fail_no_call() {
    on_hosts(4, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let mut first = deployment.member(1);
        let client = deployment.client(4);
        for host in [2, 3] {
            serve(&[&first], &client);
            step("the only member is replaced by one at a new address");
            deployment.replace(&mut first, host);
        }
        let mut second = deployment.member(1);
        for hosts in [[3, 1], [2, 3]] {
            serve(&[&first, &second], &client);
            step(&format!("two members are replaced by those on hosts {hosts:?}"));
            deployment.replace(&mut first, hosts[0]);
            deployment.replace(&mut second, hosts[1]);
        }
        serve(&[&first, &second], &client);
        assert_none_failed(&deployment, |_| true);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_of_five_fails_no_call() {
    on_hosts(9, |lab, database| {
        let deployment = Deployment::new(lab, &[database], Discovery::Witness);
        let mut members = deployment.members([1, 2, 3, 4, 5]);
        let client = deployment.client(9);
        client.serves();
        // Some members keep their address, and the others get a new one.
        for (member, host) in members.iter_mut().zip([6, 2, 7, 4, 8]) {
            step(&format!("the member on host {} is replaced by one on host {host}", member.host));
            deployment.replace(member, host);
        }
        serve(&members.each_ref(), &client);
        assert_none_failed(&deployment, |_| true);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn switching_the_witness_on_and_off_fails_no_call() {
    on_hosts(4, |lab, database| {
        let mut deployment = Deployment::new(lab, &[database], Discovery::Seeds(3));
        let mut members = deployment.members([1, 2, 3]);
        let client = deployment.client(4);
        for discovery in [Discovery::Witness, Discovery::Seeds(3)] {
            serve(&members.each_ref(), &client);
            deployment.discovery = discovery;
            for member in &mut members {
                step(&format!("the member on host {} restarts with {discovery:?}", member.host));
                deployment.replace(member, member.host);
                client.serves();
            }
        }
        serve(&members.each_ref(), &client);
        assert_none_failed(&deployment, |_| true);
        verify(&deployment, database);
    });
}
