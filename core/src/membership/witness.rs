//! The storage backend as witness: it lists the members, and decides which of them continue after a failure.
//!
//! # Guarantee
//! A member is declared dead only after its lease has expired, even if the suspicion is false, provided that clocks run
//! at 0.9 to 1.1 times the true rate. `docs/semantics/partitions.md` lists the exceptions.
//!
//! # How it works
//! One record, the [`Roster`], lists the members. Every member reads it periodically, and every write is a
//! compare-and-swap.
//!
//! ```text
//!   A suspects B    A's motion is stored        B's lease has expired     verdict: B is removed from the roster
//!   ├────────────────────┼────────────────────────────────┼────────────────────────┤
//!      A pings all         B's reads no longer renew its lease, and A does not answer B's pings
//! ```
//! - A node registers before it contacts any member. It is admitted only by a member that finds it in the roster, so a
//!   node on a copy of the database never joins the original's cluster. It stops when it is no longer listed.
//! - Reading the roster renews the lease. During an outage, acks from all members do (`lease`).
//! - SWIM detects failures, but an eviction takes a *motion* and then a *verdict* in the roster (`motion`).
//! - A joining node forms the cluster if it is the only entry. If it cannot join the listed members, it *challenges*
//!   them with a motion against all, which any live member clears.
//! - A member that alone cannot read the backend leaves gracefully (`access`).
//! - A member that cannot read it may have another node perform its operations. The driver arranges that.
//! - A client finds the members through the roster too (`query`).
//! - While some members lack the witness, the rules of `partition` apply in addition.
//!
//! # An eviction, file by file
//! Members A and B use the witness, and B's host fails.
//!
//! 1. Five times per second, A reads the roster, which renews its lease, and probes its neighbour. The driver is
//!    `actors/src/system/member_list/witness.rs`.
//! 2. A suspects B (`detector.rs`), pings all members, and writes a motion against the silent ones
//!    (`witness/motion.rs`).
//! 3. After B's lease, A writes the roster without B. Its readers mark B as dead (`machine/witnessed.rs`).
//!
//! Without the witness, `partition.rs` decides by majority instead. If B only loses the database, it withdraws
//! (`witness/access.rs`, and `actors/src/cluster/departure/withdrawal.rs`). If all members lose it, a starting node
//! offers itself as their proxy (`offers.rs` and `proxy.rs`, next to the driver). They then read and write the roster
//! through that node, admit it, and withdraw.
//!
//! # Load
//! While leases depend on acks, each member pings all others five times per second, so the load grows with the square
//! of the cluster size. That is so in an outage, and also while a round trip to the backend takes more than 0.2 s.
//!
//! # Source
//! The conditional write follows the membership table of Orleans, and the lease during an outage follows Patroni's
//! failsafe mode. Design decision 28 has the alternatives.
//!
//! # Driving it
//! The storage operations are effects and inputs of the [`internal`](super::internal) enums.
//!
//! This module is shared by the crates of Gristmill, and is not a stable API. The encoding of the roster is stable.

mod access;
mod lease;
mod motion;
mod query;
mod roster;

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::MemberId;

pub use self::access::{AccessCheck, StorageAccess};
use self::lease::WitnessLease;
use self::motion::{MotionInputs, Motions};
pub use self::query::{Query, QueryStep};
pub use self::roster::{Entry, KIND, Motion, Roster, record, uses_witness};
use super::config::timing::{Accused, Reach};
use super::context::{Context, Phase, Task};
use super::detector::Detector;
use super::join::Joining;
use super::partition::Partition;
use super::protocol::event::QuarantineReason;
use super::protocol::message::ProbeSequence;
use super::table::record::Stage;
use crate::time::Timestamp;

/// A storage operation for the driver to perform. At most one is in flight. The driver must report its
/// [`OperationOutcome`] within [`Config::witness_timeout`](super::Config::witness_timeout).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Read the roster, never from a cache or a replica.
    Load,
    /// Write the roster under a new, unique version.
    Replace {
        /// The version to replace; `None` if there is no record.
        expected: Option<u64>,
        /// The new roster.
        roster: Roster,
    },
}

/// The result of an [`Operation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationOutcome {
    /// The roster that was read or written.
    Stored {
        /// Its version; `None` if there is no record.
        version: Option<u64>,
        /// Its contents; empty if there is no record.
        roster: Roster,
    },
    /// The write was rejected, because another version is stored.
    Conflict,
    /// The operation failed or timed out for this reason. A write may still be applied later.
    Failed(String),
}

/// What a roster that was just read or written says about this node.
#[derive(Debug)]
pub(super) enum Standing {
    /// It has not registered yet, or has deregistered.
    Unlisted,
    /// It is listed, and these members no longer are.
    Listed { evicted: Vec<(MemberId, QuarantineReason)> },
    /// Others have removed it, as challengers or as members.
    Removed { by_challenge: bool },
}

