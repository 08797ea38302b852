//! `docs/guide/job-recipes.md`.

use gristmill::Kind;
use gristmill::durable::EncodedCall;
use gristmill::report::internal::{Inspector, Pause, PauseCommand};

use crate::{Database, start_member};

mod unique {
    listing!("guide/job-recipes/unique-jobs-1");
}

mod history {
    listing!("guide/job-recipes/a-history-of-finished-jobs-1");
}

mod log {
    listing!("guide/job-recipes/consuming-an-ordered-log-1");

    #[tokio::test]
    async fn each_record_takes_effect_once() {
        use gristmill::Kind;

        let Some(database) = crate::Database::create("ordered_log", "").await else { return };
        let kinds = [Kind::of::<Partition>(), Kind::of::<shop::Account>()];
        let (_member, context) = crate::start_member(&database.url, kinds).await;
        let partition = PartitionClient::new(&context, "payments-0");
        // A compacted log has gaps.
        let log = Vec::from_iter((0..500).map(|cents| Record { offset: 3 * cents, account: "alice".into(), cents }));

        consume(&partition, &log[..150]).await.unwrap();
        tokio::try_join!(consume(&partition, &log), consume(&partition, &log[..420])).unwrap();
        partition.apply(log[..100].to_vec()).await.unwrap();
        database.settle().await;
        assert_eq!(AccountClient::new(&context, "alice").balance().await, Ok((0..500).sum()));
    }
}

#[tokio::test]
async fn page_has_one_queued_job() {
    let Some(database) = Database::create("unique_jobs", "").await else { return };
    let (_member, context) = start_member(&database.url, [Kind::of::<unique::Renderer>()]).await;
    let renderer = unique::RendererClient::new(&context, "site");
    let refresh = async |page: &str| renderer.refresh(page.into()).await.unwrap();
    assert!(refresh("first").await);
    database.settle().await;

    let set_paused = async |is_paused| {
        let pause = Pause { queue: None, is_paused };
        Inspector(context.clone()).pause(PauseCommand { grain: ("renderer", "site").into(), pause }).await.unwrap();
    };
    set_paused(true).await;
    assert_eq!([refresh("first").await, refresh("second").await, refresh("first").await], [true, true, false]);
    set_paused(false).await;
    database.settle().await;
    assert!(refresh("first").await);
}

#[tokio::test]
async fn history_has_a_row_for_each_job() {
    let tables = text!("guide/job-recipes/a-history-of-finished-jobs-1.sql");
    let Some(database) = Database::create("job_history", tables).await else { return };
    let (_member, context) = start_member(&database.url, [Kind::of::<history::Exporter>()]).await;
    for report in ["sales", ""] {
        let call = EncodedCall::new(history::ExporterClient::new(&context, "acme").export(report.into())).unwrap();
        database.session.execute("SELECT gristmill_send_encoded($1)", &[&call.as_bytes()]).await.unwrap();
        call.wake_target();
    }
    database.settle().await;

    let query = "SELECT concat_ws('|', grain, report, error) FROM finished_exports ORDER BY report";
    let rows = database.session.query(query, &[]).await.unwrap();
    let rows = Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(0)));
    assert_eq!(rows, ["acme||the report has no name", "acme|sales"]);
}
