//! Carries out faults.

use std::time::{Duration, SystemTime};

use super::clock::Direction;
use super::deploy::Rollout;
use super::supervisor::Supervisor;
use crate::world::database::{Condition, Interruption, Period};
use crate::world::fault::{Action, Fault, SKEW_DURATION};
use crate::world::history::{Event, Version};
use crate::world::host::Host;
use crate::world::state::Shared;

const APPLIED_AT_ONCE: Interruption = Interruption::AppliedAfter(Duration::ZERO);

struct BeginningFault<'a> {
    shared: &'a Shared,
    supervisor: &'a mut Supervisor,
    fault: Fault,
    now: Duration,
}

pub(super) fn begin(fault: Fault, shared: &Shared, supervisor: &mut Supervisor) {
    let now = shared.lock().now;
    shared.lock().record(Event::Fault(fault));
    BeginningFault { shared, supervisor, fault, now }.perform();
}

/// Ends stalls and the faults of the network and the database. Members that are down stay down.
pub(super) fn heal(shared: &Shared, supervisor: &mut Supervisor) {
    let mut state = shared.lock();
    state.network.heal();
    state.database.heal();
    supervisor.faults_until = state.now;
    for member in &mut supervisor.members {
        member.resume();
    }
}

impl BeginningFault<'_> {
    fn perform(mut self) {
        let Fault { action, member, duration, .. } = self.fault;
        let host = Host::Member(member);
        match action {
            Action::Crash => self.crash(member, Interruption::Lost),
            Action::CrashInRealTime => {
                self.crash(member, Interruption::Lost);
                await_next_real_second();
            }
            Action::CrashAfterCommit => self.crash(member, APPLIED_AT_ONCE),
            Action::HostFailure => {
                self.partition_from_members();
                self.partition_from(Host::Client);
                self.crash(member, APPLIED_AT_ONCE);
            }
            Action::CrashAll => {
                for member in 0..self.supervisor.members.len() {
                    self.crash(member, APPLIED_AT_ONCE);
                }
            }
            // `World::may_crash` carries it out, at its own points.
            Action::CallerCrash => {}
            Action::Stall => {
                let until = self.last_for(duration);
                self.supervisor.member(member).stall(until);
            }
            Action::Partition => self.partition_from_members(),
            Action::Disconnect => {
                self.partition_from_members();
                self.partition_from(Host::Client);
                self.degrade_database(Condition::Unreachable, Some(host));
            }
            Action::CutLink => self.shared.lock().network.cut(host, self.fault.peer(), self.last_for(duration)),
            Action::RefuseLink => self.shared.lock().network.refuse(host, self.fault.peer(), self.last_for(duration)),
            Action::RefuseAll => self.refuse_all(),
            Action::HangDataLane => self.shared.lock().network.hang(host, self.fault.peer(), self.last_for(duration)),
            Action::SlowNetwork => self.shared.lock().network.slow_down(host, self.last_for(duration)),
            Action::ResetConnections => self.shared.lock().network.reset_connections(host),
            Action::ClockAhead => self.skew(Direction::Ahead),
            Action::ClockBehind => self.skew(Direction::Behind),
            Action::ClockFast => self.drift(Direction::Ahead),
            Action::ClockSlow => self.drift(Direction::Behind),
            Action::FailedCommit => self.interrupt_commits(host, Interruption::Lost),
            Action::UnacknowledgedCommit => self.interrupt_commits(host, APPLIED_AT_ONCE),
            Action::LateCommit => self.interrupt_commits(host, Interruption::AppliedAfter(duration)),
            Action::UnreliableCommits => self.degrade_database(Condition::UnreliableCommits, Some(host)),
            Action::Outage => self.degrade_database(Condition::Down, None),
            Action::StaggeredOutage => self.stagger_outage(),
            // `State::submit` has begun it, because only the commit names the grain.
            Action::GrainOutage => _ = self.last_for(duration),
            Action::LoseDatabase => self.degrade_database(Condition::Unreachable, Some(host)),
            Action::SlowDatabase => self.degrade_database(Condition::Slow, None),
            Action::LimitedDatabase => self.shared.lock().database.limit_capacity(self.last_for(duration)),
            Action::SlowCommit => self.shared.lock().database.delay_commits(host, self.last_for(duration)),
            Action::BlockedCommits => self.shared.lock().database.block_commits(self.last_for(duration)),
            Action::Restart => self.supervisor.deploy(Rollout::Only(member), None),
            Action::RollingRestart => self.supervisor.deploy(Rollout::RollingFrom(member), None),
            Action::RestartAll => self.supervisor.deploy(Rollout::AllAtOnce, None),
            Action::Canary => self.supervisor.deploy(Rollout::Only(member), Some(Version::Next)),
            Action::RollingUpgrade => self.supervisor.deploy(Rollout::RollingFrom(member), Some(Version::Next)),
            Action::UpgradeAll => self.supervisor.deploy(Rollout::AllAtOnce, Some(Version::Next)),
            Action::RollingRollback => self.supervisor.deploy(Rollout::RollingFrom(member), Some(Version::First)),
            Action::RollbackAll => self.supervisor.deploy(Rollout::AllAtOnce, Some(Version::First)),
            Action::Surge => self.supervisor.deploy(Rollout::SurgeFrom(member), None),
            Action::SurgeUpgrade => self.supervisor.deploy(Rollout::SurgeFrom(member), Some(Version::Next)),
            Action::ScaleOut => self.supervisor.deploy(Rollout::ScaleOut(duration), None),
            Action::ReplaceAll => self.supervisor.deploy(Rollout::ReplaceAll(duration), None),
            Action::CrashLoop => self.supervisor.deploy(Rollout::CrashLoop(duration), None),
            Action::LateNetwork => self.supervisor.deploy(Rollout::LateNetwork(duration), None),
            Action::RecycledAddress => self.supervisor.deploy(Rollout::RecycledAddress(duration), None),
            Action::ForeignSeed => self.supervisor.deploy(Rollout::ForeignSeed, None),
        }
    }

    /// Counts the fault as in effect for this time, and returns its end.
    fn last_for(&mut self, duration: Duration) -> Duration {
        let until = self.now + duration;
        self.supervisor.faults_until = self.supervisor.faults_until.max(until);
        until
    }

    fn crash(&mut self, member: usize, commits: Interruption) {
        self.interrupt_commits(Host::Member(member), commits);
        self.supervisor.downtime_until = self.supervisor.downtime_until.max(self.now + self.fault.duration);
        let member = self.supervisor.member(member);
        self.shared.lock().network.lose_output(member.host);
        member.end_process();
        member.down_until = member.down_until.max(self.now + self.fault.duration);
    }

    fn partition_from_members(&mut self) {
        for other in 0..self.supervisor.members.len() {
            if other != self.fault.member {
                self.partition_from(Host::Member(other));
            }
        }
    }

    fn partition_from(&mut self, other: Host) {
        let host = Host::Member(self.fault.member);
        let until = self.last_for(self.fault.duration);
        let mut state = self.shared.lock();
        state.network.cut(host, other, until);
        state.network.cut(other, host, until);
    }

    fn refuse_all(&mut self) {
        let host = Host::Member(self.fault.member);
        let until = self.last_for(self.fault.duration);
        let network = &mut self.shared.lock().network;
        let all = self.supervisor.members.iter().map(|member| member.host).chain([Host::Client]);
        for other in all.filter(|other| *other != host) {
            network.refuse(host, other, until);
            network.refuse(other, host, until);
        }
    }

    fn skew(&mut self, direction: Direction) {
        let until = self.last_for(SKEW_DURATION);
        self.supervisor.member(self.fault.member).clock.skew(direction, self.fault.duration, until);
        if matches!(direction, Direction::Ahead) {
            // What the member has scheduled in the meantime is late by the offset.
            self.last_for(SKEW_DURATION + self.fault.duration);
        }
    }

    fn drift(&mut self, direction: Direction) {
        let until = self.last_for(self.fault.duration);
        self.supervisor.member(self.fault.member).clock.drift(direction, self.now..until);
    }

    fn interrupt_commits(&self, host: Host, how: Interruption) {
        let state = &mut *self.shared.lock();
        state.database.interrupt_commits(self.now, host, how, &mut state.history);
    }

    /// The fault's member and the client regain the database last.
    fn stagger_outage(&mut self) {
        self.degrade_database(Condition::Down, Some(Host::Member(self.fault.member)));
        self.degrade_database(Condition::Down, Some(Host::Client));

        let state = &mut *self.shared.lock();
        for other in (0..state.hosts_in_use()).filter(|other| *other != self.fault.member) {
            let host = Host::Member(other);
            let duration = state.database.shorten_outage(self.fault.duration);
            state.database.degrade(Period { condition: Condition::Down, host: Some(host), until: self.now + duration });
            state.note(format!("for {host}, the outage lasts {duration:?}"));
        }
    }

    fn degrade_database(&mut self, condition: Condition, host: Option<Host>) {
        let until = self.last_for(self.fault.duration);
        self.shared.lock().database.degrade(Period { condition, host, until });
    }
}

/// `SystemTime::now` cannot be simulated. A job that reads it in whole seconds between its steps would get the same
/// value in its replay, which follows within milliseconds of real time.
fn await_next_real_second() {
    let fraction = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
    std::thread::sleep(Duration::from_secs(1) - Duration::from_nanos(fraction.into()));
}