/// One node's view of the roster, its lease, and its storage operations.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// The last roster that this node has read or written.
    roster: Roster,
    version: Option<u64>,
    /// No operation has failed or conflicted since then, so a write may succeed.
    is_current: bool,
    /// A node registers only once: if it returned, members that saw it removed would not wait for its lease.
    was_listed: bool,
    /// The operation to request at the end of this input.
    next: Option<Operation>,
    in_flight: Option<InFlight>,
    outage: Option<Outage>,
    /// The last write has failed, and is still needed. A read that succeeds then does not end the outage.
    has_write_failed: bool,
    /// When this node, having left, removes its entry.
    deregister_at: Option<Timestamp>,
    lease: WitnessLease,
    motions: Motions,
}

#[derive(Debug)]
struct InFlight {
    began: Timestamp,
    is_write: bool,
}

/// A period in which operations fail.
#[derive(Debug)]
pub(super) struct Outage {
    pub(super) since: Timestamp,
    /// The reason for the latest failure.
    pub(super) reason: String,
}

impl Witness {
    pub(super) const fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(super) const fn lease(&self) -> Timestamp {
        self.lease.until()
    }

    pub(super) const fn outage(&self) -> Option<&Outage> {
        self.outage.as_ref()
    }

    /// The nodes that keep this one from renewing its lease by acks.
    pub(super) fn silent(&self, cx: &Context) -> impl Iterator<Item = MemberId> {
        self.lease.silent(cx)
    }

    /// Whether a live member has cleared a challenge of this node, and no node has left the roster since.
    pub(super) const fn was_challenge_answered(&self) -> bool {
        self.motions.was_challenge_answered()
    }

    /// Whether an ack or a refusal may complete a ping round.
    pub(super) const fn is_in_ping_round(&self) -> bool {
        self.motions.is_in_ping_round()
    }

    pub(super) const fn take_operation(&mut self) -> Option<Operation> {
        self.next.take()
    }

    /// Reads the roster, unless an operation is in flight.
    pub(super) fn load(&mut self, cx: &Context) {
        if self.in_flight.is_none() {
            self.start(Operation::Load, cx);
        }
    }

    fn start(&mut self, operation: Operation, cx: &Context) {
        self.in_flight = Some(InFlight { began: cx.now, is_write: operation != Operation::Load });
        self.next = Some(operation);
    }

    /// Runs at the interval at which the roster is read.
    pub(super) fn tick(&mut self, detector: &mut Detector, cx: &mut Context) {
        cx.timers.schedule(Task::Witness, cx.now + cx.config.witness_interval());
        self.load(cx);
        if !cx.may_run_grains() {
            return;
        }
        if self.lease.is_running_out(cx) || self.motions.is_in_ping_round() {
            self.lease.ping_all(detector, cx);
        }
        // Round-robin probes can miss a member for several intervals; this probe bounds the time to detect a failure.
        if let Some(neighbour) = cx.table.next_live(Some(cx.me())).map(|record| record.id()) {
            detector.probe_unless_pending(neighbour, cx);
        }
    }

    /// Handles the outcome of the operation in flight. Returns `None` unless it shows the roster.
    pub(super) fn completed(&mut self, outcome: OperationOutcome, cx: &mut Context) -> Option<Standing> {
        let InFlight { began, is_write } = self.in_flight.take()?;
        if is_write {
            self.has_write_failed = matches!(outcome, OperationOutcome::Failed(_));
        }
        self.lease.operation_ended(began);
        self.is_current = matches!(outcome, OperationOutcome::Stored { .. });

        match outcome {
            OperationOutcome::Stored { version, roster } => {
                if !self.has_write_failed && self.outage.is_some() {
                    self.outage = None;
                    self.motions.restart_wait(cx.now);
                }
                Some(self.apply_roster(roster, version, began, cx))
            }
            OperationOutcome::Conflict => {
                self.load(cx);
                None
            }
            OperationOutcome::Failed(reason) => {
                let since = self.outage.as_ref().map_or(cx.now, |outage| outage.since);
                self.outage = Some(Outage { since, reason });
                self.motions.restart_wait(cx.now);
                None
            }
        }
    }

    /// Applies a roster that was read or written by an operation that began at `began`.
    fn apply_roster(&mut self, roster: Roster, version: Option<u64>, began: Timestamp, cx: &Context) -> Standing {
        let by_challenge = self.roster.motion.as_ref().is_some_and(Motion::is_challenge);
        let mover = self.roster.motion.as_ref().map(|motion| motion.by);
        self.version = version;
        self.roster = roster;

        if !self.roster.lists(cx.me()) {
            self.motions.observe(&self.roster, version, began, cx);
            let is_removed = self.was_listed && self.deregister_at.is_none();
            return if is_removed { Standing::Removed { by_challenge } } else { Standing::Unlisted };
        }
        self.was_listed = true;

        let by = mover.or(self.roster.members.first().map(|first| first.id)).unwrap_or(cx.me());
        let reason = |member| match self.motions.exit_reason(member) {
            Some(reason) => reason,
            None if mover == Some(cx.me()) => QuarantineReason::SuspicionExpired,
            None => QuarantineReason::Declared { by },
        };
        // A member that leaves at the same time as this one sends it no farewell.
        let unlisted = self.lease.unlisted(&self.roster, began).filter(|_| self.deregister_at.is_none());
        let evicted = unlisted.map(|member| (member, reason(member))).collect();

        self.motions.observe(&self.roster, version, began, cx);
        self.lease.observe(&self.roster, began, cx);
        Standing::Listed { evicted }
    }

