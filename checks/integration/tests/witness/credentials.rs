//! The members lose their login, and new credentials are rolled out.

use std::sync::Arc;

use gristmill_support::lab::Lab;
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::database::Database;
use gristmill_support::witness::deployment::{Deployment, Discovery, agree};
use gristmill_support::witness::program::DEADLINE;
use gristmill_support::witness::replica::Replica;

use crate::scenario::{on_hosts, step, verify};

/// Afterwards every movable and write-behind grain has the count 2, which is not stored.
fn members_without_a_login<'a>(lab: &'a Lab, database: &Database) -> (Deployment<'a>, [Arc<Replica>; 2]) {
    database.execute("CREATE ROLE expiring LOGIN SUPERUSER");
    let mut deployment = Deployment::new(lab, &[database], Discovery::Witness);
    deployment.keeps_memory = true;
    deployment.log_in_as("expiring");
    let members = deployment.members([1, 2]);
    assert_eq!(members[0].ask("increment").unwrap(), "1");

    step("the members lose their login");
    database.execute("ALTER ROLE expiring NOLOGIN");
    eventually_blocking("they have noticed", || {
        database.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'expiring'");
        members.iter().all(|member| !member.logged("the witness is unavailable").is_empty())
    });
    assert_eq!(members[0].ask("increment").unwrap(), "2");
    deployment.log_in_as("test");
    (deployment, members)
}

#[test]
#[ignore = "drill"]
fn a_rollout_of_new_credentials_loses_no_memory() {
    on_hosts(4, |lab, database| {
        let (deployment, old) = members_without_a_login(lab, database);
        let new = old.map(|member| {
            step("a member with the new login replaces an old one");
            let successor = deployment.member(member.host + 2);
            // A grain that waits for the database uses up the grace period.
            if let Err(error) = member.leave(DEADLINE / 4) {
                assert!(error.contains("stopped forcibly"), "{error}");
            }
            successor
        });
        agree(&new.each_ref());
        new[0].serves();
        assert_eq!(new[0].ask("increment").unwrap(), "3");
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "drill"]
fn members_without_a_login_refuse_a_node_on_a_copy() {
    on_hosts(4, |lab, database| {
        let (_production, members) = members_without_a_login(lab, database);
        step("a node starts on a physical copy of the database");
        let copy = database.standby(lab, 4);
        copy.promote();
        let mut preview = Deployment::new(lab, &[&copy], Discovery::Witness);
        preview.keeps_memory = true;
        let node = preview.launch_member(3);
        assert!(!node.has_started());
        assert!(node.printed("* failed").unwrap().contains("same_database_as"));
        assert_eq!(members[0].ask("increment").unwrap(), "3");
    });
}
