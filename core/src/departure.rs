//! How a node instance ends: a shutdown, a drain, a withdrawal or an eviction. This module is not a stable API.
//!
//! A departure has a [`Cause`], a [`Stage`], [`Deadlines`] and what comes [`Next`]. The driver does the work of the
//! current stage, and reports its completion. It drops that work if the stage changes first.
//!
//! # Rules
//! 1. The first cause stays. Stages only advance, and deadlines only become earlier.
//! 2. A graceful departure passes the stages in order. An eviction, a storage conflict or an immediate shutdown skips
//!    to [`Stage::Stopping`], also in the middle of a graceful departure, and [halts](Effect::Halt) the grains. The
//!    member then releases nothing, so the others remove it as after a crash.
//! 3. A graceful shutdown during a drain or a withdrawal only shortens the deadlines, and cancels the rejoin.
//! 4. A member that is evicted during a drain or a withdrawal still rejoins. Nothing does after a shutdown, or
//!    after a storage conflict that has halted the grains. A drained member hosts again if no other host is left.
//! 5. With [`Config::keeps_memory`], only a shutdown limits the time for fetching parcels. In a [`Cause::Replacement`],
//!    a last host also stays in [`Stage::WindingDown`] until it has a successor, because it can admit one only there.
//!
//! Grains get these causes, whose consequences are in [`deactivation`]:
//!
//! | when | cause |
//! | --- | --- |
//! | from [`Stage::WindingDown`] or [`Stage::Leaving`] on | `Moved` or `MemberLeaves` |
//! | [`Effect::CutOff`] | `CutOff` |
//! | [`Deadlines::abandon`] | `Abandoned` |
//! | [`Effect::Halt`] | `Fenced`, `StorageConflict`, `ImmediateShutdown` or `Interrupted` |

#[cfg(test)]
mod tests;
pub mod wind_down;

use alloc::vec::Vec;
use core::time::Duration;

use crate::grace::{ABORT_TIMEOUT, Deadlines, NEVER, STOP_TIMEOUT};
use crate::placement::deactivation;
use crate::time::Timestamp;

/// The grace period after a link has broken. The grains still work, so they get time to finish.
const BROKEN_LINK_GRACE: Duration = Duration::from_secs(30);

/// How long a member waits for the reports of the steps or deliveries that it has aborted.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node instance ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The program shuts the node down with this grace period.
    Shutdown(Duration),
    /// A shutdown in which the program expects new members, so that memory waits for a host.
    Replacement(Duration),
    /// The program stops the node at once, or one of its parts has failed.
    ImmediateShutdown,
    /// An operator drains the member, or lets it host again.
    Command {
        /// Whether the next instance hosts grains.
        hosts: bool,
        /// The grace period of this one.
        grace: Duration,
    },
    /// Other members can serve its grains, and it cannot.
    Withdrawal(Fault),
    /// It was declared dead, or has lost its majority.
    Eviction,
    /// Live members of another cluster use its storage backend.
    StorageConflict,
}

/// Why a member withdraws.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// It alone cannot use the storage backend.
    Storage,
    /// It was elected because a link between two members stays broken.
    BrokenLink,
}

/// What follows a node instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Next {
    /// The node stops.
    Exit,
    /// A member with a new id.
    Rejoin,
    /// A client, and a member with a new id once the fault has ended.
    Client,
}

/// The stages, in their order. A *last host* has a kind whose other hosts, if any, all shut down too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// There is no cause yet.
    Serving,
    /// The driver has yet to begin, and to take what the next instance inherits.
    Preparing,
    /// It asks its peers whether they shut down too.
    Surveying,
    /// A last host lets running steps finish, because no activation could record them once it has left.
    FinishingSteps,
    /// They did not finish in time. It waits until their jobs are released.
    AbortingSteps,
    /// The last host of topics lets the subscribed grains catch up.
    AwaitingSubscribers,
    /// A last host deactivates its grains while they can still call each other, and may wait for a successor.
    WindingDown,
    /// Without a storage backend, it waits for a merge that has begun, or may follow its stall. It compares its states
    /// with those of the other cluster only while it owns them.
    AwaitingMerge,
    /// It announces that it leaves, which gives its grains new owners, and ends its subscriptions.
    Leaving,
    /// It waits until all grains have ended, and their parcels are fetched.
    Draining,
    /// It passes on the one-way messages that came too late for those grains.
    Forwarding,
    /// It stops the reminders and the sweeper.
    StoppingReminders,
    /// It waits until its jobs have reached the new owners of their grains.
    HandingOverJobs,
    /// It waits until its publications and the state of its topics are on other members.
    MovingTopics,
    /// It waits only for the messages of topics.
    Delivering,
    /// It reports the deliveries that it has aborted, whose subscribers would otherwise stall.
    ReportingDeliveries,
    /// It waits for its outgoing calls. If another instance follows, they continue instead.
    AwaitingCalls,
    /// It releases the storage ownership, gossips that it has left, and leaves the roster and the provider.
    Releasing,
    /// Its grains are halted, and its actors stop.
    Stopping,
    /// The next instance starts. An instance that has been replaced stays in this stage.
    Rejoining,
    /// No instance follows. The calls that a drain or a withdrawal has let continue get the rest of the grace period.
    Exiting,
    /// Those calls have ended, or have no time left.
    Ended,
}

