//! Schema selection in PostgreSQL, and the privileges that the backend needs.

use std::sync::Arc;

use gristmill::{
    ClusterActor, ClusterConfig, ClusterIdentity, Commit, GrainStorage, PostgresStorage, Shutdown, StorageError,
};
use gristmill_support::postgres::Server;

use crate::databases::save;
use crate::suite;

fn with_path(url: &str, path: &str) -> String {
    format!("{url}?options=-csearch_path%3D{path}")
}

async fn has(storage: &PostgresStorage, name: &str) -> bool {
    storage.load(&ClusterIdentity::new("account", name)).await.unwrap().is_some()
}

async fn refusal(url: &str) -> String {
    PostgresStorage::connect(url).await.unwrap_err().to_string()
}

#[tokio::test]
async fn tables_later_in_the_search_path_are_not_used() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("two_clusters", "").await;
    let production = PostgresStorage::connect(&url).await.unwrap();
    save(&production, "alice").await.unwrap();
    production.execute_batch("CREATE SCHEMA staging").await.unwrap();
    for _ in 0..2 {
        let staging = PostgresStorage::connect(&with_path(&url, "staging,public")).await.unwrap();
        if !has(&staging, "bob").await {
            save(&staging, "bob").await.unwrap();
        }
        assert!(!has(&staging, "alice").await && !has(&production, "bob").await);
        for storage in [&staging, &production] {
            assert_eq!((storage.count_rows(b"s"..b"t").await, storage.appended(0).await), (Ok(1), Ok(1)));
        }
    }

    // The default path begins with the schema of the user.
    let other = "CREATE ROLE preview LOGIN; CREATE SCHEMA AUTHORIZATION preview;
        GRANT ALL ON ALL TABLES IN SCHEMA public TO preview";
    production.execute_batch(other).await.unwrap();
    assert!(!has(&PostgresStorage::connect(&url.replace("test@", "preview@")).await.unwrap(), "alice").await);
}

#[tokio::test]
async fn a_schema_that_is_created_later_hides_no_state() {
    let Some(server) = Server::shared().await else { return };
    let explicit = with_path(&server.create("later_app", "").await, "app,public");
    let default = server.create("later_user", "").await;
    // Versions before 0.1.2 wrote no comment.
    let legacy = "CREATE SCHEMA test; COMMENT ON TABLE gristmill_reminders IS NULL";
    for (url, script) in [(explicit, "CREATE SCHEMA app"), (default, legacy)] {
        let storage = PostgresStorage::connect(&url).await.unwrap();
        save(&storage, "alice").await.unwrap();
        storage.execute_batch(script).await.unwrap();
        // The same path, as `ALTER ROLE` spells it.
        let restarted = PostgresStorage::connect(&url.replace("app,public", "app,%5C%20public")).await.unwrap();
        assert!(has(&restarted, "alice").await, "{script}");
        assert_eq!(restarted.count_rows(b"s"..b"t").await, Ok(1), "{script}");
    }
}

#[tokio::test]
async fn tables_that_hide_those_in_use_are_reported() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("hidden", "").await;
    let first = PostgresStorage::connect(&url).await.unwrap();
    first.execute_batch("CREATE SCHEMA test").await.unwrap();
    assert!(first.check_configuration().await.is_ok());
    PostgresStorage::connect(&with_path(&url, "test")).await.unwrap();
    let error = first.check_configuration().await.unwrap_err().to_string();
    assert!(error.contains("those of the schema test: put public first"), "{error}");
}

#[tokio::test]
async fn a_schema_without_usage_is_not_skipped() {
    let Some(server) = Server::shared().await else { return };
    let url = with_path(&server.create("no_usage", "").await, "%22My,Shop%22,public");
    let admin = server.session("no_usage").await;
    let setup = r#"CREATE SCHEMA "My,Shop"; CREATE ROLE outsider LOGIN; GRANT CREATE ON SCHEMA public TO outsider"#;
    admin.batch_execute(setup).await.unwrap();
    save(&PostgresStorage::connect(&url).await.unwrap(), "alice").await.unwrap();
    let url = url.replace("test@", "outsider@");
    // The statements work in a session with another path.
    let grant = async |message: String| admin.batch_execute(message.split_once("run: ").unwrap().1).await.unwrap();
    grant(refusal(&url).await).await;
    let storage = PostgresStorage::connect(&url).await.unwrap();
    grant(storage.check_configuration().await.unwrap_err().to_string()).await;
    assert!(has(&storage, "alice").await);
}

#[tokio::test]
async fn partly_moved_tables_are_refused() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("half_moved", "").await;
    let script = "CREATE SCHEMA shop; ALTER TABLE gristmill_state SET SCHEMA shop";
    PostgresStorage::connect(&url).await.unwrap().execute_batch(script).await.unwrap();
    let error = refusal(&with_path(&url, "shop,public")).await;
    assert!(error.contains("split between the schemas shop and public"), "{error}");
}

