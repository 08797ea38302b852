//! Links that break while the other members still reach both ends.

mod site;

use futures_util::future::join_all;
use gristmill::report::Wanted;
use gristmill_support::log::take_log;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use gristmill_testkit::{World, WorldBuilder};
use tokio::time::sleep;

use self::site::{SECOND, Site, add_to_all, counters};

const BREAKS: [Action; 3] = [Action::CutLink, Action::RefuseLink, Action::HangDataLane];

fn with_witness() -> WorldBuilder {
    World::builder()
}

fn without_witness() -> WorldBuilder {
    World::builder().without_database()
}

fn scenario(builder: fn() -> WorldBuilder, members: usize, script: impl AsyncFn(&mut Site) + Sync) {
    for seed in seeds_or(1) {
        run_once(builder(), seed, async |world| {
            let mut site = Site::start(world, members).await;
            script(&mut site).await;
            site.recover().await;
        });
    }
}

async fn one_end_withdraws(site: &mut Site) {
    site.break_link(Action::CutLink, 0, 1);
    site.break_link(Action::CutLink, 1, 0);
    sleep(12 * SECOND).await;
    site.assert_calls_succeed().await;
    let log = take_log();
    for (member, peer) in [(0, "member-1:7000"), (1, "member-0:7000")] {
        assert!(site.warnings(member).await.contains(peer));
        assert!(log.lines().any(|line| line.contains("WARN") && line.contains(peer)), "{log}");
    }

    site.load.calls().errors.clear();
    sleep(25 * SECOND).await;
    let [member @ (0 | 1)] = site.withdrawn().await[..] else { panic!("{}", take_log()) };
    assert!(site.warnings(member).await.contains(&format!("member-{}:7000", 1 - member)));
    site.assert_calls_succeed().await;
    assert_eq!(site.load.calls().errors, [""; 0], "{}", take_log());
}

#[test]
fn one_end_withdraws_without_a_witness() {
    scenario(without_witness, 3, one_end_withdraws);
}

#[test]
#[ignore = "drill"]
fn one_end_withdraws_with_a_witness() {
    scenario(with_witness, 3, one_end_withdraws);
}

#[test]
#[ignore = "long"]
fn member_with_several_broken_links_withdraws() {
    // One of the two is not the youngest, which a tie would select.
    for (member, peer) in [(0, 1), (1, 0)] {
        scenario(with_witness, 5, async |site| {
            site.break_link(Action::CutLink, member, peer);
            site.break_link(Action::CutLink, 2, member);
            sleep(35 * SECOND).await;
            assert_eq!(site.withdrawn().await, [member]);
        });
    }
}

#[test]
#[ignore = "long"]
fn one_way_break_causes_a_single_withdrawal() {
    for action in [Action::RefuseLink, Action::HangDataLane] {
        for (member, peer) in [(0, 1), (1, 0)] {
            scenario(with_witness, 3, async |site| {
                site.break_link(action, member, peer);
                sleep(26 * SECOND).await;
                assert_eq!(site.withdrawn().await, [member], "{}", take_log());
                site.assert_calls_succeed().await;
                sleep(40 * SECOND).await;
                assert_eq!((site.withdrawn().await, site.returns()), (vec![member], 0), "{}", take_log());
            });
        }
    }
}

#[test]
#[ignore = "drill"]
fn short_break_moves_no_grain() {
    scenario(without_witness, 3, async |site| {
        for action in BREAKS {
            site.world.inject(Fault { action, member: 0, peer: 1, duration: 10 * SECOND });
            sleep(20 * SECOND).await;
            site.assert_calls_succeed().await;
        }
        assert_eq!((site.withdrawn().await, site.returns()), (vec![], 0));
    });
}

#[test]
#[ignore = "drill"]
fn slow_calls_are_no_broken_link() {
    scenario(without_witness, 3, async |site| {
        // Other calls would show that the links work.
        sleep(12 * SECOND).await;
        site.load.stop().await;
        site.break_link(Action::SlowNetwork, 1, 1);
        let wait = async |counter: site::CounterClient| counter.wait(25).deadline(30 * SECOND).await.unwrap();
        join_all(counters(&site.client).map(wait)).await;
        let log = take_log();
        assert!(!log.contains("cannot reach"), "{log}");
    });
}

#[test]
#[ignore = "long"]
fn slow_handover_keeps_memory() {
    for builder in [with_witness, without_witness] {
        for member in 0..3 {
            scenario(builder, 3, async |site| {
                site.break_link(Action::CutLink, member, (member + 1) % 3);
                sleep(15 * SECOND).await;
                let wait = async |counter: site::CounterClient| counter.wait(15).deadline(30 * SECOND).await.unwrap();
                join_all(counters(&site.client).map(wait)).await;
                assert_eq!(site.withdrawn().await.len(), 1);
                site.assert_calls_succeed().await;
            });
        }
    }
}

