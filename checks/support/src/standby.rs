//! Waits for conditions in a database, and controls its replication.

use deadpool_postgres::tokio_postgres::Client;

use crate::postgres::Server;
use crate::wait::eventually;

pub async fn count(session: &Client, rows: &str) -> i64 {
    session.query_one(&format!("SELECT count(*) FROM {rows}"), &[]).await.unwrap().get(0)
}

pub async fn until_standby_is(admin: &Client, state: &str) {
    let standbys = format!("pg_stat_replication WHERE state = 'streaming' AND sync_state = '{state}'");
    eventually(state, async || count(admin, &standbys).await == 1).await;
}

/// Makes commits wait for the standby.
pub async fn require_standby(primary: &Server) {
    primary.configure("synchronous_standby_names", "*").await;
    let admin = primary.session("postgres").await;
    // Commits wait only once the checkpointer has reloaded the setting, which it does before its next checkpoint.
    admin.batch_execute("CHECKPOINT").await.unwrap();
    until_standby_is(&admin, "sync").await;
}

pub async fn promote(standby: &Server) {
    // The snapshot of a statement that waits for the promotion could conflict with the remaining recovery.
    let admin = standby.session("postgres").await;
    admin.batch_execute("SELECT pg_promote(wait => false)").await.unwrap();
    eventually("the promotion", async || count(&admin, "pg_is_in_recovery() AS it WHERE it").await == 0).await;
}
