//! Tells whether an attempt of a job may be a [poison message](crate::work::poison).

use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::message::JobId;
use super::table::Jobs;
use super::wake_up::wake_up_id;
use crate::transaction::changes::Entry;
use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::keys::{self, Table};
use crate::work::poison;

/// What earlier attempts mean for the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Suspicion {
    /// The crashes since the job last made progress.
    pub deaths: u32,
    /// It has crashed or failed since then, so it has to report if it [recovers](super::Request::Recovered).
    pub has_failed: bool,
    /// It claims the job before its function runs, and not only before a step.
    pub needs_claim: bool,
}

impl Jobs {
    /// The row of a grain's wake-up.
    #[must_use]
    pub fn wake_up_row(grain: &ClusterIdentity) -> Range<Bytes> {
        keys::only(Table::Schedule.key(grain, &[&wake_up_id()]))
    }

    /// Whether the [wake-up](Self::wake_up_row) that a new activation has read was due before a member left.
    #[must_use]
    pub fn is_suspect(rows: Rows, now: u64, last_departure: u64) -> bool {
        let mut times = Entry::all(rows).map(|Entry { call, .. }| call.due.min(call.next));
        times.any(|due| due < now && poison::is_suspect(due, now, last_departure))
    }

    /// Whether a job is not claimed, so that a crash in its function would not be counted.
    #[must_use]
    pub fn has_free_job(&self) -> bool {
        self.iter().any(|job| job.progress.runner.is_none())
    }

    /// `is_suspect` is set for the first attempts of an activation that has found the wake-up suspect.
    #[must_use]
    pub fn suspicion(&self, job: &JobId, is_suspect: bool) -> Suspicion {
        let Some(progress) = self.jobs.get(job).map(|job| job.progress) else { return Suspicion::default() };
        let has_failed = progress.deaths > 0 || progress.position.failures > 0;
        let needs_claim = progress.runner.is_none() && (has_failed || is_suspect);
        Suspicion { deaths: progress.deaths, has_failed, needs_claim }
    }
}
