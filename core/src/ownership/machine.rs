//! The [`Ownership`] state machine of one member.

use alloc::string::{String, ToString};
use core::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::challenge::{CHALLENGE_POLLS, Challenge};
use super::decision::{Decision, Phase, Situation, decide};
use super::protocol::{Config, DiscardScope, Effect, Environment, Event, Input, Reading};
use super::record::{FIRST_GENERATION, MAX_OWNERS, Owners};
use super::standing::Standing;
use crate::outbox::Outbox;
use crate::time::Timestamp;
use crate::topology::Topology;
use crate::wall_time;

/// How long a member waits for the backend while its grains wait for it: at startup, and after a stall.
pub const STORAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// The lease in poll intervals. It ends before a challenge succeeds, even if clocks drift by a tenth.
const LEASE_POLLS: u32 = CHALLENGE_POLLS - 1;

/// The number of poll intervals without a new conflict after which the other cluster is gone.
const QUIET_POLLS: u32 = 2 * CHALLENGE_POLLS;

/// The maximum number of times that a poll is retried because another member wrote concurrently.
const MAX_RETRIES: u32 = 20;

type OwnershipOut = Outbox<Effect, Event>;

/// Whether the member's grains run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Service {
    Starting,
    Serving,
    /// The member has stalled, and has not verified the ownership since.
    Paused {
        may_have_missed_takeover: bool,
    },
    Stopped,
}

/// A read of the record, and the write that follows from it.
#[derive(Debug)]
struct Poll {
    begun_at: Timestamp,
    retries: u32,
    discarded: Option<DiscardScope>,
    /// The write in progress, if its success changes the state.
    write: Option<Write>,
}

#[derive(Debug)]
enum Write {
    Challenge(Owners),
    Own { generation: u64, spared_generation: u64, former_name: Option<String> },
}

/// Acquires the ownership for one member, answers challenges, and detects that another cluster has used the backend.
/// See the [module](crate::ownership).
#[derive(Debug)]
pub struct Ownership {
    config: Config,
    rng: Xoshiro256PlusPlus,
    service: Service,
    phase: Phase,
    poll: Option<Poll>,
    ticked_at: Timestamp,
    /// The ticks since the last poll began.
    idle_ticks: usize,
    /// An input after this time follows a stall.
    awake_until: Timestamp,
    /// The last poll has failed, or is overdue.
    is_failing: bool,
    /// The last generation that was read or written, even if it is another cluster's. The activations belong to it.
    last_generation: Option<u64>,
    standing: Standing,
    /// The record has passed to another cluster. Taking it back needs a new generation, and at least this discard.
    displacement: Option<DiscardScope>,
    /// The last count of conflicts.
    conflicts: u64,
    /// When that count was first read.
    conflicts_since: Timestamp,
}

impl Ownership {
    /// Creates the machine of a member that has joined its cluster. `seed` is random, and determines new generations.
    #[must_use]
    pub fn new(config: Config, now: Timestamp, seed: u64) -> Self {
        Self {
            awake_until: now + config.poll_interval * LEASE_POLLS,
            config,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            service: Service::Starting,
            phase: Phase::Unknown,
            poll: None,
            ticked_at: now,
            idle_ticks: 0,
            is_failing: false,
            last_generation: None,
            standing: Standing { generation: None, has_served_only_as_owner: true },
            displacement: None,
            conflicts: 0,
            conflicts_since: now,
        }
    }

    /// Processes one input, appending effects and events to `out`.
    pub fn handle(&mut self, environment: Environment<'_>, input: Input, out: &mut OwnershipOut) {
        let now = environment.now;
        if self.service == Service::Stopped {
            return;
        }
        if now >= self.awake_until {
            self.pause(now);
            self.tick(environment, out);
            return;
        }

        match (input, self.poll.take()) {
            (Input::Tick, poll) => {
                self.poll = poll;
                self.tick(environment, out);
            }
            (Input::Inherited(generation), poll) => {
                self.poll = poll;
                self.inherit(generation);
            }
            // The poll was abandoned.
            (_, None) | (Input::Postponed, _) => {}
            (Input::Read(reading), Some(poll)) => self.read(environment, reading, poll, out),
            (Input::Written, Some(poll)) => self.written(now, poll, out),
            (Input::Outdated, Some(poll)) if poll.retries < MAX_RETRIES => {
                self.poll = Some(Poll { retries: poll.retries + 1, write: None, ..poll });
                out.effect(Effect::Read);
            }
            (Input::Outdated | Input::Failed, Some(_)) => self.failed(out),
        }
    }