/// Work of a node that a departure ends. The code that does it checks or awaits that end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// Being ready, and beginning work on its own, such as steps of jobs, reminders and singletons.
    Serving,
    /// The running steps of jobs. Their jobs are still handed over.
    Steps,
    /// Everything that belongs to jobs.
    Jobs,
    /// Waiting for a flush or a commit that could move with its grain instead.
    Flushes,
    /// Commits. Those in flight get an unknown outcome.
    Commits,
    /// Keeping the queues of publications open for further messages.
    Publishing,
    /// Deliveries to the subscribers of topics. They are still reported.
    Deliveries,
    /// The streams that it reads, and what is left of its topics.
    Streams,
    /// New outgoing calls.
    Calls,
    /// Attempts to start the next instance.
    Rejoining,
}

impl Activity {
    /// Its bit in [`Departure::ended`].
    #[inline]
    #[must_use]
    pub const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// An input to [`Departure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// The instance is to end, possibly not for the first cause.
    Depart(Cause),
    /// The work of a stage is done. Ignored in any other stage.
    Completed(Stage),
    /// [`Departure::next_deadline`] may have passed. It ends at most one stage, so each gets to begin its work.
    Timer,
    /// The actors are about to stop, perhaps without a departure, as after a failed start.
    Stop,
}

/// An action that cannot wait for the driver of the stages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Start counting what becomes of the grains, because the departure is graceful.
    BeginTally,
    /// Start the driver of the stages.
    Begin,
    /// Pass the new [deadlines](Departure::deadlines) to the directory.
    Shorten,
    /// Stop grains, which can still store or move their state.
    CutOff(Grains),
    /// Stop all grains with this cause, drop all parcels, and activate nothing. The grains' rule has the consequences.
    Halt(deactivation::Cause),
}

/// The grains that are cut off, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grains {
    /// Those that would otherwise acknowledge changes until it is too late to store or move them.
    WithState,
    /// All, if their parcels may wait beyond the grace period. Otherwise the directory abandons them at that time.
    All,
}

/// The settings of a [`Departure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Config {
    /// What follows an eviction that is the first cause.
    pub after_eviction: Next,
    /// The grace period of a member without its storage backend. Its grains wait for that, so a long one would only
    /// delay their next activation.
    pub grace_without_storage: Duration,
    /// Whether a kind is movable or writes behind. Otherwise, parcels must not keep their grains unavailable for long.
    pub keeps_memory: bool,
}

/// Something that happens at a fixed time of the grace period, once the grains drain.
#[derive(Clone, Copy)]
enum Timeout {
    End(Activity),
    CutOff(Grains),
}

/// The departure of one node instance. See the [module](self).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Departure {
    config: Config,
    cause: Option<Cause>,
    next: Option<Next>,
    exit_cause: Option<Cause>,
    hosts: bool,
    awaits_successor: bool,
    stage: Stage,
    stage_deadline: Timestamp,
    deadlines: Deadlines,
    /// The end of the grace period of a shutdown. That of a drain does not limit outgoing calls.
    exit_deadline: Timestamp,
    cut_off: Option<Grains>,
    ended: u16,
}

impl Departure {
    /// For an instance that serves, and `hosts` grains unless it is drained.
    #[must_use]
    pub fn new(config: Config, hosts: bool) -> Self {
        Self {
            config,
            cause: None,
            next: None,
            exit_cause: None,
            hosts,
            awaits_successor: false,
            stage: Stage::Serving,
            stage_deadline: NEVER,
            deadlines: Deadlines::unlimited(),
            exit_deadline: NEVER,
            cut_off: None,
            ended: 0,
        }
    }

    /// For the client that follows this withdrawal. It has nothing to hand over, and only waits to be replaced.
    #[must_use]
    pub fn for_client(&self) -> Self {
        Self {
            cause: self.cause,
            next: Some(Next::Client),
            stage: Stage::Rejoining,
            ..Self::new(self.config, self.hosts)
        }
    }

