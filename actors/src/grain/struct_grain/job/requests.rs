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
            let call = record_of(first).and_then(|step| self.run.lock().journal.overtaking_call(step));
            let Some(call) = call else { return self.overtaken.pop_front() };
            tokio::select! {
                biased;
                request = self.queue.recv() => return request,
                is_polled = Box::pin(self.run.polls_step(call, PROBE_INTERVAL)) => {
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

const fn record_of(queued: &QueuedRequest) -> Option<&Step> {
    if let Request::Record(step) = &queued.request { Some(step) } else { None }
}
