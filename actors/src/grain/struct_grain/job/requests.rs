//! The order in which a runner sends the requests of its steps.

use std::collections::VecDeque;
use std::time::Duration;

use gristmill_core::transaction::job::{Request, Step};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::grain::struct_grain::shared::run::{QueuedRequest, Run};

/// How long an overtaken record waits for a sign that the function still polls the call.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// First in, first out, except that a record which a call has
/// [overtaken](gristmill_core::transaction::job::Journal::overtaking_call) follows the result of that call.
/// The record of a patch goes first, because a replay could take another for a sign that the job has passed it.
pub(super) struct Requests<'a> {
    run: &'a Run,
    queue: UnboundedReceiver<QueuedRequest>,
    /// Those that were taken from the queue in the search for a patch.
    received: VecDeque<QueuedRequest>,
    overtaken: VecDeque<QueuedRequest>,
}

impl<'a> Requests<'a> {
    pub(super) const fn new(run: &'a Run, queue: UnboundedReceiver<QueuedRequest>) -> Self {
        Self { run, queue, received: VecDeque::new(), overtaken: VecDeque::new() }
    }

    pub(super) async fn next(&mut self) -> Option<QueuedRequest> {
        let run = self.run;
        while let Some(first) = self.overtaken.front() {
            let call = record_of(first).and_then(|step| self.run.lock().journal.overtaking_call(step));
            let Some(call) = call else { return self.overtaken.pop_front() };
            tokio::select! {
                biased;
                request = self.receive() => return request,
                is_polled = Box::pin(run.polls_step(call, PROBE_INTERVAL)) => {
                    if !is_polled {
                        self.stop_waiting();
                    }
                }
            }
        }
        self.receive().await
    }

    pub(super) fn postpone(&mut self, overtaken: QueuedRequest) {
        self.overtaken.push_back(overtaken);
    }

    async fn receive(&mut self) -> Option<QueuedRequest> {
        if self.received.is_empty() {
            let first = self.queue.recv().await?;
            if is_patch(&first) || self.queue.is_empty() {
                return Some(first);
            }
            self.received.push_back(first);
        }
        while let Ok(request) = self.queue.try_recv() {
            if is_patch(&request) {
                return Some(request);
            }
            self.received.push_back(request);
        }
        self.received.pop_front()
    }

    /// The call will not be recorded soon. If that is because it has failed, the next attempt decides its race against
    /// a wait. The result of other work is kept, or that would run again.
    fn stop_waiting(&mut self) {
        self.run.lock().journal.forget_overtaking();
        for request in std::mem::take(&mut self.overtaken) {
            if self.run.is_halted() && record_of(&request).is_some_and(Step::ends_wait) {
                self.run.finish_request();
            } else {
                self.overtaken.push_back(request);
            }
        }
    }
}

fn is_patch(queued: &QueuedRequest) -> bool {
    record_of(queued).and_then(Step::patch_name).is_some()
}

const fn record_of(queued: &QueuedRequest) -> Option<&Step> {
    if let Request::Record(step) = &queued.request { Some(step) } else { None }
}
