//! The schemas of other tenants, whose objects have the same names, do not add to the server's work.

use std::collections::BTreeMap;

use deadpool_postgres::tokio_postgres::Client;
use gristmill::{GrainStorage, PostgresStorage, Sql};
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;

use crate::monitoring::execute_all;

/// `gristmill_state` and `gristmill_commit_1` stand for a tenant's own cluster.
const TENANT: &str =
    "CREATE TABLE orders (id BIGINT PRIMARY KEY, parent BIGINT REFERENCES orders, cents public.amount);
    CREATE POLICY own ON orders USING (TRUE);
    CREATE FUNCTION taxed(BIGINT) RETURNS BIGINT IMMUTABLE RETURN $1;
    CREATE TABLE gristmill_state ();
    CREATE FUNCTION gristmill_commit_1() RETURNS INT RETURN 1";

const STATEMENTS: [&str; 2] = [
    "INSERT INTO orders VALUES ($1, NULL, 1) ON CONFLICT (id) DO UPDATE SET cents = 2",
    "UPDATE tenant_1.orders SET cents = taxed(cents) WHERE id = $1",
];

struct Database {
    name: String,
    url: String,
}

impl Database {
    async fn with_tenants(server: &Server, name: &str, tenants: i64) -> Self {
        let url = server.create(name, "SET search_path = public, tenant_1").await;
        PostgresStorage::connect(&url).await.unwrap();
        let admin = server.session(name).await;
        admin.batch_execute("CREATE DOMAIN amount AS BIGINT CHECK (VALUE >= 0)").await.unwrap();
        for number in 1..=tenants {
            let script = format!("CREATE SCHEMA tenant_{number}; SET search_path = tenant_{number}; {TENANT}");
            admin.batch_execute(&script).await.unwrap();
        }
        let catalogs = "SELECT string_agg(relname, ', ') FROM pg_stat_sys_tables WHERE schemaname = 'pg_catalog'";
        let catalogs: String = admin.query_one(catalogs, &[]).await.unwrap().get(0);
        admin.batch_execute(&format!("ANALYZE {catalogs}")).await.unwrap();
        Self { name: name.into(), url }
    }

    async fn connect(&self) -> PostgresStorage {
        PostgresStorage::builder(&self.url).connections(1).connect().await.unwrap()
    }

    /// Returns the tuples that a backend reads from each catalog for its start, its checks and shared transactions.
    async fn catalog_reads(&self, server: &Server) -> BTreeMap<String, i64> {
        // The transaction keeps this session's own reads out of the statistics.
        let admin = server.session(&self.name).await;
        admin.batch_execute("BEGIN").await.unwrap();
        let before = tuples_read(&admin).await;

        let storage = self.connect().await;
        storage.check_configuration().await.unwrap();
        for text in STATEMENTS.repeat(32) {
            execute_all(&storage, text, 0..4).await;
        }
        drop(storage);
        tuples_read(&admin).await.into_iter().map(|(name, after)| (name.clone(), after - before[&name])).collect()
    }
}

/// Waits for the other sessions, which report their statistics when they end.
async fn tuples_read(admin: &Client) -> BTreeMap<String, i64> {
    let is_alone = async || {
        admin.batch_execute("SELECT pg_stat_clear_snapshot()").await.unwrap();
        count(admin, "pg_stat_activity WHERE datname = current_database()").await == 1
    };
    eventually("the other sessions have ended", is_alone).await;
    let tuples = "SELECT relname::text,
            (pg_stat_get_tuples_returned(oid) + sum(pg_stat_get_tuples_returned(indexrelid)))::int8
        FROM pg_class JOIN pg_index ON indrelid = oid
        WHERE relnamespace = 'pg_catalog'::regnamespace AND NOT relisshared GROUP BY oid, relname";
    admin.query(tuples, &[]).await.unwrap().iter().map(|row| (row.get(0), row.get(1))).collect()
}

/// Returns how many more tuples of each catalog are read in `many` than in `one`.
async fn growth(server: &Server, one: &Database, many: &Database) -> BTreeMap<String, i64> {
    let base = one.catalog_reads(server).await;
    assert!(base["pg_depend"] > 0, "no transaction was shared");
    many.catalog_reads(server).await.into_iter().map(|(name, tuples)| (name.clone(), tuples - base[&name])).collect()
}

/// Prints the ratio of the server's CPU times, where the operating system reports them.
async fn print_cpu_ratio(one: &Database, many: &Database) -> Option<()> {
    let cpu_time = async |storage: &PostgresStorage| -> Option<f64> {
        let rows = storage.select(&Sql::new("SELECT pg_backend_pid() AS pid")).await.unwrap();
        let path = format!("/proc/{}/schedstat", rows[0].get::<i64>("pid").unwrap());
        std::fs::read_to_string(path).ok()?.split(' ').next()?.parse().ok()
    };
    let storages = [one.connect().await, many.connect().await];
    for text in STATEMENTS {
        let before = [cpu_time(&storages[0]).await?, cpu_time(&storages[1]).await?];
        for storage in storages.iter().cycle().take(600) {
            execute_all(storage, text, 0..8).await;
        }
        let one = (cpu_time(&storages[0]).await? - before[0]) / 1e6;
        let many = (cpu_time(&storages[1]).await? - before[1]) / 1e6;
        println!("CPU time: {many:.0} ms / {one:.0} ms = {:.2} for {text}", many / one);
    }
    Some(())
}

#[tokio::test]
async fn shared_transactions_skip_the_tables_of_other_tenants() {
    let Some(server) = Server::shared().await else { return };
    let one = Database::with_tenants(&server, "tenants_single", 1).await;
    let many = Database::with_tenants(&server, "tenants_100", 100).await;
    let growth = growth(&server, &one, &many).await;
    // The catalogs are still so small that a rare statement may read all of one. The 64 transactions must not.
    assert!(["pg_class", "pg_depend"].iter().all(|name| growth[*name] < 64 * 100 / 2), "{growth:?}");
}

#[tokio::test]
#[ignore = "drill"]
async fn no_statement_reads_the_catalog_rows_of_other_tenants() {
    const TENANTS: i64 = 2_000;
    let Some(server) = Server::shared().await else { return };
    let one = Database::with_tenants(&server, "tenants_1", 1).await;
    let many = Database::with_tenants(&server, "tenants_2000", TENANTS).await;
    let mut growth = growth(&server, &one, &many).await;
    print_cpu_ratio(&one, &many).await;

    // To resolve the name of a function, PostgreSQL reads all with that name once in each session.
    *growth.get_mut("pg_proc").unwrap() -= 2 * TENANTS;
    growth.retain(|_, tuples| *tuples > TENANTS / 2);
    assert_eq!(growth, BTreeMap::new());
}
