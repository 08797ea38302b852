//! Starts and aborts the attempts of jobs and hands them over, as the supervisor of `gristmill` does.

use gristmill_core::transaction::job::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Heartbeat, JobId, Message, Request};
use rand::RngExt as _;

use super::World;
use crate::simulation::transactions::Defect;
use crate::simulation::transactions::host::{Future, Host, Output, PendingHeartbeat, Run, RunPhase, Supervisor};
use crate::simulation::transactions::reads::State;

/// How long running steps continue while their grain cannot be reached.
const MAX_UNREACHABLE: u64 = 10 * 60 * 1_000;

impl World {
    /// Runs the supervisor of an activation and its attempts until all of them have to wait.
    pub(super) fn run_jobs(&mut self, cell: usize) {
        let Some(mut host) = self.jobs.hosts.remove(&cell) else { return };
        loop {
            for run in host.runs.values_mut() {
                self.run_attempt(cell, host.me, run);
            }
            let Some(next) = self.supervise(cell, &mut host) else { break };
            host.supervisor = next;
        }
        let is_supervised = !matches!(host.supervisor, Supervisor::Unstarted | Supervisor::Stopped);
        if is_supervised || self.cells[cell].machine.is_some() {
            self.jobs.hosts.insert(cell, host);
        }
    }

    /// Returns `None` if the supervisor has to wait.
    fn supervise(&mut self, cell: usize, host: &mut Host) -> Option<Supervisor> {
        let is_leaving = self.processes[self.cells[cell].process].is_leaving;
        if is_leaving && host.grace.is_none() && !self.jobs.oracle.is_fault_free {
            let grace = self.random.random_range(0..20_000);
            host.grace = Some(self.sleep(cell, grace));
        }
        Some(match host.supervisor {
            Supervisor::Unstarted | Supervisor::Stopped => return None,
            Supervisor::Reading(_) | Supervisor::Watching { .. }
                if is_leaving || self.cells[cell].machine.is_none() =>
            {
                self.hand_over(cell, host)
            }
            Supervisor::Reading(read) if self.has(Defect::EarlyJob) && !self.is_ready(read) && host.runs.is_empty() => {
                self.plan(cell, host, self.snapshot(cell)?)
            }
            Supervisor::Reading(read) => match self.snapshot_of(cell, read)? {
                Some(state) => self.plan(cell, host, state),
                None => self.hand_over(cell, host),
            },
            Supervisor::Watching { revision, wake_up: Some(reply), timer } => match self.output(reply)? {
                Output::Reply(Ok(_)) => Supervisor::Reading(self.read_snapshot(cell)),
                _ => Supervisor::Watching { revision, wake_up: None, timer },
            },
            Supervisor::Watching { revision, wake_up: None, timer } => {
                let is_due = self.has_changed(cell, revision) || timer.is_some_and(|timer| self.is_ready(timer));
                if !is_due && !forget(host) {
                    return None;
                }
                Supervisor::Reading(self.read_snapshot(cell))
            }
            Supervisor::HandingOver(timer) => self.continue_handover(cell, host, timer)?,
        })
    }

    /// Returns `None` if no heartbeat is due.
    fn continue_handover(&mut self, cell: usize, host: &mut Host, timer: Future) -> Option<Supervisor> {
        let answered: Vec<_> = host.heartbeats.extract_if(.., |heartbeat| self.is_ready(heartbeat.reply)).collect();
        for PendingHeartbeat { reply, is_last } in answered {
            match self.output(reply) {
                Some(Output::Reply(Ok(_))) if is_last => return Some(Supervisor::Stopped),
                Some(Output::Reply(Ok(lost))) => {
                    host.reached = self.now;
                    abort(host, &lost);
                }
                _ => {}
            }
        }
        if host.grace.is_some_and(|grace| self.is_ready(grace)) {
            for run in host.runs.values_mut() {
                run.phase = RunPhase::Ended;
            }
        }

        let has_ended_attempts = forget(host);
        if has_ended_attempts || self.is_ready(timer) { Some(self.send_heartbeat(cell, host)) } else { None }
    }

    fn plan(&mut self, cell: usize, host: &mut Host, state: State) -> Supervisor {
        let running = host.runs.keys().cloned().collect();
        let now = self.clock(self.cells[cell].process);
        let is_alive = |id| self.processes.iter().any(|process| process.id == id);
        let plan = host.runners.plan(&self.jobs.tables[state.jobs], &running, now, &is_alive);
        self.log(|| format!("cell {cell} has {plan:?}"));
        abort(host, &plan.abort);
        for job in plan.start {
            let position = self.jobs.tables[state.jobs].get(&job).map(|(_, position)| position).unwrap_or_default();
            host.runs.insert(job.clone(), self.start_attempt(cell, job, position));
        }
        let wake_up = plan.needs_wake_up.then(|| self.send_message(cell, &Message::default()));
        let timer = plan.next.map(|next| self.sleep(cell, next - now));
        Supervisor::Watching { revision: state.revision, wake_up, timer }
    }

    fn hand_over(&mut self, cell: usize, host: &mut Host) -> Supervisor {
        self.log(|| format!("cell {cell} hands over its jobs"));
        host.reached = self.now;
        for run in host.runs.values_mut() {
            run.halt(None);
        }
        if self.has(Defect::AbortOnMove) {
            host.runs.clear();
        }
        // Otherwise a heartbeat would activate a grain that was deactivated because it is idle.
        let is_needed = host.has_claims || host.runs.values().any(Run::is_busy);
        host.sends_heartbeats = is_needed && !self.has(Defect::NoHeartbeat);
        self.send_heartbeat(cell, host)
    }

    fn send_heartbeat(&mut self, cell: usize, host: &mut Host) -> Supervisor {
        let is_last = host.runs.is_empty();
        // After the silence, the next activation takes the jobs without a last heartbeat.
        let timeout = if is_last { HEARTBEAT_TIMEOUT } else { MAX_UNREACHABLE };
        let is_over = if host.sends_heartbeats { self.now - host.reached > timeout } else { is_last };
        if is_over {
            host.runs.clear();
            return Supervisor::Stopped;
        }
        if host.sends_heartbeats {
            let request = Some(Request::Heartbeat(Heartbeat { running: host.runs.keys().cloned().collect() }));
            let reply = self.send_message(cell, &Message { runner: host.me, request, ..Message::default() });
            host.heartbeats.push(PendingHeartbeat { reply, is_last });
        }
        Supervisor::HandingOver(self.sleep(cell, HEARTBEAT_INTERVAL))
    }
}

fn abort(host: &mut Host, jobs: &[JobId]) {
    for run in host.runs.values_mut().filter(|run| jobs.contains(&run.id)) {
        run.phase = RunPhase::Ended;
    }
}

/// Forgets the attempts that have ended. Returns whether there were any.
fn forget(host: &mut Host) -> bool {
    host.runs.extract_if(.., |_, run| run.phase == RunPhase::Ended).count() > 0
}