#[test]
#[ignore = "drill"]
fn shutdown_during_a_withdrawal_keeps_memory() {
    scenario(with_witness, 3, async |site| {
        site.break_link(Action::CutLink, 0, 1);
        sleep(14 * SECOND).await;
        site.keep_counters_busy();
        sleep(7 * SECOND).await;
        let [member] = site.withdrawn().await[..] else { panic!("{}", take_log()) };
        site.restart_while_busy(member).await;
    });
}

#[test]
#[ignore = "long"]
fn shutdown_during_a_drain_keeps_memory() {
    scenario(with_witness, 3, async |site| {
        sleep(12 * SECOND).await;
        site.keep_counters_busy();
        let id = site.world.spawn_on(1, async |context| context.id()).await.unwrap();
        let operator = site.client.operator("ann");
        tokio::spawn(async move { operator.drain(id).await });
        sleep(SECOND).await;
        site.restart_while_busy(1).await;
    });
}

#[test]
#[ignore = "drill"]
fn client_calls_through_another_member() {
    scenario(without_witness, 2, async |site| {
        site.break_link(Action::CutLink, 1, 1);
        assert!(add_to_all(site.client.clone(), 0).await.iter().any(Result::is_err));
        sleep(25 * SECOND).await;
        site.assert_calls_succeed().await;
        assert!(site.client.report(Wanted::default()).await.warnings.concat().contains("member-1:7000"));
        assert_eq!((site.client.health(), site.withdrawn().await), (Ok(()), vec![]));
    });
}

#[test]
#[ignore = "drill"]
fn member_returns_only_over_a_stable_link() {
    scenario(without_witness, 3, async |site| {
        for seconds in [30, 6, 6, 6] {
            site.break_link(Action::CutLink, 0, 1);
            sleep(seconds * SECOND).await;
            site.world.heal();
            sleep(7 * SECOND).await;
        }
        assert_eq!((site.withdrawn().await.len(), site.returns()), (1, 0));
    });
}

#[test]
#[ignore = "drill"]
fn withdrawn_member_forms_no_second_cluster() {
    scenario(without_witness, 3, async |site| {
        site.break_link(Action::CutLink, 0, 1);
        sleep(30 * SECOND).await;
        let withdrawn = site.withdrawn().await;
        site.break_link(Action::Partition, withdrawn[0], withdrawn[0]);
        sleep(40 * SECOND).await;
        assert_eq!(site.withdrawn().await, withdrawn);
    });
}

/// Up to two random links break, in any way and direction.
#[test]
#[ignore = "drill"]
fn calls_succeed_over_any_broken_links() {
    for seed in seeds_or(2) {
        let builder = if seed.is_multiple_of(2) { with_witness() } else { without_witness() };
        run_once(builder, seed, async |world| {
            let members = world.random(3..6_usize);
            let mut site = Site::start(world, members).await;
            // Two refusals by one host mean that its process has exited, so each kind of break occurs once.
            let mut breaks = BREAKS;
            breaks.rotate_left(world.random(0..BREAKS.len()));
            let links = (members - 1) / 2;
            for action in breaks.into_iter().take(links) {
                let member = world.random(0..members);
                site.break_link(action, member, (member + world.random(1..members)) % members);
                sleep(world.random(0..20_u32) * SECOND).await;
            }
            sleep(30 * SECOND).await;
            let withdrawn = site.withdrawn().await.len();
            assert!(withdrawn <= links && withdrawn + site.returns() > 0, "{}", take_log());

            // A member may have returned over a link that is broken only towards it.
            for member in 0..members {
                let began = world.elapsed();
                while world.spawn_on(member, |it| add_to_all(it, 0)).await.unwrap().iter().any(Result::is_err) {
                    assert!(world.elapsed() < began + 15 * SECOND, "calls of member {member} fail\n{}", take_log());
                }
            }
            site.recover().await;
        });
    }
}

#[test]
#[ignore = "long"]
fn end_that_loses_the_database_keeps_memory() {
    scenario(with_witness, 3, async |site| {
        site.break_link(Action::CutLink, 0, 1);
        site.world.inject(Fault::new(Action::LoseDatabase, 1, 3600 * SECOND));
        sleep(25 * SECOND).await;
        assert_eq!(site.withdrawn().await, [1]);
    });
}