    /// Processes one input, appending effects to `out`.
    pub fn handle(&mut self, now: Timestamp, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Depart(cause) if self.stage == Stage::Serving => self.begin(now, cause, out),
            Input::Depart(cause) => self.apply(now, cause, out),
            Input::Completed(stage) if stage == self.stage => self.enter(now, self.following_stage(false), out),
            Input::Completed(_) => {}
            Input::Timer => self.expire(now, out),
            Input::Stop if self.stage < Stage::Stopping => {
                self.handle(now, Input::Depart(Cause::ImmediateShutdown), out)
            }
            Input::Stop => self.halt(deactivation::Cause::ImmediateShutdown, out),
        }
    }

    fn begin(&mut self, now: Timestamp, cause: Cause, out: &mut Vec<Effect>) {
        self.next = match cause {
            Cause::Command { hosts, .. } if hosts == self.hosts => return,
            Cause::Command { .. } => Some(Next::Rejoin),
            Cause::Withdrawal(_) => Some(Next::Client),
            Cause::Eviction => Some(self.config.after_eviction),
            // These exit whether or not they are the first cause.
            Cause::Shutdown(_) | Cause::Replacement(_) | Cause::ImmediateShutdown | Cause::StorageConflict => None,
        };
        self.cause = Some(cause);
        self.apply(now, cause, out);
        if self.stage == Stage::Serving {
            self.enter(now, Stage::Preparing, out);
        }
        out.push(Effect::Begin);
    }

    /// What a cause does at any stage.
    fn apply(&mut self, now: Timestamp, cause: Cause, out: &mut Vec<Effect>) {
        let exits = self.next == Some(Next::Exit);
        match cause {
            Cause::Command { hosts, .. } => self.hosts = hosts,
            Cause::Withdrawal(_) => {}
            Cause::Shutdown(_) | Cause::Replacement(_) if exits => {}
            Cause::Shutdown(grace) | Cause::Replacement(grace) => {
                self.awaits_successor = matches!(cause, Cause::Replacement(_));
                self.deadlines = self.deadlines.earliest(Deadlines::new(now, grace, Duration::ZERO));
                self.exit_by(now, now + grace, out);
                if (Stage::WindingDown..=Stage::Draining).contains(&self.stage) {
                    out.push(Effect::Shorten);
                }
            }
            Cause::ImmediateShutdown if self.stage == Stage::Serving => {
                self.interrupt(deactivation::Cause::ImmediateShutdown, out);
                self.exit_by(now, now, out);
            }
            Cause::ImmediateShutdown => {
                self.interrupt(deactivation::Cause::Interrupted, out);
                self.exit_by(now, now, out);
            }
            Cause::Eviction => {
                self.interrupt(deactivation::Cause::Fenced, out);
                if exits {
                    self.exit_cause = Some(cause);
                    self.exit_by(now, now, out);
                }
            }
            // The next instance makes its own check.
            Cause::StorageConflict if self.stage >= Stage::Stopping => {}
            Cause::StorageConflict => {
                self.interrupt(deactivation::Cause::StorageConflict, out);
                self.exit_cause = Some(cause);
                self.exit_by(now, now, out);
            }
        }
    }

    fn exit_by(&mut self, now: Timestamp, deadline: Timestamp, out: &mut Vec<Effect>) {
        self.next = Some(Next::Exit);
        self.exit_deadline = self.exit_deadline.min(deadline);
        self.end(Activity::Rejoining);
        if self.stage == Stage::Rejoining {
            self.enter(now, Stage::Exiting, out);
        }
        self.stage_deadline = self.stage_deadline.min(self.deadline_of_stage(now));
    }

    /// Skips the stages that are left before `Stopping`.
    fn interrupt(&mut self, cause: deactivation::Cause, out: &mut Vec<Effect>) {
        if self.stage < Stage::Stopping {
            self.stage = Stage::Stopping;
            self.stage_deadline = NEVER;
            self.halt(cause, out);
        }
    }

    fn halt(&mut self, cause: deactivation::Cause, out: &mut Vec<Effect>) {
        for activity in [Activity::Serving, Activity::Steps, Activity::Jobs, Activity::Streams] {
            self.end(activity);
        }
        self.end_commits_without_storage();
        out.push(Effect::Halt(cause));
    }

    /// A commit that waits for a connection would otherwise be sent after the outage. The grain's next activation would
    /// then be stale until it notices.
    fn end_commits_without_storage(&mut self) {
        if self.fault() == Some(Fault::Storage) {
            self.end(Activity::Commits);
        }
    }

    fn following_stage(&self, has_timed_out: bool) -> Stage {
        let exits = self.next == Some(Next::Exit);
        match self.stage {
            Stage::Preparing => Stage::Surveying,
            Stage::Surveying => Stage::FinishingSteps,
            Stage::FinishingSteps if has_timed_out => Stage::AbortingSteps,
            Stage::FinishingSteps | Stage::AbortingSteps => Stage::AwaitingSubscribers,
            Stage::AwaitingSubscribers => Stage::WindingDown,
            Stage::WindingDown => Stage::AwaitingMerge,
            Stage::AwaitingMerge => Stage::Leaving,
            Stage::Leaving => Stage::Draining,
            Stage::Draining => Stage::Forwarding,
            Stage::Forwarding => Stage::StoppingReminders,
            Stage::StoppingReminders => Stage::HandingOverJobs,
            Stage::HandingOverJobs => Stage::MovingTopics,
            Stage::MovingTopics => Stage::Delivering,
            Stage::Delivering => Stage::ReportingDeliveries,
            Stage::ReportingDeliveries if exits => Stage::AwaitingCalls,
            Stage::ReportingDeliveries | Stage::AwaitingCalls => Stage::Releasing,
            Stage::Releasing => Stage::Stopping,
            Stage::Stopping if exits => Stage::Exiting,
            Stage::Stopping => Stage::Rejoining,
            Stage::Exiting | Stage::Ended => Stage::Ended,
            Stage::Serving | Stage::Rejoining => self.stage,
        }
    }

    fn enter(&mut self, now: Timestamp, stage: Stage, out: &mut Vec<Effect>) {
        self.stage = stage;
        match stage {
            Stage::Preparing => out.push(Effect::BeginTally),
            Stage::Surveying => {
                // Not earlier: a busy runtime may have delayed the driver for longer than a short grace period.
                if let Some(grace) = self.grace_before_rejoin() {
                    self.deadlines = self.deadlines.earliest(Deadlines::new(now, grace, ABORT_TIMEOUT));
                }
                self.end(Activity::Serving);
            }
            Stage::AbortingSteps => self.end(Activity::Steps),
            Stage::Leaving => self.deadlines.limit_forwarding(now),
            Stage::Forwarding => self.end_commits_without_storage(),
            Stage::MovingTopics => {
                self.end(Activity::Steps);
                self.end(Activity::Jobs);
                self.end(Activity::Publishing);
            }
            Stage::ReportingDeliveries => self.end(Activity::Deliveries),
            // Not earlier: grains call while they deactivate, and their tasks look like the application.
            Stage::AwaitingCalls | Stage::Exiting => {
                self.end(Activity::Serving);
                self.end(Activity::Streams);
                self.end(Activity::Calls);
            }
            Stage::Releasing => self.end(Activity::Streams),
            Stage::Stopping => self.halt(deactivation::Cause::Abandoned, out),
            Stage::Serving
            | Stage::FinishingSteps
            | Stage::AwaitingSubscribers
            | Stage::WindingDown
            | Stage::AwaitingMerge
            | Stage::Draining
            | Stage::StoppingReminders
            | Stage::HandingOverJobs
            | Stage::Delivering
            | Stage::Rejoining
            | Stage::Ended => {}
        }
        self.stage_deadline = self.deadline_of_stage(now);
    }

    fn grace_before_rejoin(&self) -> Option<Duration> {
        match self.cause? {
            Cause::Command { grace, .. } => Some(grace),
            Cause::Withdrawal(Fault::Storage) => Some(self.config.grace_without_storage),
            Cause::Withdrawal(Fault::BrokenLink) => Some(BROKEN_LINK_GRACE),
            Cause::Shutdown(_)
            | Cause::Replacement(_)
            | Cause::ImmediateShutdown
            | Cause::Eviction
            | Cause::StorageConflict => None,
        }
    }

    fn deadline_of_stage(&self, now: Timestamp) -> Timestamp {
        let deadlines = self.deadlines;
        match self.stage {
            Stage::Surveying => deadlines.for_survey(now),
            Stage::FinishingSteps => deadlines.for_last_steps(now),
            Stage::AbortingSteps => deadlines.last_steps,
            Stage::AwaitingSubscribers => deadlines.for_subscribers(now),
            Stage::WindingDown => deadlines.for_wind_down(now),
            Stage::AwaitingMerge | Stage::Leaving => deadlines.for_leaving(now),
            // The directory completes this stage when it drops the parcels, unless it is stuck.
            Stage::Draining => self.parcel_deadline().max(now) + STOP_TIMEOUT,
            Stage::Forwarding | Stage::MovingTopics => now + deadlines.forwarding,
            // A grain that is cut off at the end reaches its new owner only after that.
            Stage::HandingOverJobs => deadlines.end + deadlines.forwarding.min(REPORT_TIMEOUT),
            Stage::Delivering => deadlines.end,
            Stage::ReportingDeliveries => now + REPORT_TIMEOUT,
            Stage::AwaitingCalls | Stage::Exiting => self.exit_deadline,
            // Each of their steps has to run, and has its own timeout.
            Stage::StoppingReminders | Stage::Releasing | Stage::Stopping => NEVER,
            Stage::Serving | Stage::Preparing | Stage::Rejoining | Stage::Ended => NEVER,
        }
    }

    fn pending_timeouts(self) -> impl Iterator<Item = (Timestamp, Timeout)> {
        let Deadlines { cut_off, park_flushes, abort_steps, end, abandon, .. } = self.deadlines;
        let is_draining = self.stage == Stage::Draining;
        // Only parcels wait longer. A grain that waited for its commit would keep its callers waiting.
        let is_extended = is_draining && end < abandon;
        let timeouts = [
            (self.stage >= Stage::Draining).then_some((abort_steps, Timeout::End(Activity::Steps))),
            is_draining.then_some((cut_off, Timeout::CutOff(Grains::WithState))),
            is_draining.then_some((park_flushes, Timeout::End(Activity::Flushes))),
            is_extended.then_some((end, Timeout::CutOff(Grains::All))),
            is_extended.then_some((end, Timeout::End(Activity::Commits))),
        ];
        timeouts.into_iter().flatten().filter(move |(_, timeout)| match *timeout {
            Timeout::End(activity) => !self.has_ended(activity),
            Timeout::CutOff(grains) => self.cut_off < Some(grains),
        })
    }

    fn expire(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        for (_, timeout) in self.pending_timeouts().filter(|(at, _)| *at <= now) {
            match timeout {
                Timeout::End(activity) => self.end(activity),
                Timeout::CutOff(grains) => {
                    self.cut_off = Some(grains);
                    out.push(Effect::CutOff(grains));
                }
            }
        }
        if self.stage_deadline <= now {
            self.enter(now, self.following_stage(true), out);
        }
    }

    const fn end(&mut self, activity: Activity) {
        self.ended |= activity.bit();
    }

    const fn has_ended(&self, activity: Activity) -> bool {
        self.ended & activity.bit() != 0
    }

    /// The [bits](Activity::bit) of the activities that have ended.
    #[must_use]
    pub const fn ended(&self) -> u16 {
        self.ended
    }

    /// When [`Input::Timer`] is due, or [`NEVER`].
    #[must_use]
    pub fn next_deadline(&self) -> Timestamp {
        self.pending_timeouts().map(|(at, _)| at).fold(self.stage_deadline, Timestamp::min)
    }

    /// The first cause.
    #[must_use]
    pub const fn cause(&self) -> Option<Cause> {
        self.cause
    }

    /// The cause that has made the node exit, or cut its shutdown short, although the program has not asked for that.
    #[must_use]
    pub const fn exit_cause(&self) -> Option<Cause> {
        self.exit_cause
    }

    /// Why this member withdraws, or why this client follows one.
    #[must_use]
    pub const fn fault(&self) -> Option<Fault> {
        if let Some(Cause::Withdrawal(fault)) = self.cause { Some(fault) } else { None }
    }

    /// `None` without a cause.
    #[must_use]
    pub const fn next(&self) -> Option<Next> {
        self.next
    }

    /// Whether the member that follows hosts grains.
    #[must_use]
    pub const fn next_hosts(&self) -> bool {
        self.hosts
    }

    /// Whether the shutdown is a [`Cause::Replacement`].
    #[must_use]
    pub const fn awaits_successor(&self) -> bool {
        self.awaits_successor
    }

    /// Whether memory waits if its kind has no other host.
    #[must_use]
    pub fn awaits_host(&self) -> bool {
        self.awaits_successor || self.config.keeps_memory && self.next != Some(Next::Exit)
    }

    /// Until when parcels wait for their owners. It may be [`NEVER`].
    #[must_use]
    pub const fn parcel_deadline(&self) -> Timestamp {
        if self.config.keeps_memory { self.exit_deadline } else { self.deadlines.abandon }
    }

    /// The current stage.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// The times of the grace period.
    #[must_use]
    pub const fn deadlines(&self) -> Deadlines {
        self.deadlines
    }
}
