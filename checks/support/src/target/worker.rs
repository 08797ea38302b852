//! A worker of a real Citus cluster, and its faults.

use std::time::Duration;

use deadpool_postgres::tokio_postgres::Client;

use super::{Target, session};
use crate::wait::Wait;

/// How long a crashed worker may take to recover.
pub const RECOVERY: Wait = Wait::up_to(Duration::from_secs(120)).every(Duration::from_millis(5));

/// Ends the sessions of other nodes once one has prepared a transaction, so that none can complete it.
const INTERRUPT: &str = "DO $$ DECLARE deadline TIMESTAMPTZ := clock_timestamp() + '3 s'; BEGIN
        WHILE clock_timestamp() < deadline AND NOT EXISTS (SELECT FROM pg_prepared_xact()) LOOP END LOOP;
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'citus_internal%';
    END $$";

/// When a server process is killed, PostgreSQL kills all others and recovers from its WAL.
const KILL: &str = "DO $$ BEGIN
        EXECUTE format('COPY (SELECT) TO PROGRAM %L', 'kill -9 ' || pg_backend_pid());
    END $$";

/// The server stops its own processes, including the one that accepts connections. Some may have exited meanwhile.
const PAUSE: &str = "DO $$ DECLARE
        pids TEXT := split_part(pg_read_file('postmaster.pid'), E'\\n', 1)
            || (SELECT string_agg(' ' || pid, '') FROM pg_stat_activity WHERE pid <> pg_backend_pid());
    BEGIN
        EXECUTE format('COPY (SELECT WHERE FALSE) TO PROGRAM %L',
            format('kill -STOP %s; (sleep SECONDS; kill -CONT %1$s) > /dev/null 2>&1 &', pids));
    END $$";

pub struct Worker {
    pub address: String,
    url: String,
    coordinator_url: String,
}

/// A setting that a test has changed.
#[must_use = "the setting has to be restored"]
pub struct Override<'a> {
    worker: &'a Worker,
    setting: &'static str,
    /// Its value from an earlier `ALTER SYSTEM`.
    earlier: Option<String>,
}

impl Worker {
    pub(super) fn new(target: &Target, address: String) -> Self {
        Self { url: target.url_at(&address), coordinator_url: target.url.clone(), address }
    }

    /// Waits until the worker accepts connections.
    pub async fn session(&self) -> Client {
        let connect = async || {
            let session = session(&self.url).await?;
            session.batch_execute("SELECT").await.map(|()| session)
        };
        RECOVERY.until_ok("the worker accepts connections", connect).await
    }

    /// Kills the worker as soon as it has prepared a transaction, or after 3 s. It restarts by itself.
    pub async fn crash(&self) {
        let session = self.session().await;
        session.batch_execute(INTERRUPT).await.unwrap();
        session.batch_execute(KILL).await.expect_err("the worker has survived");
    }

    /// Kills the worker at once. It restarts by itself.
    pub async fn kill(&self) {
        self.session().await.batch_execute(KILL).await.expect_err("the worker has survived");
    }

    /// Returns as soon as the worker hangs.
    pub async fn pause(&self, time: Duration) {
        let pause = PAUSE.replace("SECONDS", &time.as_secs().to_string());
        self.session().await.batch_execute(&pause).await.unwrap();
    }

    /// Overrides a setting in the worker's configuration.
    pub async fn configure(&self, setting: &'static str, value: &str) -> Override<'_> {
        const EARLIER: &str =
            "SELECT setting FROM pg_file_settings WHERE name = $1 AND sourcefile LIKE '%postgresql.auto.conf'";
        let earlier = self.session().await.query_opt(EARLIER, &[&setting]).await.unwrap().map(|row| row.get(0));
        self.alter_system(setting, Some(value)).await;
        Override { worker: self, setting, earlier }
    }

    /// The ids of its prepared transactions.
    pub async fn prepared(&self) -> Vec<String> {
        // A session may still reach the server that is going down.
        let list = async || self.session().await.query("SELECT gid FROM pg_prepared_xacts", &[]).await;
        let rows = RECOVERY.until_ok("the worker answers", list).await;
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// Returns the statement that moves the shards of a value of `part` to this worker, unless they are there.
    pub fn move_here(&self, part: i32, mode: &str) -> String {
        format!(
            "SELECT citus_move_shard_placement(shardid, nodename, nodeport, {}, '{mode}') FROM pg_dist_shard_placement
            WHERE shardid = get_shard_id_for_distribution_column('gristmill_rows', {part})
                AND (nodename, nodeport) <> ({0})",
            self.arguments()
        )
    }

    /// Moves all shards to the other workers.
    pub async fn drain(&self) {
        self.change_cluster(&format!("citus_drain_node({}, 'block_writes')", self.arguments())).await;
    }

    pub async fn remove(&self) {
        self.change_cluster(&format!("citus_remove_node({})", self.arguments())).await;
    }

    /// Adds the worker to the cluster, and gives it a share of the shards.
    pub async fn add(&self, mode: &str) {
        self.change_cluster(&format!("citus_add_node({})", self.arguments())).await;
        let options = format!("rebalance_strategy => 'by_shard_count', shard_transfer_mode => '{mode}'");
        self.change_cluster(&format!("rebalance_table_shards({options})")).await;
    }

    /// `None` removes the override.
    async fn alter_system(&self, setting: &str, value: Option<&str>) {
        let session = self.session().await;
        let value = value.map_or("DEFAULT".into(), |value| format!("'{}'", value.replace('\'', "''")));
        session.batch_execute(&format!("ALTER SYSTEM SET {setting} = {value}")).await.unwrap();
        let loaded =
            async || -> String { session.query_one("SELECT pg_conf_load_time()::text", &[]).await.unwrap().get(0) };
        let before = loaded().await;
        session.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        RECOVERY.until("the worker has reloaded", async || loaded().await != before).await;
    }

    /// Retries, because Citus may choose this side of a deadlock as the victim.
    async fn change_cluster(&self, function: &str) {
        let attempt = async || {
            let coordinator = session(&self.coordinator_url).await?;
            coordinator.batch_execute("CALL citus_cleanup_orphaned_resources()").await?;
            coordinator.batch_execute(&format!("SELECT {function}")).await
        };
        RECOVERY.until_ok(function, attempt).await;
    }

    /// The host and the port, as Citus's functions take them.
    fn arguments(&self) -> String {
        let (host, port) = self.address.rsplit_once(':').unwrap();
        format!("'{host}', {port}")
    }
}

impl Override<'_> {
    pub async fn restore(self) {
        self.worker.alter_system(self.setting, self.earlier.as_deref()).await;
    }
}
