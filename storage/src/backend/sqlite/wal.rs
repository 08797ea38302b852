//! Limits the size of the [write-ahead log](https://sqlite.org/wal.html#avoiding_excessively_large_wal_files).
//!
//! SQLite's automatic checkpoint never waits, and the log restarts only when it is checkpointed completely and no
//! reader uses it. With overlapping queries or several busy writers, that may never happen (checkpoint starvation). So
//! the writer and the query thread of every member pause while the log is too large, until one of them restarts it.
//!
//! The file then shrinks to the limit. Commits do not pause twice for the same read. If slow reads of different
//! processes overlap without a gap, the log grows until there is one, and the pauses take at most a tenth of the time.
//!
//! The log can exceed the limit by one transaction of each member. Loads never pause. Other programs that write, and
//! members of version 0.1.1, ignore the limit.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rusqlite::{Connection, Result};

use super::file::{self, MAX_WAL_SIZE};

/// How long commits wait for readers.
pub(super) const COMMIT_PAUSE: Duration = Duration::from_millis(100);

/// How long the next query waits for other readers.
pub(super) const QUERY_PAUSE: Duration = Duration::from_secs(1);

/// After a pause in vain, a thread works for this many times as long before it tries again.
const BACKOFF: u32 = 10;

/// The number of attempts in a pause.
const ATTEMPTS: u32 = 100;

/// Pauses one thread while the log is too large.
pub(super) struct WalLimiter {
    /// Waits only briefly for locks, because a checkpoint holds the write lock while it waits for readers.
    connection: Connection,
    /// The log. SQLite holds no lock on it, which closing this handle would release.
    wal: Option<File>,
    max_pause: Duration,
    blocked: Option<Blocked>,
}

/// A pause that has not restarted the log.
struct Blocked {
    /// The number of checkpointed frames. It does not change until the oldest reader ends.
    frames: Option<i64>,
    retry_at: Instant,
}

struct Checkpoint {
    is_complete: bool,
    /// The number of checkpointed frames. `None` if another connection was running a checkpoint.
    frames: Option<i64>,
}

impl WalLimiter {
    pub(super) fn open(path: &Path, max_pause: Duration) -> Result<Self> {
        #[allow(unused_mut, reason = "older versions of rusqlite take &self")]
        let mut connection = file::connect(path)?;
        connection.busy_handler(Some(file::poll_lock::<5>))?;
        // The log is next to the target of a symbolic link.
        let wal = path.canonicalize().and_then(|mut name| {
            name.as_mut_os_string().push("-wal");
            File::open(name)
        });
        Ok(Self { connection, wal: wal.ok(), max_pause, blocked: None })
    }

    /// Restarts the log if it is too large. The next commit then truncates it. Call this outside a transaction.
    pub(super) fn enforce(&mut self) {
        if !self.is_too_large() {
            self.blocked = None;
        } else if self.blocked.as_ref().is_none_or(|blocked| blocked.retry_at <= Instant::now()) {
            let mut frames = self.blocked.take().and_then(|blocked| blocked.frames);
            // An error, such as a full disk, is reported by the commits that it affects.
            if !self.restart(&mut frames).unwrap_or(false) {
                self.blocked = Some(Blocked { frames, retry_at: Instant::now() + self.max_pause * BACKOFF });
            }
        }
    }

    /// Checkpoints and empties the log, unless another connection uses it. Returns whether it did.
    pub(super) fn truncate(&self) -> bool {
        self.checkpoint("TRUNCATE").is_ok_and(|done| done.is_complete)
    }

    fn is_too_large(&self) -> bool {
        // Not `metadata`: after a `stat`, Linux updates the time of the next write, which slows down the next sync.
        self.wal.as_ref().is_some_and(|mut wal| wal.seek(SeekFrom::End(0)).is_ok_and(|size| size > MAX_WAL_SIZE))
    }

    /// Returns whether the log can restart. `frames` is the progress of the previous pause, and then of this one.
    fn restart(&self, frames: &mut Option<i64>) -> Result<bool> {
        let previous = *frames;
        let began = Instant::now();
        while self.is_too_large() {
            let attempt = self.checkpoint("RESTART")?;
            if attempt.is_complete {
                break;
            }
            *frames = attempt.frames.or(*frames);
            let is_same_reader = attempt.frames.is_some() && attempt.frames == previous;
            if is_same_reader || began.elapsed() >= self.max_pause {
                return Ok(false);
            }
            sleep(self.max_pause / ATTEMPTS);
        }
        Ok(true)
    }

    fn checkpoint(&self, mode: &str) -> Result<Checkpoint> {
        // Copies most of the log without the write lock.
        self.connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))?;
        self.connection.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], |row| {
            let is_busy: bool = row.get(0)?;
            let frames: i64 = row.get(2)?;
            Ok(Checkpoint { is_complete: !is_busy, frames: (frames >= 0).then_some(frames) })
        })
    }
}
