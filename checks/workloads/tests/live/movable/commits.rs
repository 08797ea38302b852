//! The state that moves agrees with what the grain has committed.

use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;

use super::grains::LedgerClient;
use super::*;
use crate::harness::{run_seeds, without_witness};

async fn reports(site: &Site<'_>) -> Vec<u32> {
    site.world.heal();
    sleep(10 * SECOND).await;
    LedgerClient::new(&site.context, "all").entries().deadline(MINUTE).await.unwrap()
}

/// Repeats a fault, which hits only commits in flight, until the room has logged an unknown outcome.
async fn hit_commit(world: &World, action: Action, member: usize) {
    inject(world, Action::SlowDatabase, member, 20 * SECOND).await;
    sleep(SECOND).await;
    let end = world.elapsed() + 20 * SECOND;
    while count_logged("identity=room/a error=UNKNOWN") == 0 {
        assert!(world.elapsed() < end, "no commit was hit: {}", take_log());
        inject(world, action, member, Duration::ZERO).await;
    }
}

#[test]
fn call_with_a_key_runs_once_across_a_move() {
    run(async |world| {
        let site = Site::start(world, plain).await;
        site.room.run(vec![Step::Add(1)]).once("key").await.unwrap();
        site.begin_move().await;
        site.room.run(vec![Step::Add(1)]).once("key").await.unwrap();
        site.assert_kept(2).await;
    });
}

#[test]
fn durable_calls_run_once_across_a_move() {
    run_seeds(2, async |world| {
        let site = Site::start(world, plain).await;
        LedgerClient::new(&site.context, "all").send_to_room(20).await.unwrap();
        inject(world, Action::UnreliableCommits, site.owner().await, 3 * SECOND).await;
        sleep(SECOND / 2).await;
        site.begin_move().await;
        sleep(3 * SECOND).await;
        assert_eq!(reports(&site).await, Vec::from_iter(2..=21));
        site.assert_kept(21).await;
    });
}

#[test]
fn move_waits_for_the_outcome_of_a_commit_in_doubt() {
    for (action, is_stored) in [(Action::UnacknowledgedCommit, true), (Action::FailedCommit, false)] {
        run_with(without_witness, async |world| {
            let site = Site::start(world, plain).await;
            let owner = site.owner().await;
            site.enqueue([Step::Sleep(2 * SECOND), Step::Add(1), Step::Report, Step::StartTimer('a', SECOND)]).await;
            site.begin_move().await;
            hit_commit(world, action, owner).await;
            world.heal();
            sleep(5 * SECOND).await;

            site.assert_kept(if is_stored { 2 } else { 1 }).await;
            assert_eq!(reports(&site).await, if is_stored { vec![2] } else { vec![] });
            assert_eq!(site.events.take().is_empty(), !is_stored);
        });
    }
}

/// Runs a change whose commit stays in doubt, because the room's member loses the database.
async fn leave_in_doubt(site: &Site<'_>, fault: Action, last_step: Step) {
    let owner = site.owner().await;
    site.enqueue([Step::Sleep(2 * SECOND), Step::Add(1), Step::Report, Step::Publish, last_step]).await;
    hit_commit(site.world, fault, owner).await;
    inject(site.world, Action::LoseDatabase, owner, 5 * MINUTE).await;
    // The fence is already in flight.
    inject(site.world, Action::FailedCommit, owner, Duration::ZERO).await;
}

#[test]
fn successor_finds_the_outcome_of_a_commit_in_doubt() {
    for (fault, is_stored) in [(Action::UnacknowledgedCommit, true), (Action::FailedCommit, false)] {
        run_with(without_witness, async |world| {
            let site = Site::start(world, plain).await;
            leave_in_doubt(&site, fault, Step::StartTimer('a', SECOND)).await;
            site.begin_move().await;

            site.assert_kept(if is_stored { 2 } else { 1 }).await;
            assert_eq!(count_logged("because the grace period is ending"), 1, "{}", take_log());
            assert_eq!(reports(&site).await, if is_stored { vec![2] } else { vec![] });
            assert_eq!(site.events.take().is_empty(), !is_stored);
        });
    }
}

#[test]
fn stop_in_doubt_takes_effect_only_if_it_is_stored() {
    for (fault, count) in [(Action::UnacknowledgedCommit, 0), (Action::FailedCommit, 1)] {
        run_with(without_witness, async |world| {
            let site = Site::start(world, plain).await;
            leave_in_doubt(&site, fault, Step::Stop).await;
            site.begin_move().await;
            site.assert_kept(count).await;
            assert_eq!(count_logged("because the grace period is ending"), 1, "{}", take_log());
        });
    }
}

#[test]
fn commit_in_doubt_outlasts_a_restart_in_an_outage() {
    run_with(without_witness, async |world| {
        let site = Site::start(world, plain).await;
        let owner = site.owner().await;
        for member in 0..2 {
            inject(world, Action::LoseDatabase, member, 5 * MINUTE).await;
        }
        assert!(site.room.run(vec![Step::Add(1), Step::Report]).await.unwrap_err().may_have_committed());
        inject(world, Action::Restart, owner, SECOND).await;
        let waits = async || count_logged("a moved grain waits for the outcome of a commit") > 0;
        eventually(world, 2 * MINUTE, "the successor waits", waits).await;
        site.room.count().await.unwrap_err();

        let stored = reports(&site).await;
        world.await_recovery().await;
        site.assert_kept(if stored.is_empty() { 1 } else { 2 }).await;
    });
}