#[tokio::test]
async fn tables_of_an_earlier_version_are_not_hidden() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("ambiguous", "").await;
    let storage = PostgresStorage::connect(&url).await.unwrap();
    save(&storage, "alice").await.unwrap();
    storage.execute_batch("CREATE SCHEMA app; COMMENT ON TABLE gristmill_reminders IS NULL").await.unwrap();
    let error = refusal(&with_path(&url, "app,public")).await;
    assert!(error.contains("put public first") && error.contains("connect once without public"), "{error}");
    // Both remedies work.
    assert!(has(&PostgresStorage::connect(&with_path(&url, "public,app")).await.unwrap(), "alice").await);
    PostgresStorage::connect(&with_path(&url, "app")).await.unwrap();
    assert!(!has(&PostgresStorage::connect(&with_path(&url, "app,public")).await.unwrap(), "alice").await);
}

#[tokio::test]
async fn rows_later_in_the_search_path_are_not_used() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("half", "").await;
    PostgresStorage::connect(&url).await.unwrap().execute_batch("CREATE SCHEMA old").await.unwrap();
    let as_in_0_1_0 = "DROP FUNCTION gristmill_commit_1; DROP TABLE gristmill_rows; DROP SEQUENCE gristmill_appended;
        CREATE ROLE of_old LOGIN; GRANT USAGE ON SCHEMA old TO of_old;
        GRANT ALL ON ALL TABLES IN SCHEMA old, public TO of_old";
    PostgresStorage::connect(&with_path(&url, "old")).await.unwrap().execute_batch(as_in_0_1_0).await.unwrap();
    let old = PostgresStorage::connect(&with_path(&url.replace("test@", "of_old@"), "old,public")).await.unwrap();
    assert_eq!(old.commit(&Commit::default()).await, Err(StorageError::NoTurns));
    assert_eq!(old.count_rows(b"a"..b"z").await, Err(StorageError::NoTurns));
    assert_eq!(old.without_durability_warnings().check_configuration().await, Ok(vec![]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_privileges_are_named_with_their_grants() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("privileges", "").await;
    let admin = server.session("privileges").await;
    admin.batch_execute("CREATE ROLE limited LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC").await.unwrap();
    let limited = url.replace("test@", "limited@");
    let error = refusal(&with_path(&limited, "missing")).await;
    assert!(error.contains("no schema in the search_path of the user limited"), "{error}");
    let error = refusal(&limited).await;
    assert!(error.contains("grant CREATE on the schema"), "{error}");

    PostgresStorage::connect(&url).await.unwrap();
    admin.batch_execute("REVOKE ALL ON FUNCTION gristmill_commit_1 FROM PUBLIC").await.unwrap();
    let grant = async |message: &str| admin.batch_execute(message.split_once("run: ").unwrap().1).await.unwrap();
    let storage = PostgresStorage::connect(&limited).await.unwrap().without_durability_warnings();
    let start = async || {
        ClusterActor::start_member(ClusterConfig::builder("shop").storage(storage.clone()).build().unwrap()).await
    };
    grant(&start().await.unwrap_err().to_string()).await;
    start().await.unwrap().0.shutdown(Shutdown::immediate()).await.unwrap();
    for lost in ["USAGE ON SEQUENCE gristmill_appended", "DELETE ON gristmill_rows", "UPDATE ON gristmill_reminders"] {
        admin.batch_execute(&format!("REVOKE {lost} FROM limited")).await.unwrap();
        let warnings = storage.check_configuration().await.unwrap();
        assert_eq!(warnings.concat().matches("GRANT").count(), 1, "{warnings:?}");
        grant(&warnings[0]).await;
    }
    assert_eq!(storage.check_configuration().await, Ok(vec![]));
    save(&storage, "alice").await.unwrap();
    admin.batch_execute("ALTER TABLE gristmill_state ENABLE ROW LEVEL SECURITY").await.unwrap();
    grant(&storage.check_configuration().await.unwrap_err().to_string()).await;
    assert!(has(&storage, "alice").await);
    // Reading the counter must not set it, which could undo what a member does concurrently.
    admin.batch_execute("GRANT SELECT ON gristmill_appended TO limited").await.unwrap();
    assert_eq!(storage.appended(0).await, Ok(1));

    admin.batch_execute("REVOKE SELECT ON pg_stat_activity FROM PUBLIC").await.unwrap();
    let warnings = PostgresStorage::connect(&limited).await.unwrap().check_configuration().await.unwrap().concat();
    assert!(warnings.contains("fsync is off") && warnings.contains("go unnoticed"), "{warnings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_privileges_of_the_guide_are_enough() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("guide", "").await;
    let guide = include_str!("../../../../docs/operations/postgres.md");
    let mut scripts = guide.split("```sql\n").skip(1).map(|block| block.split_once("```").unwrap().0);
    let admin = server.session("guide").await;
    admin.batch_execute("CREATE ROLE shop LOGIN; CREATE ROLE shop_member LOGIN").await.unwrap();
    admin.batch_execute(scripts.next().unwrap()).await.unwrap();
    let owner = PostgresStorage::connect(&with_path(&url.replace("test@", "shop@"), "gristmill,public")).await.unwrap();
    admin.batch_execute(scripts.next().unwrap()).await.unwrap();
    let member = PostgresStorage::connect(&url.replace("test@", "shop_member@")).await.unwrap();
    save(&member, "guide").await.unwrap();
    assert!(has(&owner, "guide").await);
    assert!(admin.query("SELECT FROM pg_tables WHERE schemaname = 'public'", &[]).await.unwrap().is_empty());
    owner.execute_batch("TRUNCATE gristmill_state, gristmill_rows").await.unwrap();
    suite(Arc::new(member)).await;
}