    /// The time until which turns may start, because no other cluster can have taken the ownership from a stalled
    /// member.
    #[must_use]
    pub fn lease(&self) -> Timestamp {
        if self.service == Service::Serving { self.awake_until } else { Timestamp::ZERO }
    }

    /// Whether the member may not activate grains yet. It may once its cluster owns the backend, or the backend has
    /// failed to respond.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.service == Service::Starting
    }

    /// Whether the member stays paused until the backend is available again.
    #[must_use]
    pub fn awaits_backend(&self) -> bool {
        self.config.keeps_memory && self.is_failing && self.may_have_missed_takeover()
    }

    /// What the member knows about its cluster's ownership.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        self.standing
    }

    /// Whether the driver should ask the member's peers for their generation.
    #[must_use]
    pub const fn needs_generation(&self) -> bool {
        self.is_failing && self.standing.generation.is_none()
    }

    const fn is_paused(&self) -> bool {
        matches!(self.service, Service::Paused { .. })
    }

    const fn has_only_stalled(&self) -> bool {
        self.is_paused() && self.standing.has_served_only_as_owner
    }

    const fn may_have_missed_takeover(&self) -> bool {
        matches!(self.service, Service::Paused { may_have_missed_takeover: true })
    }

    fn inherit(&mut self, generation: Option<u64>) {
        self.standing.generation = self.standing.generation.or(generation);
        // The unknown owners that it has already read were its predecessors.
        if self.displacement.is_some() && self.last_generation.is_some_and(|it| self.standing.descends_from(it)) {
            self.displacement = Some(self.scope(true));
        }
    }

    /// Handles the stall that ends now.
    fn pause(&mut self, now: Timestamp) {
        let is_long = now.since(self.awake_until) >= self.config.poll_interval * (CHALLENGE_POLLS - LEASE_POLLS);
        if matches!(self.service, Service::Serving | Service::Paused { .. }) {
            self.service = Service::Paused { may_have_missed_takeover: is_long || self.may_have_missed_takeover() };
        }
        // A challenge may have gone unanswered, and the poll in progress may be older than that.
        self.phase = Phase::Unknown;
        self.poll = None;
        self.ticked_at = now;
    }

    fn tick(&mut self, environment: Environment<'_>, out: &mut OwnershipOut) {
        let Environment { now, topology, may_be_dead, .. } = environment;
        // A late tick does not renew the lease, or a series of short stalls could outlast a challenge.
        if now.since(self.ticked_at) <= self.config.poll_interval * 3 / 2 {
            self.stay_awake(now);
        }
        self.ticked_at = now;
        self.idle_ticks += 1;

        // A takeover takes longer than the time until this tick, so earlier turns have had no rival.
        let is_in_doubt = self.is_failing || self.phase != Phase::Owning || self.displacement.is_some();
        if is_in_doubt && self.service == Service::Serving && !may_be_dead {
            self.standing.has_served_only_as_owner = false;
        }

        if let Some(poll) = &self.poll {
            self.is_failing |= now.since(poll.begun_at) >= self.config.poll_interval;
            if now.since(poll.begun_at) >= STORAGE_TIMEOUT {
                self.poll = None;
                self.failed(out);
            }
            return;
        }

        // All other members together read as often as the owners.
        let interval = topology.members().len().saturating_sub(MAX_OWNERS).div_ceil(MAX_OWNERS);
        let is_active = self.is_owner(topology) || self.is_split_off(environment);
        let is_due = self.phase != Phase::Owning || is_active || self.idle_ticks >= interval;
        if is_due && (!may_be_dead || self.service != Service::Serving) {
            self.idle_ticks = 0;
            self.poll = Some(Poll { begun_at: now, retries: 0, discarded: None, write: None });
            out.effect(Effect::Read);
        }
    }

    fn stay_awake(&mut self, since: Timestamp) {
        self.awake_until = self.awake_until.max(since + self.config.poll_interval * LEASE_POLLS);
    }

    /// Whether the member runs grains that the others may have taken over, although it still counts them as members.
    fn is_split_off(&self, environment: Environment<'_>) -> bool {
        environment.is_isolated && self.config.allows_split_brain && !self.is_starting()
    }

    fn is_owner(&self, topology: &Topology) -> bool {
        topology.members().iter().take(MAX_OWNERS).any(|member| member.id == self.config.me)
    }

    fn read(&mut self, environment: Environment<'_>, reading: Reading, mut poll: Poll, out: &mut OwnershipOut) {
        let Environment { now, topology, .. } = environment;
        // It must not answer the challenge of its own cluster.
        let follows_peers = reading.is_shared && self.is_starting() && !reading.owners.is_challenged_from(topology);
        let is_joined = reading.owners.is_joined(topology) || follows_peers;
        let may_be_evicted = environment.has_witness && environment.may_be_dead;
        if may_be_evicted && !is_joined && self.standing.is_succeeded_by(&reading.owners) {
            // All members that it knew have left during its stall. It stays paused until the witness stops it.
            return;
        }
        self.is_failing = false;
        let scope = self.observe(environment, &reading, is_joined);
        self.discard(scope, &mut poll, out);
        let has_lost_challenge = poll.discarded.is_some() && !is_joined && matches!(self.phase, Phase::Challenging(_));
        if has_lost_challenge {
            // A new challenge tells the winner that this cluster has served beside it.
            self.phase = Phase::Unknown;
        }

        let Reading { version, owners: mut stored, .. } = reading;
        let mut own = self.own_record(environment);
        let is_split_off = self.is_split_off(environment);
        // Owners without a storage backend never update the record.
        let is_neglected = stored.count_in(topology) < own.members.len();
        let situation = Situation {
            now,
            phase: &self.phase,
            stored: &stored,
            own: &own,
            is_joined,
            is_maintainer: self.is_owner(topology) || self.is_starting() || is_split_off || is_neglected,
            is_split_off,
            is_displaced: self.displacement.is_some(),
            is_quiet: now.since(self.conflicts_since) >= self.config.poll_interval * QUIET_POLLS,
            may_be_dead: environment.may_be_dead && (!self.is_starting() || environment.has_witness),
            has_discarded: poll.discarded.is_some(),
        };

        match decide(situation) {
            Decision::Wait => {}
            Decision::Accept => self.verified(&poll),
            Decision::Claim { starts_generation, counts_conflict } => {
                let polls =
                    if is_joined { stored.poll_interval(self.config.poll_interval) } else { self.config.poll_interval };
                own.poll_milliseconds = wall_time::millis(polls);
                if starts_generation {
                    self.start_generation(&mut own, &stored, is_joined);
                } else {
                    own.continue_generation(&stored, topology);
                }
                if counts_conflict {
                    // The other cluster still runs, and another generation must start when it is gone.
                    own.count_conflict(false);
                }
                self.claim(version, stored, own, poll, out);
            }
            Decision::CountConflict => {
                self.standing.count_eviction(&mut stored);
                self.poll = Some(Poll { write: None, ..poll });
                out.effect(Effect::Write(version, stored));
            }
            Decision::Challenge => self.challenge(topology, version, stored, poll, out),
            Decision::ShareChallenge => self.share_challenge(now, version, stored, poll, out),
            Decision::Yield => self.refused(topology, stored, out),
        }
    }

    /// The record that describes the member's cluster.
    fn own_record(&self, environment: Environment<'_>) -> Owners {
        let mut own = Owners::of(&self.config.cluster, environment.topology);
        own.has_witness = environment.has_witness;
        own.has_no_orphans = environment.has_no_orphans;
        if own.members.len() == 1 {
            own.process.clone_from(&self.config.process);
        }
        own
    }

    /// Conflicts are counted per generation, so `own` gets none of the stored ones.
    fn start_generation(&mut self, own: &mut Owners, stored: &Owners, is_joined: bool) {
        own.generation = self.rng.random_range(FIRST_GENERATION + 1..=u64::MAX);
        // An expired challenge voids the conflict that the owners' successors have counted for it.
        let has_void_conflict = stored.is_challenge_counted && !is_joined;
        if stored.serving_conflicts() <= u64::from(has_void_conflict) {
            own.spared_generation = stored.generation;
        }
    }

    /// Replaces the stored record with that of the member's cluster, if they differ.
    fn claim(&mut self, version: Option<u64>, stored: Owners, own: Owners, poll: Poll, out: &mut OwnershipOut) {
        if own == stored {
            self.verified(&poll);
            return;
        }
        let former_name = Some(stored.cluster).filter(|name| !name.is_empty() && *name != own.cluster);
        let write = Write::Own { generation: own.generation, spared_generation: own.spared_generation, former_name };
        self.poll = Some(Poll { write: Some(write), ..poll });
        out.effect(Effect::Write(version, own));
    }

    /// Takes note of the record. Returns what to discard if it shows that another cluster may have used the backend.
    fn observe(&mut self, environment: Environment<'_>, reading: &Reading, is_joined: bool) -> Option<DiscardScope> {
        let Owners { generation, conflicts, spared_generation, .. } = reading.owners;
        if self.conflicts != conflicts {
            self.conflicts = conflicts;
            self.conflicts_since = environment.now;
        }
        if reading.version.is_none() && self.last_generation.is_none() {
            // No cluster has used the backend before.
            self.displacement = Some(DiscardScope::Precaution);
            return None;
        }
        if is_joined {
            return self.enter_generation(generation, spared_generation);
        }

        let known = self.last_generation.replace(generation);
        // Both sides of a partition have the same generation, so it proves nothing about the time of a stall. There is
        // no other side while the witness lists the member.
        let is_only_cluster = environment.has_witness && reading.owners.has_witness && !environment.may_be_dead;
        let is_unproven = generation == 0 || self.is_paused() && !is_only_cluster;
        let has_changed = known != Some(generation) || is_unproven && self.displacement.is_none();
        // The witness has stopped the previous owners before it admitted this member.
        let follows_owners = known.is_none() && environment.has_witness && reading.owners.has_witness;
        let is_own = follows_owners || self.standing.shares_generation(&reading.owners);
        let scope = has_changed.then(|| self.scope(is_own));
        self.displacement = self.displacement.max(scope);
        scope
    }

    /// Takes note of a record of the member's own cluster. Returns what to discard if its generation is new.
    fn enter_generation(&mut self, generation: u64, spared_generation: u64) -> Option<DiscardScope> {
        let displacement = self.displacement.take();
        let inherited = self.standing.generation.replace(generation);
        let known = self.last_generation.replace(generation).or(inherited)?;
        let is_precaution = known != 0 && known == spared_generation && displacement != Some(DiscardScope::All);
        (generation > FIRST_GENERATION && generation != known).then(|| self.scope(is_precaution))
    }

    const fn scope(&self, is_precaution: bool) -> DiscardScope {
        if is_precaution && !self.may_have_missed_takeover() && !self.config.allows_split_brain {
            DiscardScope::Precaution
        } else {
            DiscardScope::All
        }
    }

    fn challenge(
        &mut self,
        topology: &Topology,
        version: Option<u64>,
        stored: Owners,
        poll: Poll,
        out: &mut OwnershipOut,
    ) {
        let mut challenge = Owners { challenged_by: self.config.me.to_string(), ..stored.clone() };
        // A paused member counts too, because the turns that were running during its stall may still write.
        if !self.is_starting() || self.outlives_refusal(topology) {
            challenge.count_conflict(self.has_only_stalled());
        }
        let has_counted = challenge.serving_conflicts() > stored.serving_conflicts();
        challenge.is_challenge_counted = has_counted && self.standing.shares_generation(&stored);
        // Owners that have evicted this member have served beside it, even if they do not answer.
        if self.phase == Phase::Owning && stored.omits(self.config.me) {
            challenge.count_conflict(false);
        }
        self.write_challenge(version, challenge, poll, out);
        out.event(Event::Challenged(stored));
    }

    /// Waits for the answer to another member's challenge. A serving member counts a conflict for it, but all
    /// successors of the owners together count only one.
    fn share_challenge(
        &mut self,
        now: Timestamp,
        version: Option<u64>,
        mut stored: Owners,
        poll: Poll,
        out: &mut OwnershipOut,
    ) {
        let is_successor = self.standing.shares_generation(&stored);
        let is_counted = is_successor && stored.is_challenge_counted;
        if is_counted || self.is_starting() || self.has_only_stalled() {
            self.await_answer(now, stored);
        } else {
            stored.count_conflict(false);
            stored.is_challenge_counted |= is_successor;
            self.write_challenge(version, stored, poll, out);
        }
    }

    fn write_challenge(&mut self, version: Option<u64>, record: Owners, poll: Poll, out: &mut OwnershipOut) {
        let write = Write::Challenge(record.clone());
        self.poll = Some(Poll { write: Some(write), ..poll });
        out.effect(Effect::Write(version, record));
    }

    fn await_answer(&mut self, now: Timestamp, record: Owners) {
        let poll_interval = record.poll_interval(self.config.poll_interval);
        self.phase = Phase::Challenging(Challenge::new(record.challenged_by, now, poll_interval));
        // This side of a partition may continue, whatever the answer.
        if self.config.allows_split_brain && self.is_paused() {
            self.service = Service::Serving;
        }
    }

    fn written(&mut self, now: Timestamp, mut poll: Poll, out: &mut OwnershipOut) {
        match poll.write.take() {
            Some(Write::Challenge(record)) => self.await_answer(now, record),
            Some(Write::Own { generation, spared_generation, former_name }) => {
                let scope = self.enter_generation(generation, spared_generation);
                self.discard(scope, &mut poll, out);
                if let Some(name) = former_name {
                    out.event(Event::Renamed(name));
                }
                self.verified(&poll);
            }
            None => {}
        }
    }

    /// Handles the answer to a challenge.
    fn refused(&mut self, topology: &Topology, owners: Owners, out: &mut OwnershipOut) {
        self.phase = Phase::Unknown;
        if self.outlives_refusal(topology) {
            return self.serve_without_proof();
        }
        self.service = Service::Stopped;
        out.event(Event::Refused(owners));
    }

    /// Whether the member serves although the owners are alive. A starting member does only if it has joined one side
    /// of a partition.
    fn outlives_refusal(&self, topology: &Topology) -> bool {
        self.config.allows_split_brain && (!self.is_starting() || topology.members().len() > 1)
    }

    fn verified(&mut self, poll: &Poll) {
        self.phase = Phase::Owning;
        self.standing.has_served_only_as_owner = true;
        self.stay_awake(poll.begun_at);
        self.service = Service::Serving;
    }

    /// Serves without the backend, if it may. A later poll retries.
    fn failed(&mut self, out: &mut OwnershipOut) {
        self.is_failing = true;
        if self.awaits_backend() {
            return;
        }
        if self.is_paused() {
            out.effect(Effect::Discard(DiscardScope::Precaution));
        }
        self.serve_without_proof();
    }

    fn serve_without_proof(&mut self) {
        self.standing.has_served_only_as_owner &= !self.is_starting();
        self.service = Service::Serving;
    }

    fn discard(&self, scope: Option<DiscardScope>, poll: &mut Poll, out: &mut OwnershipOut) {
        if let Some(wider) = scope.filter(|_| scope > poll.discarded && !self.is_starting()) {
            poll.discarded = scope;
            out.effect(Effect::Discard(wider));
        }
    }
}
