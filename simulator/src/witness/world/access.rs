//! Members that check their access to the database, and withdraw if only the others have it.

use std::time::Duration;

use gristmill_core::Timestamp;
use gristmill_core::membership::witness::AccessCheck;
use gristmill_core::membership::{Input, Phase};

use super::{Process, RESTART_DELAY, Step, World};
use crate::model::host::Host;
use crate::witness::plan::Plan;

/// The grains of a member that withdraws wait for the database, and use up their grace period.
const GRACE: Duration = Duration::from_secs(1);

impl World {
    pub(super) fn begin_access_check(&mut self, number: usize) {
        let Process { host, access, machine, .. } = &self.processes[number];
        if self.hosts[host.0].process != Some(number) || machine.phase() != Phase::Up {
            return;
        }
        let has_succeeded = self.reaches(*host, Plan::DATABASE);
        // A read on a broken link fails at once, or hangs.
        let hangs = !has_succeeded && self.trace.is_multiple_of(2);
        let duration = if hangs { access.timeout() } else { Duration::ZERO };
        let clock = self.hosts[host.0].clock;
        let began = clock.at(self.now);
        self.after(clock.real(duration), Step::EndAccessCheck { process: number, began, has_succeeded });
    }

    pub(super) fn end_access_check(&mut self, number: usize, began: Timestamp, has_succeeded: bool) {
        let host = self.processes[number].host;
        let clock = self.hosts[host.0].clock;
        let now = clock.at(self.now);
        self.processes[number].access.checked(AccessCheck { began, ended: now, has_succeeded });
        if self.should_withdraw(&self.processes[number], now) {
            self.log(|_| format!("{host}.{number} withdraws"));
            self.processes[number].has_withdrawn = true;
            self.feed(number, Input::Leave);
            self.after(GRACE, Step::Feed(number, Input::Drained));
            return;
        }
        let next = began + self.processes[number].access.interval();
        self.after(clock.real(next.since(now)), Step::BeginAccessCheck(number));
    }

    /// Starts the successor of a member that has withdrawn, once its host reaches the database.
    pub(super) fn start_with_access(&mut self, host: Host) {
        if self.reaches(host, Plan::DATABASE) {
            self.start(host);
        } else {
            self.after(RESTART_DELAY, Step::StartWithAccess(host));
        }
    }

    fn should_withdraw(&self, process: &Process, now: Timestamp) -> bool {
        if !process.access.is_lost(now) || !process.machine.is_witness_in_charge() {
            return false;
        }
        let mut stable = process.machine.active();
        stable.retain(|member| {
            let peer = self.running().find(|peer| peer.machine.me().id() == member.id);
            peer.is_some_and(|peer| self.reaches(process.host, peer.host) && self.reports_stable_access(peer))
        });
        process.access.should_withdraw(now, &[], &stable)
    }

    fn reports_stable_access(&self, process: &Process) -> bool {
        let now = self.hosts[process.host.0].clock.at(self.now);
        process.machine.phase() == Phase::Up && process.access.is_stable(now)
    }

    fn reaches(&self, from: Host, to: Host) -> bool {
        self.connects(from, to) && self.hosts[to.0].stalled_until <= self.now
    }
}
