//! Many grains end together, and save to a slow store.

use futures_util::future::join_all;

use super::*;

/// Their writes take 25 s.
const SESSIONS: u64 = 500;
const SLOW: Hook = Hook::Write(Duration::from_millis(50));

async fn await_first_save(site: &Site) {
    let begun = Instant::now();
    while site.store.saved() == 0 {
        assert!(begun.elapsed() < 2 * MINUTE);
        sleep(SECOND / 10).await;
    }
}

async fn become_idle(hook: Hook, sessions: u64) {
    for form in FORMS {
        let site = Site::new(form, hook);
        let (cluster, context) = start(site.config("a")).await;
        add(&context, "hung").await.unwrap();
        fill(&context, sessions).await;
        sleep(2 * MINUTE).await;
        assert_eq!(site.store.saved(), sessions);
        assert_eq!(failed_deactivations(&context), 1);
        shut_down(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn idle_grains_all_save_and_a_hung_one_is_stopped() {
    become_idle(Hook::Write(SECOND / 4), 100).await;
}

#[tokio::test(start_paused = true)]
async fn hooks_that_call_one_grain_keep_their_deadlines() {
    become_idle(Hook::CallSlowLedger, 100).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn thousands_of_idle_grains_all_save() {
    become_idle(Hook::Write(SECOND / 80), 2_000).await;
}

#[tokio::test(start_paused = true)]
async fn called_grain_overtakes_the_idle_ones() {
    for form in FORMS {
        let site = Site::new(form, SLOW);
        let (cluster, context) = start(site.config("a")).await;
        fill(&context, SESSIONS).await;
        await_first_save(&site).await;
        for called in join_all((SESSIONS - 10..SESSIONS).map(|name| add(&context, name))).await {
            called.unwrap();
        }
        sleep(MINUTE / 2).await;
        assert_eq!(site.store.saved(), SESSIONS, "the calls have reached new activations, which are not idle");
        shut_down(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn grains_above_the_memory_budget_all_save() {
    let site = Site::new(Form::Struct, SLOW);
    let (_cluster, context) = start(site.config("a").memory_budget(1)).await;
    fill(&context, SESSIONS).await;
    sleep(50 * SECOND).await;
    assert_eq!(site.store.saved(), SESSIONS);
}

#[tokio::test(start_paused = true)]
async fn moving_grains_all_save_also_if_all_are_called() {
    for called in [0, 200] {
        let site = Site::new(Form::Trait, Hook::Write(SECOND / 4));
        let (_first, context) = start(site.config("a")).await;
        fill(&context, 200).await;
        let (_second, joined) = start(site.config("b")).await;
        join_all((0..called).map(|name| add(&joined, name))).await;
        sleep(40 * SECOND).await;
        let has_moved = |name: &u64| joined.owner(("session", name.to_string())).unwrap().id == joined.id();
        assert_eq!(site.store.saved(), (0..200).filter(has_moved).count() as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn called_grain_overtakes_the_others_in_a_shutdown() {
    let site = Site::new(Form::Trait, SLOW);
    let (_first, staying) = start(site.config("a")).await;
    let (second, leaving) = start(site.config("b")).await;
    fill(&leaving, SESSIONS).await;
    let is_leaving = |name: &u64| leaving.owner(("session", name.to_string())).unwrap().id == leaving.id();
    let names: Vec<_> = (0..SESSIONS).filter(is_leaving).collect();
    tokio::join!(shut_down(&second), async {
        await_first_save(&site).await;
        add(&staying, names.last().unwrap()).await.unwrap();
    });
    assert_eq!(site.store.saved(), names.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn grace_period_is_not_spent_in_the_queue() {
    let site = Site::new(Form::Trait, Hook::WriteConcurrently(40 * SECOND));
    let (cluster, context) = start(site.config("a")).await;
    fill(&context, SESSIONS).await;
    shut_down(&cluster).await;
    assert_eq!(site.store.saved(), SESSIONS);
}