#[test]
fn withdrawal_moves_a_commit_in_doubt() {
    run(async |world| {
        let site = Site::start(world, hooked).await;
        leave_in_doubt(&site, Action::UnacknowledgedCommit, Step::Add(10)).await;
        eventually(world, 2 * MINUTE, "it has moved", async || site.events.take() == ["start 12"]).await;
        site.assert_kept(12).await;
    });
}

#[tokio::test(start_paused = true)]
async fn deactivation_timeout_waits_for_a_slow_commit() {
    let rooms = plain(Events::default()).deactivation_timeout(SECOND);
    let mut cluster = TestCluster::builder().members(1).kind(rooms).kind(Kind::of::<Ledger>()).start().await;
    let context = cluster.member(0).context().clone();
    cluster.storage().before(async |operation| {
        if matches!(operation, StorageOperation::Commit(commit) if format!("{commit:?}").contains("room")) {
            sleep(5 * SECOND).await;
        }
        Ok(())
    });
    let names = Vec::from_iter((0..24).map(|name| name.to_string()));
    for name in &names {
        RoomClient::new(&context, name).run(vec![Step::Add(1), Step::Report]).one_way().await.unwrap();
    }
    sleep(SECOND).await;
    cluster.add_member().await;
    sleep(5 * SECOND).await;

    let has_moved = |name: &&String| context.owner(("room", name.as_str())).unwrap().address != *context.address();
    let moved = names.iter().find(has_moved).unwrap();
    assert_eq!(RoomClient::new(&context, moved).count().await, Ok(1));
    assert_eq!(context.metrics().unwrap().lost_moved_states, 0);
}

#[test]
fn deletion_in_doubt_keeps_the_state_from_moving() {
    run_with(without_witness, async |world| {
        let site = Site::start(world, hooked).await;
        let owner = site.owner().await;
        site.run([Step::OnDeactivate(vec![Step::Sleep(2 * SECOND), Step::Report, Step::Delete])]).await;
        site.begin_move().await;
        hit_commit(world, Action::UnacknowledgedCommit, owner).await;
        world.heal();
        sleep(5 * SECOND).await;
        site.assert_lost("is in doubt").await;
    });
}

#[test]
fn outage_undoes_on_deactivate_and_the_state_moves() {
    run(async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnDeactivate(vec![Step::Add(10), Step::Report])]).await;
        inject(world, Action::Outage, 0, 5 * MINUTE).await;
        site.begin_move().await;
        site.assert_kept(1).await;
        assert!(reports(&site).await.is_empty());
    });
}

#[test]
fn withdrawal_sends_no_commit_that_would_stay_in_doubt() {
    run(async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnDeactivate(vec![Step::Add(10), Step::Report])]).await;
        inject(world, Action::LoseDatabase, site.owner().await, 5 * MINUTE).await;
        eventually(world, 2 * MINUTE, "it has moved", async || site.events.take() == ["start 1"]).await;
        assert_eq!(count_logged("a commit "), 0, "{}", take_log());
        site.assert_kept(1).await;
    });
}

#[test]
fn last_one_way_message_sends_no_commit_in_an_outage() {
    run_with(without_witness, async |world| {
        let site = Site::start(world, plain).await;
        inject(world, Action::LoseDatabase, site.owner().await, 5 * MINUTE).await;
        site.enqueue([Step::Sleep(15 * SECOND), Step::Add(10), Step::Report]).await;
        sleep(12 * SECOND).await;
        site.begin_move().await;
        site.assert_kept(1).await;
    });
}

#[test]
fn one_way_message_waits_for_the_end_of_an_outage() {
    run(async |world| {
        let site = Site::start(world, plain).await;
        inject(world, Action::Outage, 0, 8 * SECOND).await;
        site.enqueue([Step::Add(10), Step::Report]).await;
        world.await_recovery().await;
        site.assert_kept(11).await;
    });
}

#[test]
fn one_way_message_does_not_outwait_the_grace_period() {
    run(async |world| {
        let site = Site::start(world, plain).await;
        inject(world, Action::Outage, 0, 5 * MINUTE).await;
        site.enqueue([Step::Add(10), Step::Report]).await;
        site.begin_move().await;
        site.assert_kept(1).await;
    });
}

#[test]
fn state_waits_until_on_activate_can_commit() {
    run(async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnActivate(vec![Step::Add(10), Step::Report])]).await;
        inject(world, Action::Outage, 0, 5 * MINUTE).await;
        site.begin_move().await;
        sleep(10 * SECOND).await;
        world.heal();
        sleep(10 * SECOND).await;
        site.assert_kept(11).await;
        assert_eq!(reports(&site).await, [11]);
    });
}

#[test]
fn deletion_by_on_activate_is_not_repeated() {
    run(async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnActivate(vec![Step::Report, Step::Delete])]).await;
        site.begin_move().await;
        assert_eq!(reports(&site).await, [1]);
        site.assert_kept(0).await;
    });
}
