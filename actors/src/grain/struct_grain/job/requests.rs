//! The order in which a runner sends the requests of its steps.

use std::collections::VecDeque;
use std::time::Duration;

use gristmill_core::transaction::job::Request;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::grain::struct_grain::shared::run::{QueuedRequest, Run};

/// How long an overtaken record waits for a sign that the function still polls a step.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// First in, first out, except that a record which a call has
/// [overtaken](gristmill_core::transaction::job::Journal::is_overtaken) follows the result of that call.
pub(super) struct Requests<'a> {
    run: &'a Run,
    queue: UnboundedReceiver<QueuedRequest>,
    overtaken: VecDeque<QueuedRequest>,
}

impl<'a> Requests<'a> {
    pub(super) const fn new(run: &'a Run, queue: UnboundedReceiver<QueuedRequest>) -> Self {
        Self { run, queue, overtaken: VecDeque::new() }
    }

    pub(super) async fn next(&mut self) -> Option<QueuedRequest> {
        while let Some(first) = self.overtaken.front() {
            if !matches!(&first.request, Request::Record(step) if self.run.lock().journal.is_overtaken(step)) {
                return self.overtaken.pop_front();
            }
            tokio::select! {
                biased;
                request = self.queue.recv() => return request,
                is_polled = Box::pin(self.run.polls_work_within(PROBE_INTERVAL)) => {
                    if !is_polled {
                        self.stop_waiting();
                    }
                }
            }
        }
        self.queue.recv().await
    }

    pub(super) fn postpone(&mut self, overtaken: QueuedRequest) {
        self.overtaken.push_back(overtaken);
    }

    /// The call will not be recorded soon. If that is because it has failed, the next attempt decides the race.
    fn stop_waiting(&mut self) {
        self.run.lock().journal.forget_overtaking();
        if self.run.is_halted() {
            for _ in self.overtaken.drain(..) {
                self.run.finish_request();
            }
        }
    }
}