    /// Starts the write that is due, if any. Returns the members that a new motion names, which must be suspected so
    /// that they can refute it.
    pub(super) fn act(
        &mut self,
        joining: &Joining,
        partition: &Partition,
        detector: &mut Detector,
        cx: &mut Context,
    ) -> Vec<MemberId> {
        // After a stall, the timers first have to run and discount it.
        if cx.timers.lateness(cx.now) >= cx.config.probe_timeout {
            return Vec::new();
        }
        if self.motions.update_ping_round(&self.roster, cx) {
            self.lease.ping_all(detector, cx);
        }
        if self.in_flight.is_some() || !self.is_current {
            return Vec::new();
        }

        let Some(roster) = self.next_roster(joining, partition, cx) else {
            self.has_write_failed = false;
            return Vec::new();
        };
        let is_new = |motion: &&Motion| motion.by == cx.me() && !motion.is_challenge();
        let named = roster.motion.as_ref().filter(is_new).map(|motion| motion.against.clone()).unwrap_or_default();
        self.start(Operation::Replace { expected: self.version, roster }, cx);
        named
    }

    fn next_roster(&mut self, joining: &Joining, partition: &Partition, cx: &mut Context) -> Option<Roster> {
        let me = cx.table.me();
        if !self.roster.lists(me.id()) {
            // A challenger forms the cluster only if it is left as the only entry.
            let is_challenged = self.roster.motion.as_ref().is_some_and(Motion::is_challenge);
            let may_register = cx.phase == Phase::Joining && (!is_challenged || self.motions.is_abandoned(cx));
            let entry = Entry { id: me.id(), address: me.member().address.clone(), lease: cx.config.witness_lease() };
            return may_register.then(|| self.roster.with(entry));
        }
        if me.stage() == Stage::Removed {
            return self.deregister_at.is_some_and(|at| at <= cx.now).then(|| self.roster.without(&[me.id()], me.id()));
        }

        let inputs = MotionInputs { roster: &self.roster, lease: &self.lease, joining, partition };
        let answers_clients = self.roster.is_queried && cx.may_run_grains();
        let next = self.motions.next(&inputs, self.version, cx);
        let next = next.or_else(|| answers_clients.then(|| self.roster.clone()))?;
        Some(Roster { is_queried: next.is_queried && !answers_clients, ..next })
    }

    /// Records a node that may come to move against this one, so that the lease depends on its acks.
    pub(super) fn met(&mut self, node: MemberId, cx: &Context) {
        self.lease.require(node, cx);
    }

    /// Records a farewell that came from the member itself.
    pub(super) fn member_left(&mut self, member: MemberId) {
        self.lease.release(member);
    }

    pub(super) fn acknowledged(&mut self, from: MemberId, ping: ProbeSequence, cx: &Context) {
        self.motions.reached(from);
        self.lease.acknowledged(from, ping, cx);
    }

    /// Records evidence that a member's process has exited. It shortens the wait, but is no proof: a firewall can
    /// refuse connections too.
    pub(super) fn exited(&mut self, member: MemberId, reason: QuarantineReason) {
        self.motions.exited(member, reason);
    }

    /// Whether this node may acknowledge the pings of a member that uses the witness. One that is not listed may have
    /// been removed by this node before it entered the table. If the member has refuted a motion, this spares it.
    pub(super) fn may_answer(&mut self, member: MemberId, cx: &Context) -> bool {
        self.motions.spare(cx);
        self.roster.lists(member) && !self.motions.names(member)
    }

    /// Prepares to deregister. Returns whether this node may announce that it has left: not while a verdict of its own
    /// may still be applied, because the members that it names would stop depending on its acks.
    pub(super) fn leave(&mut self, cx: &Context) -> bool {
        // The farewell should arrive first, or the others would declare this node dead.
        self.deregister_at = Some(cx.now + cx.config.witness_interval());
        !self.motions.is_verdict_in_doubt()
    }

    /// Whether this node has left, and is still trying to remove its entry.
    pub(super) fn is_deregistering(&self, cx: &Context) -> bool {
        self.outage.is_none() && self.roster.lists(cx.me())
    }

    /// Excludes the duration of a local stall.
    pub(super) fn postpone(&mut self, by: Duration, cx: &Context) {
        self.motions.postpone(by, cx.now);
        if by >= cx.config.objection_time(Reach::Minority, Accused::Exited) {
            self.lease.stalled(cx.now);
        }
    }
}
