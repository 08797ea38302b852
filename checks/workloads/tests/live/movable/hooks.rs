//! The hooks run on both members.

use super::*;

#[test]
fn hooks_run_on_both_sides_without_a_caller() {
    run_with(without_database, async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnDeactivate(vec![Step::Add(10)]), Step::OnActivate(vec![Step::Add(100)])]).await;
        site.begin_move().await;
        sleep(2 * SECOND).await;
        assert_eq!(site.events.take(), ["start 11"]);
        site.assert_kept(111).await;
    });
}

#[test]
fn read_waits_for_the_state_and_on_activate() {
    run_with(without_database, async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnActivate(vec![Step::Sleep(2 * SECOND), Step::Add(100)])]).await;
        site.begin_move().await;
        site.assert_kept(101).await;
    });
}

#[test]
fn failed_on_deactivate_is_undone_and_the_state_moves() {
    for failure in [Step::Refuse, Step::Panic, Step::Hang] {
        run_with(without_database, async |world| {
            let site = Site::start(world, hooked).await;
            let owner = site.owner().await;
            site.run([Step::OnDeactivate(vec![Step::Add(10), failure.clone()])]).await;
            site.begin_move().await;
            site.assert_kept(1).await;
            assert_eq!(metrics_of(world, owner).await.failed_deactivations, 1);
        });
    }
}

#[test]
fn on_deactivate_can_delete_the_grain_but_not_stop_it() {
    for (end, count) in [(Step::Delete, 0), (Step::Stop, 1)] {
        run(async |world| {
            let site = Site::start(world, hooked).await;
            site.run([Step::OnDeactivate(vec![end.clone()])]).await;
            site.begin_move().await;
            sleep(2 * SECOND).await;
            site.assert_kept(count).await;
        });
    }
}

#[test]
fn refusal_of_on_activate_keeps_the_state_until_deactivate() {
    run_with(without_database, async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::OnActivate(vec![Step::Refuse])]).await;
        site.begin_move().await;
        sleep(2 * SECOND).await;
        let error = site.room.count().await.unwrap_err();
        assert!(error.to_string().contains("refused"), "{error}");
        let starts = site.events.take();
        assert!(starts.len() > 1 && starts.iter().all(|start| start == "start 1"), "{starts:?}");

        site.context.grain(("room", "a")).deactivate().await.unwrap();
        site.assert_kept(0).await;
    });
}
