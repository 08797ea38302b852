//! Who may send a call, and to which tables.

use deadpool_postgres::tokio_postgres::error::SqlState;
use gristmill::durable::EncodedCall;
use gristmill::{GrainStorage as _, PostgresStorage};
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::target::Target;

use super::{Shop, append, append_once, raised};

#[tokio::test]
async fn role_without_a_grant_sends_nothing() {
    let Some(shop) = Shop::start("sent_denied").await else { return };
    shop.run("CREATE ROLE sent_denied; SET ROLE sent_denied").await;
    let call = EncodedCall::new(shop.journal("main").append(1)).unwrap();
    let results = [
        shop.session.execute(&append(2), &[]).await,
        shop.session.execute(&append_once(3, "key"), &[]).await,
        shop.session.execute("SELECT gristmill_send_encoded($1)", &[&call.as_bytes()]).await,
    ];
    for result in results {
        assert_eq!(raised(result).0, SqlState::INSUFFICIENT_PRIVILEGE);
    }
    shop.run(&format!("RESET ROLE; {}", append_once(4, "key"))).await;
    shop.has(&[4]).await;
}

#[tokio::test]
async fn search_path_of_the_caller_has_no_effect() {
    let Some(shop) = Shop::start("sent_path").await else { return };
    shop.run(
        "CREATE SCHEMA other; CREATE TABLE other.gristmill_rows (LIKE gristmill_rows);
        CREATE TEMPORARY TABLE gristmill_rows (LIKE gristmill_rows); SET search_path = pg_temp, other",
    )
    .await;
    shop.run(&append(1).replace("gristmill_send", "public.gristmill_send")).await;
    shop.has(&[1]).await;
}

#[tokio::test]
async fn functions_follow_their_tables_to_another_schema() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("sent_moved", "").await;
    let session = server.session("sent_moved").await;
    PostgresStorage::connect(&url).await.unwrap();
    session.batch_execute(r#"ALTER SCHEMA public RENAME TO "Tea, Inc"; SET search_path = "Tea, Inc""#).await.unwrap();
    assert_eq!(raised(session.batch_execute(&append(1)).await).0, SqlState::UNDEFINED_FUNCTION);

    session.batch_execute(r#"ALTER DATABASE sent_moved SET search_path = "Tea, Inc""#).await.unwrap();
    PostgresStorage::connect(&url).await.unwrap();
    session.batch_execute(&append(1)).await.unwrap();
    assert_eq!(count(&session, "gristmill_rows").await, 1);

    let versions = "SELECT array_agg(xmin::text ORDER BY oid) FROM pg_proc WHERE proname LIKE 'gristmill_send%'";
    let versions = async || session.query_one(versions, &[]).await.unwrap().get::<_, Vec<String>>(0);
    let before = versions().await;
    PostgresStorage::connect(&url).await.unwrap();
    assert_eq!(versions().await, before, "current functions are left alone");
}

#[tokio::test]
async fn storage_connects_without_the_functions() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("sent_limited", "").await;
    let session = server.session("sent_limited").await;
    PostgresStorage::connect(&url).await.unwrap();
    let as_in_0_1_5 = "DROP FUNCTION gristmill_send, gristmill_send_encoded; CREATE ROLE sent_limited LOGIN;
        REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT ALL ON ALL TABLES IN SCHEMA public TO sent_limited;
        GRANT ALL ON gristmill_appended TO sent_limited";
    session.batch_execute(as_in_0_1_5).await.unwrap();

    let member = PostgresStorage::connect(&url.replace("test@", "sent_limited@")).await.unwrap();
    assert_eq!(member.without_durability_warnings().check_configuration().await, Ok(vec![]));
    assert_eq!(raised(session.batch_execute(&append(1)).await).0, SqlState::UNDEFINED_FUNCTION);
    PostgresStorage::connect(&url).await.unwrap();
    session.batch_execute(&append(1)).await.unwrap();
}

#[tokio::test]
async fn distributed_tables_have_no_function() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "sent_citus", true).await;
    let storage = PostgresStorage::builder(&target.url).citus().connect().await.unwrap();
    let error = storage.execute_batch(&append(1)).await.unwrap_err().to_string();
    assert!(error.contains("gristmill_send") && error.contains("does not exist"), "{error}");
}
