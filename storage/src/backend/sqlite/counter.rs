//! Keeps the counter that orders durable calls ahead of the stored ones. An import into existing tables leaves it
//! behind.

use gristmill_core::transaction::keys::Table;
use gristmill_messages::logging;
use rusqlite::{Connection, OptionalExtension as _, Result};

use crate::backend::listing::inbox_and_number;

pub(super) const READ: &str = "SELECT value FROM gristmill_numbers WHERE name = 'appended'";
pub(super) const RAISE: &str = "UPDATE gristmill_numbers SET value = max(value, ?1) WHERE name = 'appended'";

/// Advances the counter if it is behind. It reads the last key of each inbox.
pub(super) fn repair(connection: &Connection) -> Result<()> {
    const LAST_KEY: &str = "SELECT key FROM gristmill_rows WHERE key >= ?1 AND key < ?2 ORDER BY key DESC LIMIT 1";
    let mut last_key = connection.prepare(LAST_KEY)?;
    let inboxes = Table::Inbox.all();
    let mut end = inboxes.end.to_vec();
    let mut highest = 0;
    while let Some(key) = last_key.query_row([&*inboxes.start, &*end], |row| row.get::<_, Vec<u8>>(0)).optional()? {
        let (inbox, number) = inbox_and_number(&key);
        highest = highest.max(number.cast_signed());
        inbox.clone_into(&mut end);
    }
    if connection.query_row(READ, [], |row| row.get::<_, i64>(0))? < highest {
        connection.execute(RAISE, [highest])?;
        logging::warn!(highest, "advanced the counter of durable calls, which was behind the numbers in use");
    }
    Ok(())
}
