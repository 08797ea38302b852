//! What `failed_deactivations` counts.

use super::grains::{LedgerClient, SessionClient};
use super::*;

const FAST: Hook = Hook::Write(Duration::ZERO);

#[tokio::test(start_paused = true)]
async fn hook_that_fails_or_panics_is_counted_once() {
    for form in FORMS {
        for hook in [Hook::Fail, Hook::Panic] {
            let (cluster, context) = start(Site::new(form, hook).config("a")).await;
            fill(&context, 2).await;
            shut_down(&cluster).await;
            assert_eq!(failed_deactivations(&context), 2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hook_that_a_turn_timeout_skips_is_counted() {
    for form in FORMS {
        let site = Site::new(form, FAST);
        let (cluster, context) = start(site.without_kinds("a").kind(site.sessions.clone().turn_timeout(SECOND))).await;
        SessionClient::new(&context, "a").hang().await.unwrap_err();
        shut_down(&cluster).await;
        assert_eq!(failed_deactivations(&context), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_grace_period_cuts_off_is_reported() {
    for form in FORMS {
        let site = Site::new(form, Hook::Write(3 * SECOND));
        let (cluster, context) = start(site.config("a")).await;
        fill(&context, 100).await;
        let ended = cluster.shutdown(Shutdown::graceful(20 * SECOND)).await;
        assert_eq!(site.store.saved(), 6);
        assert_eq!(ended, Err(ShutdownError::CutOff { grains: 94 }));
        assert_eq!(failed_deactivations(&context), 94);
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_and_kind_without_the_hook_are_not_counted() {
    let (cluster, context) = start(Site::new(Form::Struct, FAST).config("a")).await;
    fill(&context, 2).await;
    SessionClient::new(&context, "0").close().await.unwrap();
    context.grain(("session", "1")).delete().await.unwrap();
    LedgerClient::new(&context, "a").add_after(MINUTE).await.unwrap_err();
    assert_eq!(cluster.shutdown(Shutdown::graceful(SECOND)).await, Err(ShutdownError::CutOff { grains: 1 }));
    assert_eq!(failed_deactivations(&context), 0);
}

#[tokio::test(start_paused = true)]
async fn immediate_shutdown_is_not_counted() {
    for form in FORMS {
        let (cluster, context) = start(Site::new(form, FAST).config("a")).await;
        fill(&context, 1).await;
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
        assert_eq!(failed_deactivations(&context), 0);
    }
}
