//! Runs the scheduled tasks that are due, and compensates for local stalls.

use core::time::Duration;

use super::Membership;
use crate::membership::context::Task;
use crate::membership::protocol::event::{Event, Evidence};

impl Membership {
    pub(super) fn run_due_tasks(&mut self) {
        self.compensate_for_stall();
        while let Some(task) = self.cx.timers.pop_due(self.cx.now) {
            self.run_task(task);
        }
    }

    fn run_task(&mut self, task: Task) {
        match task {
            Task::ProbeTimeout(sequence) => {
                let finding = self.detector.ask_helpers(sequence, Evidence::ProbeUnanswered, &mut self.cx);
                self.apply_finding(finding);
            }
            Task::ProbeEnd(sequence) => {
                let finding = self.detector.failed(sequence, &mut self.cx);
                self.apply_finding(finding);
            }
            Task::RelayTimeout(sequence) => self.detector.relay_timed_out(sequence, &mut self.cx),
            Task::Suspicion(member) => self.suspicion_expired(member),
            Task::Expire(member) => self.changed |= self.tombstones.expire(member, &mut self.cx),
            Task::Probe => {
                self.suspicions.update_breaker(&mut self.cx);
                self.isolation.listen(&self.detector, &mut self.cx);
                self.detector.probe_next(&mut self.cx);
            }
            Task::Watch => self.watch(),
            Task::Confirm => self.partition.request_confirmations(&mut self.cx),
            Task::Lease => {
                if let Err(fence) = self.lease.due(&self.partition, &mut self.detector, &mut self.cx) {
                    self.fence(fence);
                }
            }
            Task::Gossip => self.cx.gossip(),
            // Collected changes, withheld kinds and the lease are published after this input.
            Task::Topology | Task::WarmUp | Task::Resume => {}
            Task::JoinRetry => self.joining.retry(&mut self.cx),
            Task::JoinDeadline => {
                let progress = self.witness_deadline().unwrap_or_else(|| self.joining.deadline(&mut self.cx));
                self.progress(progress);
            }
            Task::Form => {
                let progress = self.joining.form_due(&mut self.cx);
                self.progress(progress);
            }
            Task::Contact => {
                self.cx.timers.schedule(Task::Contact, self.cx.now + self.cx.config.contact_interval);
                if self.volunteers() {
                    self.joining.contact(&mut self.cx);
                }
            }
            Task::Witness => self.witness_tick(),
            Task::Motion => self.act_on_roster(),
            Task::Linger if self.witnessed.as_ref().is_some_and(|it| it.witness.is_deregistering(&self.cx)) => {
                self.cx.timers.schedule(Task::Linger, self.cx.now + self.cx.config.witness_interval());
            }
            Task::Linger => {
                self.stop();
                self.cx.out.event(Event::Left);
            }
        }
    }

    /// A timer that fires late shows that this process has stalled.
    fn compensate_for_stall(&mut self) {
        let cx = &self.cx;
        let late = cx.timers.lateness(cx.now);
        if late >= cx.config.probe_timeout / 2 {
            let timeouts = late.as_nanos() / cx.config.probe_timeout.as_nanos().max(1);
            self.detector.degrade_health(u32::try_from(timeouts).unwrap_or(u32::MAX).saturating_add(1));
        }
        if late >= cx.config.probe_timeout {
            self.postpone(late + self.cx.config.probe_timeout);
        }
    }

    /// Extends the timeouts after a local stall, because answers may be waiting unread.
    fn postpone(&mut self, by: Duration) {
        self.cx.timers.postpone(by, |task| {
            matches!(task, Task::ProbeTimeout(_) | Task::ProbeEnd(_) | Task::RelayTimeout(_) | Task::Suspicion(_))
                || matches!(task, Task::JoinDeadline | Task::Form | Task::Expire(_))
        });
        self.suspicions.postpone(by);
        self.isolation.postpone(by);
        self.postpone_witness(by);
    }

    fn watch(&mut self) {
        if !self.cx.may_run_grains() {
            return;
        }
        match self.partition.watch(&self.suspicions, &mut self.cx) {
            Ok(unreachable) => {
                for member in unreachable {
                    let finding = self.detector.probe_indirectly(member, Evidence::ProbeUnanswered, &mut self.cx);
                    self.apply_finding(finding);
                }
            }
            Err(fence) => self.fence(fence),
        }
    }
}
