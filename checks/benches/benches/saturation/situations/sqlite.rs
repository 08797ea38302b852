//! Slows down an SQLite database. A trigger cannot sleep there, so it counts, and its speed varies with the free CPU.

use std::time::{Duration, Instant};

use gristmill::storage::{GrainStorage as _, Sql, SqliteStorage};

use super::ROW_TIME;

pub(super) async fn throttle(storage: &SqliteStorage) {
    let delay = count_to(calibrate(storage).await);
    let mut script = String::new();
    for (event, row) in [("INSERT", "NEW"), ("UPDATE", "NEW"), ("DELETE", "OLD")] {
        script += &format!(
            "CREATE TRIGGER state_{event} AFTER {event} ON gristmill_state WHEN {row}.kind <> 'gristmill'
            BEGIN {delay}; END;
            CREATE TRIGGER rows_{event} AFTER {event} ON gristmill_rows BEGIN {delay}; END;"
        );
    }
    storage.execute_batch(&script).await.unwrap();
}

/// Returns how far SQLite counts in [`ROW_TIME`].
async fn calibrate(storage: &SqliteStorage) -> u64 {
    const PROBE: u64 = 20_000;
    let mut fastest = Duration::MAX;
    for _ in 0..20 {
        let began = Instant::now();
        storage.select(&Sql::new(count_to(PROBE))).await.unwrap();
        fastest = fastest.min(began.elapsed());
    }
    (PROBE as f64 * ROW_TIME.div_duration_f64(fastest)) as u64
}

fn count_to(limit: u64) -> String {
    format!(
        "SELECT count(*) FROM (
            WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {limit})
            SELECT n FROM numbers
        )"
    )
}
