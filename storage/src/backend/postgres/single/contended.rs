//! Writes a record for which healthy members compete. The loser waits for the winner's commit and changes no row,
//! where a commit function would leave an error in the server's log.
//!
//! The server locks a table while it parses a statement, so an earlier statement has to set the lock timeout. Only a
//! simple query runs both in one transaction behind any pooler, and it takes its values as literals.

use gristmill_messages::ClusterIdentity;
use tokio_postgres::SimpleQueryMessage;

use crate::backend::postgres::connect::literal;
use crate::backend::postgres::failure::{Failure, with_timeout};
use crate::backend::postgres::statement::{Session, Statement};
use crate::commit::Record;
use crate::error::StorageError;
use crate::sql::hex;

/// A warning is the only sign that the wait for a synchronous standby was cancelled. The statistics of a
/// new cluster say that many records have the kind and the name of this one.
const SETTINGS: &str =
    "SET LOCAL lock_timeout = '100ms'; SET LOCAL client_min_messages = warning; SET LOCAL enable_seqscan = off";

pub(super) async fn compare_and_set(
    grain: &ClusterIdentity,
    old: Option<u64>,
    new: &Record,
    session: Session<'_>,
) -> Result<(), Failure> {
    // See `declare_timeout` for the first semicolon.
    let text = format!("{}; {SETTINGS}; {}", session.comment, statement(grain, old, new));
    let responses = with_timeout(Statement::timeout(text.len()), session.client.simple_query(&text)).await??;
    match responses.last() {
        Some(SimpleQueryMessage::CommandComplete(1)) => Ok(()),
        _ => Err(StorageError::StaleWriter.into()),
    }
}

fn statement(grain: &ClusterIdentity, old: Option<u64>, new: &Record) -> String {
    let kind = literal(&grain.kind);
    let identity = literal(&grain.identity);
    let record =
        format!("{}, {}, decode('{}', 'hex')", new.version.cast_signed(), new.schema.cast_signed(), hex(&new.data));
    match old.map(u64::cast_signed) {
        Some(old) => format!(
            "UPDATE gristmill_state SET (version, schema, data) = ({record})
            WHERE kind = {kind} AND identity = {identity} AND version = {old}"
        ),
        None => format!("INSERT INTO gristmill_state VALUES ({kind}, {identity}, {record}) ON CONFLICT DO NOTHING"),
    }
}
