//! The host of a member, and its current process.

use std::sync::Arc;
use std::time::Duration;

use gristmill::ClusterContext;
use gristmill::monitoring::Unhealthy;
use tokio::task::JoinHandle;

use super::clock::Clock;
use crate::world::history::{Entry, Event, Version};
use crate::world::host::{Host, ProcessId};
use crate::world::node::{Control, Node, Program};
use crate::world::process::{LocalTime, Process};
use crate::world::settings::Settings;
use crate::world::state::{Shared, Task};

/// The time from the exit of a process to the start of the next one.
const RESTART_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Member {
    pub(super) host: Host,
    /// The version of its next process.
    pub(super) version: Version,
    pub(super) clock: Clock,
    pub(super) down_until: Duration,
    shared: Shared,
    starts: u32,
    current: Option<MemberProcess>,
}

struct MemberProcess {
    process: Process,
    main: JoinHandle<()>,
    control: Arc<Control>,
    stalled_until: Duration,
    is_terminating: bool,
    /// See [`Task::sender`].
    senders: Vec<Arc<dyn Send + Sync>>,
}

impl Member {
    pub(super) fn new(number: usize, shared: Shared) -> Self {
        Self {
            host: Host::Member(number),
            version: Version::First,
            clock: Clock::default(),
            down_until: Duration::ZERO,
            shared,
            starts: 0,
            current: None,
        }
    }

    pub(super) const fn is_new(&self) -> bool {
        self.starts == 0
    }

    pub(super) fn process(&mut self) -> Option<&mut Process> {
        self.current.as_mut().map(|current| &mut current.process)
    }

    pub(super) const fn has_input(&self) -> bool {
        matches!(&self.current, Some(current) if !current.process.input.is_empty())
    }

    /// The context of its node, if that has started and is not being terminated.
    pub(super) fn context(&self) -> Option<&ClusterContext> {
        self.current.as_ref().filter(|current| !current.is_terminating)?.control.context.get()
    }

    pub(super) fn has_warmed_up(&self) -> bool {
        self.context().is_some_and(|context| !matches!(context.health(), Err(Unhealthy::WarmingUp)))
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.context().is_some_and(|context| matches!(context.health(), Err(Unhealthy::Fenced(_))))
    }

    pub(super) fn start_process(&mut self, settings: Arc<Settings>, seed: u64, program: Program) {
        let id = ProcessId { host: self.host, restarts: self.starts };
        self.starts += 1;
        self.record(id, Event::Started(self.version));

        let process = Process::new(id, seed, self.shared.clone());
        let control = Arc::<Control>::default();
        let node = Node { shared: self.shared.clone(), settings, process: id };
        let main = process.spawn(Box::pin(node.run_member(program, Arc::clone(&control))));
        self.current = Some(MemberProcess {
            process,
            main,
            control,
            stalled_until: Duration::ZERO,
            is_terminating: false,
            senders: Vec::new(),
        });
    }

    pub(super) fn run(&mut self, true_time: LocalTime) {
        let Some(current) = &mut self.current else { return };
        let now = true_time.monotonic;
        if now < current.stalled_until {
            current.process.skip();
            return;
        }
        current.process.run(self.clock.read(true_time), &mut |_| {});
        if current.main.is_finished() {
            self.end_process();
            self.down_until = now + RESTART_DELAY;
        }
    }

    /// Drops the task if the member is not running.
    pub(super) fn spawn(&mut self, Task { run, sender }: Task) {
        if let Some(current) = &mut self.current
            && let Some(context) = current.control.context.get().cloned()
        {
            current.process.spawn(run(context));
            current.senders.push(sender);
        }
    }

    pub(super) fn stall(&mut self, until: Duration) {
        if let Some(current) = &mut self.current {
            current.stalled_until = current.stalled_until.max(until);
        }
    }

    pub(super) const fn resume(&mut self) {
        if let Some(current) = &mut self.current {
            current.stalled_until = Duration::ZERO;
        }
    }

    /// Asks its process to shut down gracefully.
    pub(super) fn terminate(&mut self) {
        if let Some(current) = &mut self.current {
            current.is_terminating = true;
            current.control.terminate.notify_one();
        }
    }

    pub(super) fn end_process(&mut self) {
        if let Some(MemberProcess { process, control, senders, .. }) = self.current.take() {
            self.record(process.id, Event::Ended);
            process.end(control);
            drop(senders);
        }
    }

    fn record(&self, process: ProcessId, event: Event) {
        let state = &mut *self.shared.lock();
        state.history.push(Entry { at: state.now, process: Some(process), event });
    }
}
