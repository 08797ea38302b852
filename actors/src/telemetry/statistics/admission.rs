//! The report of a member's admission controller.

use std::cmp::Reverse;

use gristmill_core::admission::{Class, QueueReport, Report};

pub use crate::call::schema::statistics::{AdmissionQueue, AdmissionReport};
use crate::runtime::clock::{milliseconds, wall_clock};

/// The number of queues in a report.
const MAX_QUEUES: usize = 16;

impl AdmissionReport {
    pub(crate) fn new(Report { window, overloaded_for, mut queues }: Report, shed_calls: u64) -> Self {
        queues.sort_by_key(|queue| Reverse((queue.is_shedding, queue.in_flight + queue.waiting)));
        Self {
            window: window as u64,
            in_flight: queues.iter().map(|queue| queue.in_flight as u64).sum(),
            waiting: queues.iter().map(|queue| queue.waiting as u64).sum(),
            shed_calls,
            overloaded_since: overloaded_for.map(|time| wall_clock().saturating_sub(milliseconds(time))),
            queues: queues.into_iter().take(MAX_QUEUES).map(AdmissionQueue::new).collect(),
        }
    }
}

impl AdmissionQueue {
    fn new(QueueReport { kind, method, class, in_flight, waiting, is_shedding }: QueueReport) -> Self {
        Self {
            kind,
            method: super::truncated(&method),
            is_background: matches!(class, Class::Background | Class::BackgroundActivation),
            in_flight: in_flight as u64,
            waiting: waiting as u64,
            is_shedding,
        }
    }
}
