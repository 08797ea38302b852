//! Captures the log of each test.

use std::cell::RefCell;
use std::io;

/// Captures the log output of the nodes on this thread. Each test has its own thread.
struct LogCapture;

thread_local! {
    static LOGGED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl io::Write for LogCapture {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        LOGGED.with_borrow_mut(|logged| logged.write(text))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub fn capture_log() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| tracing_subscriber::fmt().with_ansi(false).with_writer(|| LogCapture).init());
}

/// Returns what this thread has logged since the last call.
pub fn take_log() -> String {
    String::from_utf8(LOGGED.take()).unwrap()
}

/// The number of lines that this thread has logged with this text.
pub fn count_logged(text: &str) -> usize {
    LOGGED.with_borrow(|logged| String::from_utf8_lossy(logged).lines().filter(|line| line.contains(text)).count())
}
