//! The report of a member's admission controller.

use std::cmp::Reverse;

use gristmill_core::admission::{Class, QueueReport, Report};

use crate::runtime::clock::{milliseconds, wall_clock};

/// The number of queues in a report.
const MAX_QUEUES: usize = 16;

/// The permits for the storage backend, and the work that waits for them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AdmissionReport {
    /// The number of permits.
    #[prost(uint64, tag = "1")]
    pub window: u64,
    /// The permits in use.
    #[prost(uint64, tag = "2")]
    pub in_flight: u64,
    /// The requests that wait for one.
    #[prost(uint64, tag = "3")]
    pub waiting: u64,
    /// The calls that have got none since the process started.
    #[prost(uint64, tag = "4")]
    pub shed_calls: u64,
    /// The time since which the backend completes less work than is offered.
    #[prost(uint64, optional, tag = "5")]
    pub overloaded_since: Option<u64>,
    /// The queues with the most work, in descending order. A method may have several.
    #[prost(message, repeated, tag = "6")]
    pub queues: Vec<AdmissionQueue>,
}

/// The work of one kind and method.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AdmissionQueue {
    /// The kind. It is empty for work that belongs to none.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// The method, or an activity of the library in parentheses.
    #[prost(string, tag = "2")]
    pub method: String,
    /// No caller outside the library waits for it.
    #[prost(bool, tag = "3")]
    pub is_background: bool,
    /// The permits that it holds.
    #[prost(uint64, tag = "4")]
    pub in_flight: u64,
    /// The requests that wait for one.
    #[prost(uint64, tag = "5")]
    pub waiting: u64,
    /// Its calls fail as overloaded.
    #[prost(bool, tag = "6")]
    pub is_shedding: bool,
}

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
