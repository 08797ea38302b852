//! What a node writes down for [reports](crate::system::admin::report), in memory of a fixed size.

mod calls;
mod event_log;
mod failures;
mod histogram;

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use gristmill_core::placement::Rendezvous;
use gristmill_storage::internal::{milliseconds, since_1970};
use tokio::time::{Instant, sleep};

pub(crate) use self::calls::{Calls, Tally};
pub(crate) use self::event_log::EventLog;
pub use self::event_log::{Level, Note, Subject};
pub use self::failures::Failure;
pub(crate) use self::failures::Failures;
pub use self::histogram::{CallCounts, Minute};
use crate::runtime::sync::lock;

/// A pause is noticed by a timer that is late, so it may have been longer by this much.
const TICK: Duration = Duration::from_millis(250);

/// The shortest pause that counts.
const PAUSE: Duration = Duration::from_millis(100);

/// A pause in which a probe goes unanswered.
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// Topologies that are kept, to tell where a grain was before.
pub(crate) const VIEWS: usize = 16;

/// Characters that are kept of a text that users or peers have made.
const CHARACTERS: usize = 500;

/// Shared by all lives of a node.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    /// Tells readers which reports belong together.
    pub(crate) run: OnceLock<u64>,
    /// By the last drain.
    pub(crate) cut_off: AtomicU64,
    pub(crate) calls: Calls,
    pub(crate) failures: Failures,
    pub(crate) pauses: Mutex<Pauses>,
    /// The last topologies, oldest first, and when each began.
    pub(crate) views: Mutex<VecDeque<(u64, Arc<Rendezvous>)>>,
}

/// The times in which a node did not run for 100 ms or more: its process was stopped, throttled or swapped out, or all
/// its threads were busy.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Pauses {
    /// How many there were.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// Their sum, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub total: u64,
    /// The last one, in milliseconds.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    /// When that ended.
    #[prost(uint64, tag = "4")]
    pub at: u64,
}

impl Statistics {
    pub(crate) fn add_view(&self, view: &Arc<Rendezvous>) {
        let mut views = lock(&self.views);
        if views.back().is_none_or(|(_, last)| last.topology().hash() != view.topology().hash()) {
            push_within(&mut views, VIEWS, (time_of_day(), Arc::clone(view)));
        }
    }

    /// Notices pauses and the end of each minute, until it is dropped.
    pub(crate) async fn keep_time(&self, log: &EventLog) {
        loop {
            self.calls.end_minute(time_of_day());
            let before = Instant::now();
            sleep(TICK).await;
            let pause = before.elapsed().saturating_sub(TICK);
            if pause >= PAUSE {
                let (mut pauses, last) = (lock(&self.pauses), milliseconds(pause));
                *pauses = Pauses { count: pauses.count + 1, total: pauses.total + last, last, at: time_of_day() };
            }
            if pause >= LONG_PAUSE {
                let text = format!("stood still for {:.1} s", pause.as_secs_f64());
                log.add(Note::new(Subject::Members, Level::Warning, text, "its timers were late"));
            }
        }
    }
}

/// In milliseconds since 1970.
pub(crate) fn time_of_day() -> u64 {
    milliseconds(since_1970())
}

fn push_within<T>(list: &mut VecDeque<T>, most: usize, newest: T) {
    if list.len() >= most {
        list.pop_front();
    }
    list.push_back(newest);
}

pub(crate) fn shortened(text: impl ToString) -> String {
    let text = text.to_string();
    text.char_indices().nth(CHARACTERS).map(|(end, _)| format!("{}…", text.split_at(end).0)).unwrap_or(text)
}
