//! A shutdown after which no member hosts a kind.

use futures_util::future::join_all;

use super::grains::{COUNTS, LedgerClient};
use super::*;

const SESSIONS: u64 = 20;

#[tokio::test(start_paused = true)]
async fn hooks_of_the_only_member_call_other_grains() {
    for form in FORMS {
        let site = Site::new(form, Hook::CallLedger);
        let (cluster, context) = start(site.config("a")).await;
        fill(&context, SESSIONS).await;
        shut_down(&cluster).await;
        assert_eq!(site.store.saved(), SESSIONS);
    }
}

#[tokio::test(start_paused = true)]
async fn running_and_queued_changes_call_other_grains() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let (cluster, context) = start(site.config("a")).await;
    for _ in 0..3 {
        LedgerClient::new(&context, "a").add_after(5 * SECOND).one_way().await.unwrap();
    }
    shut_down(&cluster).await;
    assert_eq!(site.store.saved(), 3);
}

#[tokio::test(start_paused = true)]
async fn hung_grain_does_not_fail_the_calls_of_others() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let (cluster, context) = start(site.config("a")).await;
    add(&context, "hung").await.unwrap();
    LedgerClient::new(&context, "a").add_after(SECOND).one_way().await.unwrap();
    assert_eq!(cluster.shutdown(Shutdown::graceful(MINUTE)).await, Err(ShutdownError::CutOff { grains: 1 }));
    assert_eq!(site.store.saved(), 1);
}

#[tokio::test(start_paused = true)]
async fn publications_of_hooks_reach_grains_and_streams() {
    let site = Site::new(Form::Struct, Hook::Publish);
    let (cluster, context) = start(site.config("a")).await;
    let (_client, client) = ClusterActor::start_client(site.without_kinds("c").build().unwrap()).await.unwrap();
    let mut stream = COUNTS.subscribe(&client).await.unwrap();
    LedgerClient::new(&context, "a").listen().await.unwrap();
    fill(&context, SESSIONS).await;
    shut_down(&cluster).await;
    assert_eq!(site.store.saved(), SESSIONS);
    for _ in 0..SESSIONS {
        assert_eq!(tokio::time::timeout(SECOND, stream.next()).await.unwrap(), Some(Ok(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn moving_grains_call_a_kind_that_loses_its_last_host() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let (_first, _) = start(site.without_kinds("a").kind(site.sessions.clone())).await;
    let (second, context) = start(site.config("b")).await;
    fill(&context, SESSIONS).await;
    let is_here = |name: &u64| context.owner(("session", name.to_string())).unwrap().id == context.id();
    let moving = (0..SESSIONS).filter(is_here).count();
    shut_down(&second).await;
    assert_eq!(site.store.saved(), moving as u64);
}

#[tokio::test(start_paused = true)]
async fn all_members_shut_down_at_about_the_same_time() {
    for gap in [0, 1, 300].map(Duration::from_millis) {
        let site = Site::new(Form::Struct, Hook::CallLedger);
        let (first, context) = start(site.config("a")).await;
        let (second, _) = start(site.config("b")).await;
        // It has no hook to wait for.
        let (third, _) = start(site.without_kinds("c").kind(Kind::with::<Ledger>(site.store.clone()))).await;
        fill(&context, SESSIONS).await;
        let shut_down_in_turn = async |(cluster, position)| {
            sleep(gap * position).await;
            shut_down(cluster).await;
        };
        join_all([&first, &second, &third].into_iter().zip(0_u32..).map(shut_down_in_turn)).await;
        assert_eq!(site.store.saved(), SESSIONS, "{gap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn last_host_waits_for_the_hooks_of_other_members() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let (first, context) = start(site.without_kinds("a").kind(site.sessions.clone())).await;
    let (second, _) = start(site.without_kinds("b").kind(Kind::with::<Ledger>(site.store.clone()))).await;
    fill(&context, SESSIONS).await;
    tokio::join!(shut_down(&first), shut_down(&second));
    assert_eq!(site.store.saved(), SESSIONS);
}

#[tokio::test(start_paused = true)]
async fn callers_neither_prolong_a_shutdown_nor_lose_a_change() {
    let site = Site::new(Form::Struct, Hook::CallLedger);
    let (cluster, context) = start(site.config("a")).await;
    let (_client, client) = ClusterActor::start_client(site.without_kinds("c").build().unwrap()).await.unwrap();
    let begun = Instant::now();
    let keep_calling = async |context, name| {
        let mut acknowledged = 0;
        while begun.elapsed() < 15 * SECOND {
            acknowledged += u64::from(add(context, name).await.is_ok());
            sleep(SECOND / 20).await;
        }
        acknowledged
    };
    let (own, remote, ()) = tokio::join!(keep_calling(&context, 0), keep_calling(&client, 1), async {
        sleep(SECOND).await;
        shut_down(&cluster).await;
        assert!(begun.elapsed() < 5 * SECOND, "{:?}", begun.elapsed());
    });
    assert_eq!(site.store.saved(), own + remote);
}

#[tokio::test(start_paused = true)]
async fn hooks_that_activate_each_other_come_to_an_end() {
    let (cluster, context) = start(Site::new(Form::Struct, Hook::CallOtherSession).config("a")).await;
    fill(&context, 1).await;
    let begun = Instant::now();
    shut_down(&cluster).await;
    assert!(begun.elapsed() < 10 * SECOND);
    assert_eq!(failed_deactivations(&context), 1);
}
