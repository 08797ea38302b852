//! Other engines that speak PostgreSQL's protocol.

use std::sync::Arc;

use gristmill::{ClusterActor, ClusterConfig, GrainStorage as _, PostgresStorage};
use gristmill_support::postgres::Server;
use gristmill_support::target::Target;
use gristmill_testkit::storage::check_commits;

use crate::suite;

const YUGABYTE: &str = "PostgreSQL 15.2-YB-2.25.0.0-b0 on x86_64-pc-linux-gnu, compiled by clang 17.0.6, 64-bit";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn given_database_passes_the_suite() {
    let Some(target) = Target::given().await else {
        return println!("skipped: GRISTMILL_TEST_DATABASE_URL is not set");
    };
    let storage = target.connect().await;
    for warning in storage.check_configuration().await.unwrap() {
        println!("warning: {warning}");
    }
    suite(Arc::new(storage)).await;
    check_commits(Arc::new(target.connect().await)).await;
    target.remove().await;
}

/// Returns the URL of a database whose server reports this version, after the script has run.
async fn disguised(server: &Server, name: &str, version: &str, script: &str) -> String {
    let url = server.create(name, "SET search_path = public, pg_catalog").await;
    let script = format!("CREATE FUNCTION version() RETURNS TEXT RETURN '{version}'; {script}");
    server.session(name).await.batch_execute(&script).await.unwrap();
    url
}

async fn start(url: &str) -> Result<(), String> {
    let storage = PostgresStorage::connect(url).await.map_err(|error| error.to_string())?;
    let config = ClusterConfig::builder("shop").storage(storage);
    ClusterActor::start_member(config.build().unwrap()).await.map(drop).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untested_engine_is_a_warning() {
    let Some(server) = Server::shared().await else { return };
    let warnings = async |storage: PostgresStorage| storage.without_durability_warnings().check_configuration().await;
    let storage = PostgresStorage::connect(&disguised(&server, "untested", YUGABYTE, "").await).await.unwrap();
    let found = warnings(storage.clone()).await.unwrap();
    assert!(matches!(&*found, [only] if only.contains("-YB-") && only.contains("qualify")), "{found:?}");
    assert_eq!(warnings(storage.without_engine_warning()).await, Ok(vec![]));

    let url = disguised(&server, "no_catalog", YUGABYTE, "CREATE TABLE pg_sequence (other INT)").await;
    let found = warnings(PostgresStorage::connect(&url).await.unwrap()).await.unwrap();
    assert!(matches!(&*found, [first, _] if first.contains("could not be checked for a cached sequence")), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_sequence_prevents_the_start() {
    let Some(server) = Server::shared().await else { return };
    let cached = "CREATE SEQUENCE gristmill_appended CACHE 100";
    let error = start(&disguised(&server, "cached_elsewhere", YUGABYTE, cached).await).await.unwrap_err();
    assert!(error.contains("reorders durable calls") && error.contains("ysql_sequence_cache_minval=1"), "{error}");

    let url = server.create("cached", "").await;
    let admin = server.session("cached").await;
    admin.batch_execute(cached).await.unwrap();
    let error = start(&url).await.unwrap_err();
    admin.batch_execute(error.split_once("run ").unwrap().1).await.unwrap();
    assert_eq!(start(&url).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_setup_names_the_engine() {
    let Some(server) = Server::shared().await else { return };
    let url = disguised(&server, "unusable", "CockroachDB CCL v24.1.0", "CREATE TABLE pg_namespace (other INT)").await;
    let error = PostgresStorage::connect(&url).await.unwrap_err().to_string();
    assert!(error.contains(r#"not PostgreSQL but "CockroachDB CCL v24.1.0""#), "{error}");
}
