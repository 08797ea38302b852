//! A rollback to 0.1.4 keeps every queued job. For earlier versions `.ci/update` replaces this file with
//! `queues/unsupported.rs`. This file may use only the API of 0.1.4.
//!
//! The current build queues jobs in a paused grain, one of them a child. The old build, whose program has no limits,
//! then runs jobs of its own in that grain. Finally the current build resumes the backlog.
//!
//! A second case checks that the old build runs the jobs that the SQL function of the current one sends.

mod mailer;

use std::ops::Range;

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, Kind, Shutdown};
use gristmill_benches::{OtherProcess, run, say};
use gristmill_support::wait::Wait;

use self::mailer::{Mailer, MailerClient};
use crate::node::{TIMEOUT, config};
use crate::report::row;
use crate::version::database;

pub(crate) const IS_SUPPORTED: bool = true;

const QUEUED: Range<u32> = 0..300;
const CHILD: u32 = QUEUED.end;
const AFTER_ROLLBACK: Range<u32> = 301..321;

pub(crate) fn check_rollback(case: &str, old: &str, new: &str) {
    let Some((_server, url)) = run(database()) else { return };
    let stage = |program, stage| OtherProcess::start_build(program, &format!("queues\n{stage}\n{url}")).said.clone();
    assert_eq!(stage(new, "enqueue"), "[]");
    assert_eq!(stage(old, "run"), format!("{:?}", Vec::from_iter(AFTER_ROLLBACK)));
    assert_eq!(stage(new, "resume"), format!("{:?}", Vec::from_iter(0..AFTER_ROLLBACK.end)));
    row(case, "queued jobs that ran once after the next upgrade", CHILD + 1, CHILD + 1);
}

pub(crate) fn check_jobs_from_sql(case: &str, old: &str) {
    let Some((_server, url)) = run(database()) else { return };
    let last = QUEUED.end - 1;
    let send = format!(
        "SELECT gristmill_send('mailer', 'smtp', 'deliver', json_build_object('number', number),
            queue => NULLIF(number % 3, 0)::text, unique_key => number::text)
        FROM generate_series(0, {last}) AS number, generate_series(1, 2)"
    );
    let address = url.clone();
    run(async move { PostgresStorage::connect(&address).await.unwrap().execute_batch(&send).await.unwrap() });
    let done = OtherProcess::start_build(old, &format!("queues\nreceive\n{url}")).said.clone();
    assert_eq!(done, format!("{:?}", Vec::from_iter(QUEUED)));
    row(case, "jobs that ran once", QUEUED.len(), QUEUED.len());
}

/// Runs one stage on a member, and prints the numbers of the jobs that are done.
pub(crate) async fn run_stage(stage: &str, url: &str) {
    let config = config(&[]).storage(PostgresStorage::connect(url).await.unwrap()).kind(Kind::of::<Mailer>());
    let (member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let mailer = MailerClient::new(&context, "smtp");
    let campaign = MailerClient::new(&context, "campaign");
    let await_jobs = |grain: MailerClient, count: usize| async move {
        Wait::up_to(TIMEOUT).becomes(async || grain.done().await.unwrap().len(), count).await;
    };
    match stage {
        "enqueue" => {
            mailer.set_paused(true).await.unwrap();
            mailer.enqueue(QUEUED).await.unwrap();
            mailer::start_child(&campaign, &mailer, CHILD).await;
        }
        "run" => {
            assert!(campaign.done().await.unwrap().is_empty());
            mailer.enqueue(AFTER_ROLLBACK).await.unwrap();
            await_jobs(mailer.clone(), AFTER_ROLLBACK.len()).await;
        }
        "receive" => await_jobs(mailer.clone(), QUEUED.len()).await,
        _ => {
            mailer.set_paused(false).await.unwrap();
            await_jobs(mailer.clone(), AFTER_ROLLBACK.end as usize).await;
            await_jobs(campaign, 1).await;
        }
    }

    let mut done = mailer.done().await.unwrap();
    done.sort_unstable();
    member.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
    say(format_args!("{done:?}"));
}
