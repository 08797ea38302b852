//! The database of a test: one that the user has named, or a stand-in for Citus.
//!
//! | variable | meaning |
//! | --- | --- |
//! | `GRISTMILL_TEST_DATABASE_URL` | `postgres://user@host:port/database`, without TLS. Each test creates a schema there, and drops it if it passes |
//! | `GRISTMILL_TEST_CRASH_WORKERS` | `1` lets tests crash, pause, reconfigure and replace the workers of that Citus cluster, and move its shards. They need a superuser, and must reach the workers |
//! | `GRISTMILL_TEST_CITUS_DIRECT` | `1` makes the backends of a test connect to those workers |

mod worker;

use std::sync::Arc;

use deadpool_postgres::tokio_postgres::{Client, NoTls, connect};
use gristmill::PostgresStorage;

pub use self::worker::{Override, RECOVERY, Worker};
use crate::postgres::Server;

/// What the backend reads of Citus's catalog, for a cluster in which this server is the only worker. The tables stay
/// ordinary ones, so this runs the distributed statements and locks, but no commit with two phases.
const STAND_IN: &str = "
    CREATE TABLE pg_dist_local_group AS SELECT 0 AS groupid;
    CREATE TABLE pg_dist_node AS SELECT 1 AS groupid, 'worker' AS nodename, 1 AS nodeport, 'primary' AS noderole;
    ALTER TABLE pg_dist_node
        ADD isactive BOOL DEFAULT TRUE, ADD hasmetadata BOOL DEFAULT TRUE, ADD metadatasynced BOOL DEFAULT TRUE;
    CREATE TABLE pg_dist_partition (logicalrelid REGCLASS, partmethod TEXT, repmodel TEXT, colocationid INT);
    CREATE VIEW pg_dist_shard AS SELECT logicalrelid, logicalrelid::oid::bigint AS shardid FROM pg_dist_partition;
    CREATE TABLE pg_dist_placement (shardid BIGINT, groupid INT);
    CREATE FUNCTION citus_version() RETURNS TEXT RETURN 'Citus 13.0.0 on a stand-in';
    CREATE FUNCTION get_shard_id_for_distribution_column(name REGCLASS, value INT) RETURNS BIGINT
        RETURN name::oid::bigint;
    CREATE FUNCTION create_distributed_table(name REGCLASS, key TEXT, colocate_with TEXT = '', shard_count INT = 0)
    RETURNS VOID LANGUAGE SQL AS $$
        INSERT INTO pg_dist_partition VALUES (name, 'h', 's', 1);
        INSERT INTO pg_dist_placement VALUES (name::oid::bigint, 1)
    $$";

/// An empty schema or database.
pub struct Target {
    pub url: String,
    pub is_distributed: bool,
    /// `None` for a database that the user has named.
    server: Option<Arc<Server>>,
}

pub async fn session(url: &str) -> Result<Client, deadpool_postgres::tokio_postgres::Error> {
    let (client, connection) = connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

impl Target {
    /// A new schema in the database that the user has named, if any.
    pub async fn given() -> Option<Self> {
        Some(Self::at(&std::env::var("GRISTMILL_TEST_DATABASE_URL").ok()?).await)
    }

    /// A new schema in this database.
    pub async fn at(url: &str) -> Self {
        let schema = format!("gristmill_test_{:08x}", rand::random::<u32>());
        let separator = if url.contains('?') { '&' } else { '?' };
        let url = format!("{url}{separator}sslmode=disable&options=-csearch_path%3D{schema}");
        let admin = session(&url).await.expect("cannot connect to the database without TLS");
        admin.batch_execute(&format!("CREATE SCHEMA {schema}")).await.unwrap();
        let citus = admin.query("SELECT 1 FROM pg_extension WHERE extname = 'citus'", &[]).await;
        Self { url, is_distributed: citus.is_ok_and(|rows| !rows.is_empty()), server: None }
    }

    /// A new database on a server of the tests.
    pub async fn own(server: Arc<Server>, name: &str, is_distributed: bool) -> Self {
        let target =
            Self { url: server.create(name, "").await + "?sslmode=disable", is_distributed, server: Some(server) };
        if is_distributed {
            target.session().await.batch_execute(STAND_IN).await.unwrap();
        }
        target
    }

    /// The user's database if it is Citus.
    pub async fn given_citus() -> Option<Self> {
        let target = Self::given().await?;
        if target.is_distributed {
            return Some(target);
        }
        target.remove().await;
        None
    }

    pub const fn is_given(&self) -> bool {
        self.server.is_none()
    }

    pub async fn connect(&self) -> PostgresStorage {
        let builder = PostgresStorage::builder(&self.url);
        let builder = match self.is_distributed {
            true if self.is_given() && is_set("GRISTMILL_TEST_CITUS_DIRECT") => builder.citus_direct(),
            true => builder.citus(),
            false => builder,
        };
        builder.connect().await.unwrap()
    }

    /// Changes where members look for the worker of the stand-in.
    pub async fn set_stand_in_address(&self, address: &str) {
        let (host, port) = address.rsplit_once(':').unwrap();
        let update = format!("UPDATE pg_dist_node SET nodename = '{host}', nodeport = {port}");
        self.session().await.batch_execute(&update).await.unwrap();
    }

    /// A session of another program.
    pub async fn session(&self) -> Client {
        session(&self.url).await.unwrap()
    }

    /// The `host:port` part of the URL.
    pub fn address(&self) -> &str {
        self.url.split('/').nth(2).unwrap().rsplit('@').next().unwrap()
    }

    pub fn url_at(&self, address: &str) -> String {
        self.url.replacen(self.address(), address, 1)
    }

    pub async fn workers(&self) -> Vec<Worker> {
        const LIST: &str = "SELECT nodename || ':' || nodeport FROM pg_dist_node WHERE groupid > 0 ORDER BY groupid";
        let addresses = self.session().await.query(LIST, &[]).await.unwrap();
        addresses.iter().map(|row| Worker::new(self, row.get(0))).collect()
    }

    pub fn may_crash_workers(&self) -> bool {
        let may_crash = self.is_given() && is_set("GRISTMILL_TEST_CRASH_WORKERS");
        assert!(self.is_distributed || !may_crash, "only the workers of a Citus cluster can be crashed");
        may_crash
    }

    /// Drops the schema from the user's database.
    pub async fn remove(&self) {
        if let Some((_, schema)) = self.url.rsplit_once("search_path%3D") {
            self.session().await.batch_execute(&format!("DROP SCHEMA {schema} CASCADE")).await.unwrap();
        }
    }
}

fn is_set(variable: &str) -> bool {
    std::env::var(variable).is_ok_and(|value| value == "1")
}
