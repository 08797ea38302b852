//! Members whose application is in trouble, which must not become trouble of the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, thread};

use gristmill_support::lab::{Lab, skip};
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::database::Database;
use gristmill_support::witness::deployment::{Deployment, Discovery, agree};
use gristmill_support::witness::grains::GRAINS;
use gristmill_support::witness::history::Operation;
use gristmill_support::witness::program::DEADLINE;
use gristmill_support::witness::replica::Replica;

use crate::scenario::{assert_none_failed, on_hosts, serve, step, verify};

fn with_two_workers<'a>(lab: &'a Lab, database: &Database) -> Deployment<'a> {
    let mut deployment = Deployment::new(lab, &[database], Discovery::Witness);
    deployment.workers = 2;
    deployment
}

/// Asserts that these members have never been evicted, lost their lease for long, or failed to read the roster.
fn assert_undisturbed(members: &[&Arc<Replica>]) {
    for member in members {
        assert_eq!(member.printed("* stopped"), None, "host {}", member.host);
        for complaint in ["this node is isolated", "the witness is unavailable"] {
            assert!(member.logged(complaint).is_empty(), "host {}: {complaint}", member.host);
        }
    }
    agree(members);
}

#[test]
#[ignore = "long"]
fn slow_sql_does_not_let_a_new_node_evict_the_members() {
    on_hosts(3, |lab, database| {
        if let Err(why) = lab.filter(3, &[1, 2], "drop") {
            return skip(&why);
        }
        let deployment = with_two_workers(lab, database);
        let [first, second] = deployment.members([1, 2]);
        for member in [&first, &second] {
            member.ask("slow-sql").unwrap();
        }
        eventually_blocking("the statements queue up", || database.count("reports") >= 30);

        step("a node starts that reaches the database, but no member");
        assert!(!deployment.launch_member(3).has_started());
        assert_undisturbed(&[&first, &second]);
        assert_none_failed(&deployment, |_| true);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "drill"]
fn a_migration_does_not_delay_an_eviction() {
    on_hosts(3, |lab, database| {
        let deployment = with_two_workers(lab, database);
        let [first, second, third] = deployment.members([1, 2, 3]);
        let time_to_replace = |victim: &Replica| {
            first.serves();
            let began = Instant::now();
            victim.kill();
            eventually_blocking("all grains answer", || first.sweep(Operation::Write, DEADLINE) == GRAINS);
            began.elapsed()
        };
        let calm = time_to_replace(&third);

        step("a migration blocks the inserts");
        let _migration = database.begin("ALTER TABLE orders ADD COLUMN total BIGINT");
        for member in [&first, &second] {
            member.ask("insert-orders").unwrap();
        }
        eventually_blocking("inserts time out", || first.printed("* an insert failed").is_some());
        let blocked = time_to_replace(&second);
        println!("replaced after {blocked:?}, and after {calm:?} without the migration");
        assert!(blocked < calm * 3);
        assert_undisturbed(&[&first]);
        verify(&deployment, database);
    });
}

/// `GRISTMILL_STRESS_SECONDS` makes it last longer.
#[test]
#[ignore = "drill"]
fn members_under_stress_stay_ready_and_answer() {
    on_hosts(2, |lab, database| {
        let seconds = env::var("GRISTMILL_STRESS_SECONDS").map_or(5, |seconds| seconds.parse().unwrap());
        let mut deployment = Deployment::new(lab, &[database], Discovery::Witness);
        deployment.add_stress();
        let [first, second] = deployment.members([1, 2]);
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(seconds) {
            for member in [&first, &second] {
                assert_eq!(member.ask("ready"), Ok(String::new()), "host {}", member.host);
            }
            thread::sleep(Duration::from_millis(500));
        }
        assert_undisturbed(&[&first, &second]);
        assert_none_failed(&deployment, |_| true);
        verify(&deployment, database);
    });
}

#[test]
#[ignore = "long"]
fn blocking_steps_evict_no_member_but_a_hang_does() {
    on_hosts(3, |lab, database| {
        let deployment = with_two_workers(lab, database);
        let [healthy, blocked, hung] = deployment.members([1, 2, 3]);
        healthy.serves();

        step("steps block all threads of one member for 8 s, and those of another for good");
        blocked.tell("block 8");
        hung.tell("block 3600");
        eventually_blocking("the steps end", || blocked.printed("* rendered").is_some() || blocked.has_stopped());
        assert_undisturbed(&[&healthy, &blocked]);
        serve(&[&healthy, &blocked], &healthy);
        for member in [&blocked, &hung] {
            let warnings = member.logged("blocks its thread");
            assert!(warnings.iter().any(|line| line.contains("clerk/renderer-") && line.contains("\"render\"")));
        }
        hung.kill();
        verify(&deployment, database);
    });
}
