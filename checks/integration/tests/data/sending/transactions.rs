//! A call follows the outcome of its transaction.

use std::sync::Arc;

use deadpool_postgres::tokio_postgres::error::SqlState;
use gristmill::GrainStorage as _;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;

use super::{Shop, append, append_once, raised};

#[tokio::test]
async fn only_what_commits_is_sent_in_its_order() {
    let Some(shop) = Shop::start("sent_commits").await else { return };
    let [one, two, three, four, five, six] = [1, 2, 3, 4, 5, 6].map(append);
    shop.run(&format!("BEGIN; {one} ROLLBACK")).await;
    shop.run(&format!("BEGIN; {two} SAVEPOINT a; {three} ROLLBACK TO a; {four} COMMIT")).await;
    assert_eq!(raised(shop.session.batch_execute(&format!("{five} SELECT 1 / 0")).await).0, SqlState::DIVISION_BY_ZERO);
    shop.run(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {six} COMMIT")).await;
    shop.has(&[2, 4, 6]).await;
}

#[tokio::test]
async fn serializable_senders_do_not_conflict() {
    let Some(shop) = Shop::start("sent_serializable").await else { return };
    let sessions = [shop.other_session().await, shop.other_session().await];
    for session in &sessions {
        session.batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT").await.unwrap();
    }
    for number in 0..4 {
        sessions[number % 2].batch_execute(&append_once(number as i64, &number.to_string())).await.unwrap();
    }
    for session in &sessions {
        session.batch_execute("COMMIT").await.unwrap();
    }
    let journal = shop.journal("main");
    eventually("all have arrived", async || journal.numbers().await.unwrap().len() == 4).await;
}

#[tokio::test]
async fn trigger_sends_in_the_commit_of_a_turn() {
    let Some(shop) = Shop::start("sent_by_trigger").await else { return };
    shop.run(
        "CREATE TABLE orders (id bigint UNIQUE DEFERRABLE INITIALLY DEFERRED);
        CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            PERFORM gristmill_send('journal', 'main', 'append', json_build_object('number', NEW.id));
            RETURN NULL;
        END $$;
        CREATE TRIGGER record AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION record()",
    )
    .await;
    shop.journal("main").insert_order(1).await.unwrap();
    shop.journal("other").insert_order(1).await.unwrap_err();
    shop.journal("other").insert_order(2).await.unwrap();
    shop.has(&[1, 2]).await;
}

#[tokio::test]
async fn duplicate_waits_for_the_outcome_of_the_first() {
    let Some(shop) = Shop::start("sent_duplicates").await else { return };
    let first = shop.other_session().await;
    let second = shop.other_session().await;
    let waiting = "pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'";
    for (number, key, end, is_sent) in [(1, "a", "COMMIT", false), (3, "b", "ROLLBACK", true)] {
        first.batch_execute(&format!("BEGIN; {}", append_once(number, key))).await.unwrap();
        let duplicate = append_once(number + 1, key);
        let end_first = async {
            eventually("the duplicate waits", async || count(&shop.session, waiting).await == 1).await;
            first.batch_execute(end).await.unwrap();
        };
        let (result, ()) = tokio::join!(second.query_one(&duplicate, &[]), end_first);
        assert_eq!(result.unwrap().get::<_, bool>(0), is_sent);
    }

    second.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await.unwrap();
    first.batch_execute(&append_once(5, "c")).await.unwrap();
    assert_eq!(raised(second.batch_execute(&append_once(6, "c")).await).0, SqlState::T_R_SERIALIZATION_FAILURE);
    shop.has(&[1, 4, 5]).await;
}

#[tokio::test]
async fn open_transaction_delays_no_other_call() {
    let Some(shop) = Shop::start("sent_late").await else { return };
    let slow = shop.other_session().await;
    slow.batch_execute(&format!("BEGIN; {}", append_once(1, "slow"))).await.unwrap();
    shop.run(&append_once(2, "fast")).await;
    shop.has(&[2]).await;
    slow.batch_execute("COMMIT").await.unwrap();
    shop.has(&[2, 1]).await;
}

/// Members then skip the numbers that they have found empty.
#[tokio::test]
#[ignore = "drill"]
async fn late_commits_arrive_under_an_old_snapshot() {
    let Some(server) = Server::start_with("prepared", "fsync=off max_prepared_transactions=1").await else { return };
    let shop = Shop::start_on(Arc::new(server), "sent_prepared", []).await;
    let backup = shop.other_session().await;
    backup.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await.unwrap();
    shop.run("SELECT gristmill_send('journal', 'other', 'append', '{\"number\": 0}') FROM generate_series(1, 300)")
        .await;
    let is_old = async || {
        shop.run("SELECT gristmill_send('journal', 'other', 'append', '{\"number\": 0}')").await;
        shop.storage.append_horizon().is_some_and(|horizon| horizon > 0)
    };
    eventually("the snapshot is old", is_old).await;

    let mut expected = Vec::new();
    for (late, begin, end) in [(1, "", "COMMIT"), (2, "PREPARE TRANSACTION 'late'", "COMMIT PREPARED 'late'")] {
        let slow = shop.other_session().await;
        slow.batch_execute(&format!("BEGIN; {} {begin}", append(late))).await.unwrap();
        for number in 10 * late..10 * late + 3 {
            shop.run(&append(number)).await;
            expected.push(number);
            shop.has(&expected).await;
        }
        slow.batch_execute(end).await.unwrap();
        expected.push(late);
        shop.has(&expected).await;
    }
    assert!(shop.storage.append_horizon().is_some());
}
