//! The members' record of the turns and activations of diaries and boards. It is one file, which outlives a killed
//! member and orders the records of all processes without a clock.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process;
use std::sync::{Mutex, Once};
use std::time::Duration;

use gristmill::{ClusterContext, ClusterEvent, DeactivationReason, EventStream, MemberId, Unhealthy};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::diary::Line;
use crate::members;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The records of about a tenth of a second.
const LATEST_RECORDS: usize = 4;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) event: Event,
    /// Read after the event.
    pub(crate) status: Status,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Event {
    /// A hook or a change runs, on a state that ends with the line `previous`.
    Turn { grain: String, line: Line, previous: Option<Line> },
    /// A turn of a board replaces the number `previous`.
    Mark { grain: String, number: u64, previous: Option<u64> },
    /// The activation has ended. A member that is fenced may not report that.
    Ended { grain: String, epoch: u64, reason: Reason },
    /// The process has started, or its status has changed.
    Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Reason {
    Forced,
    Discarded,
    Moved,
    Other,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) address: String,
    pub(crate) process: u32,
    pub(crate) member: String,
    /// The member was evicted, has fenced itself or has withdrawn. The process will rejoin under another id.
    pub(crate) has_left: bool,
    /// It has left by a withdrawal, in which it hands its grains over.
    pub(crate) has_withdrawn: bool,
    pub(crate) lost_unsaved_states: u64,
    pub(crate) failed_deactivations: u64,
}

/// The first record also starts to observe the member, so the end of a recorded activation cannot be missed.
pub(crate) fn record(cluster: &ClusterContext, event: Event) {
    static OBSERVER: Once = Once::new();
    OBSERVER.call_once(|| {
        tokio::spawn(observe(cluster.clone(), cluster.events()));
    });

    // Keeps the statuses of a process in order.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock().unwrap();
    let line = format!("\n{}", serde_json::to_string(&Record { event, status: status(cluster) }).unwrap());
    File::options().create(true).append(true).open(path()).unwrap().write_all(line.as_bytes()).unwrap();
}

/// Skips a line that is incomplete because its member is still writing it, or was killed.
pub(crate) fn read() -> Vec<Record> {
    fs::read_to_string(path()).unwrap().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Whether one of the latest records is a write-behind change on this member, which a fault would probably lose.
pub(crate) fn is_writing_behind(member: MemberId) -> bool {
    let text = fs::read_to_string(path()).unwrap();
    let records = text.lines().rev().filter_map(|line| serde_json::from_str::<Record>(line).ok());
    let mut latest = records.filter(|it| !matches!(it.event, Event::Mark { .. })).take(LATEST_RECORDS);
    latest.any(|Record { event, status }| {
        status.member == member.to_string() && matches!(event, Event::Turn { line, .. } if line.is_behind())
    })
}

/// Whether the member of this status ends in any other way than by a withdrawal. An eviction may be too brief for a
/// record, so another id at its address counts too.
pub(crate) fn is_killed_or_evicted(trace: &[Record], member: &Status) -> bool {
    let statuses = trace.iter().map(|record| &record.status).filter(|it| it.address == member.address);
    let mut has_withdrawn = false;
    for status in statuses.skip_while(|it| it.member != member.member) {
        has_withdrawn |= status.has_withdrawn;
        if status.member != member.member {
            return status.process != member.process || !has_withdrawn;
        }
        if status.has_left && !status.has_withdrawn {
            return true;
        }
    }
    false
}

pub(crate) fn clear() {
    File::create(path()).unwrap();
}

async fn observe(cluster: ClusterContext, mut events: EventStream) {
    let mut recorded = None;
    loop {
        match timeout(POLL_INTERVAL, events.next()).await {
            Ok(Some(ClusterEvent::ActivationTerminated { identity, member, epoch, reason, .. }))
                if matches!(&*identity.kind, "diary" | "board") && member == cluster.id() =>
            {
                let reason = match reason {
                    DeactivationReason::Unresponsive => Reason::Forced,
                    DeactivationReason::Discarded => Reason::Discarded,
                    DeactivationReason::OwnershipMoved => Reason::Moved,
                    _ => Reason::Other,
                };
                record(&cluster, Event::Ended { grain: identity.identity.clone(), epoch: epoch.get(), reason });
            }
            Ok(Some(ClusterEvent::Missed(count))) => panic!("the trace has missed {count} events"),
            Ok(None) => return,
            _ => {}
        }
        let current = Some(status(&cluster));
        if current != recorded {
            record(&cluster, Event::Status);
            recorded = current;
        }
    }
}

fn status(cluster: &ClusterContext) -> Status {
    // In this order, a concurrent rejoin cannot make the old member look healthy.
    let health = cluster.health();
    let has_left =
        !matches!(health, Ok(()) | Err(Unhealthy::Isolated(_) | Unhealthy::MovedState(_) | Unhealthy::WarmingUp));
    let member = cluster.id().to_string();
    let metrics = cluster.metrics().unwrap();
    Status {
        address: members::address(),
        process: process::id(),
        member,
        has_left,
        has_withdrawn: matches!(health, Err(Unhealthy::Withdrawn(_))),
        lost_unsaved_states: metrics.lost_unsaved_states,
        failed_deactivations: metrics.failed_deactivations,
    }
}

fn path() -> PathBuf {
    members::directory().join("trace.log")
}
