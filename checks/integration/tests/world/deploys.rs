//! Tests of the deploys that start extra members.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{Kind, Shutdown};
use gristmill_testkit::internal::{Action, Event, Fault, Host, Internals as _, Version, run_once, search};
use gristmill_testkit::{FaultKind, World, WorldBuilder};

use crate::moves::{Match, MatchClient};
use crate::shop::{assert_in_order, failure};

/// The starts (`+`, or `*` for the next version) and ends (`-`) of processes that a deploy to two members causes.
fn processes(action: Action) -> String {
    let run = run_once(World::builder(), 0, async |world| {
        world.next_version([Kind::of::<Match>()]);
        world.start(2, [Kind::of::<Match>()]).await;
        world.inject(Fault::new(action, 0, Duration::ZERO));
        world.settle().await;
    });
    let changes = run.history.iter().filter_map(|entry| {
        let Host::Member(host) = entry.process?.host else { return None };
        match entry.event {
            Event::Started(Version::First) => Some(format!("+{host}")),
            Event::Started(Version::Next) => Some(format!("*{host}")),
            Event::Ended => Some(format!("-{host}")),
            _ => None,
        }
    });
    changes.skip(2).collect::<Vec<_>>().join(" ")
}

/// The first new member takes some of these grains.
async fn matches_keep_their_scores(world: &World) {
    let context = world.start(1, [Kind::of::<Match>()]).await;
    let games: Vec<_> = (0..4).map(|name| MatchClient::new(&context, name.to_string())).collect();
    join_all(games.iter().map(async |game| game.hit().await.unwrap())).await;
    world.settle().await;
    for game in games {
        assert_eq!(game.score().await, Ok(1));
    }
}

fn only_a_crashing_version() -> WorldBuilder {
    World::builder().only_rolling_restarts().without_fault(FaultKind::Restart).crashing_version().seeds(0)
}

#[test]
fn surge_starts_a_member_before_it_stops_one() {
    assert_eq!(processes(Action::Surge), "+2 -0 +0 -1 +1 -2");
    assert_eq!(processes(Action::SurgeUpgrade), "*2 -0 *0 -1 *1 -2");
}

#[test]
fn scale_out_adds_two_members_and_removes_them() {
    let changes = processes(Action::ScaleOut);
    assert!(matches!(&*changes, "+2 +3 -2 -3" | "+2 +3 -3 -2"), "{changes}");
}

#[test]
fn replacement_starts_while_all_members_shut_down() {
    let changes = processes(Action::ReplaceAll);
    assert!(changes.starts_with("+2") && changes.ends_with("-2"), "{changes}");
    assert!(changes.contains("+0") && changes.contains("+1"), "{changes}");
}

#[test]
fn crash_loop_stops_no_other_member() {
    assert_eq!(processes(Action::CrashLoop), "+2 -2 +2 -2 +2 -2");
}

#[test]
fn finds_that_a_crashing_version_resets_grains() {
    let report = failure(only_a_crashing_version(), matches_keep_their_scores);
    assert_in_order(&report, &["an extra member is deployed", "receives its moved state", "member-1 crashes"]);
}

#[test]
fn warm_up_protects_grains_from_a_crashing_version() {
    only_a_crashing_version()
        .configure(|config| config.warm_up(Duration::from_secs(2)))
        .simulate(matches_keep_their_scores);
}

#[test]
fn last_host_can_wait_for_its_replacement() {
    let shutdown = Shutdown::graceful(Duration::from_secs(8));
    for (shutdown, score) in [(shutdown, 0), (shutdown.wait_for_successor(), 1)] {
        run_once(World::builder().shutdown(shutdown), 0, async |world| {
            let game = MatchClient::new(&world.start(2, [Kind::of::<Match>()]).await, "final");
            game.hit().await.unwrap();
            world.inject(Fault::new(Action::ReplaceAll, 0, Duration::from_secs(2)));
            world.settle().await;
            assert_eq!(game.score().await, Ok(score));
        });
    }
}

#[test]
fn only_the_option_adds_members_to_a_seed() {
    let actions = |builder: WorldBuilder| {
        let test = async |world: &World| drop(world.start(1, []).await);
        let mut search = search(builder, &test);
        search.check_without_faults().unwrap();
        (0..8).flat_map(|seed| search.run_seed(seed).plan.actions()).collect::<Vec<_>>()
    };
    let with_option = actions(World::builder().surges().crashing_version());
    let (added, others): (Vec<_>, Vec<_>) = with_option.into_iter().partition(|action| action.adds_members());
    assert!(!added.is_empty());
    assert_eq!(others, actions(World::builder()));
}

#[test]
fn rolling_restarts_replace_all_only_with_a_wait() {
    let shutdown = Shutdown::graceful(Duration::from_secs(8));
    for (shutdown, replaces_all) in [(shutdown, false), (shutdown.wait_for_successor(), true)] {
        let test = async |world: &World| drop(world.start(1, []).await);
        let mut search = search(World::builder().only_rolling_restarts().surges().shutdown(shutdown), &test);
        search.check_without_faults().unwrap();
        let mut actions = (0..16).flat_map(|seed| search.run_seed(seed).plan.actions());
        assert_eq!(actions.any(|action| action == Action::ReplaceAll), replaces_all);
    }
}
