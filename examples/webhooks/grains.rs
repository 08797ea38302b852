//! The two grains. Each is the queue of its jobs, and limits one resource.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use gristmill::durable::{Job, JobLimit};
use gristmill::{Turn, View};

use crate::internet::Internet;

/// A customer's server, named by its host.
#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Endpoint {
    is_paused: bool,
}

#[gristmill::grain]
impl Endpoint {
    #[call(job_limit)]
    fn limit(&self) -> JobLimit {
        JobLimit::new().concurrency(if self.is_paused { 0 } else { 5 })
    }

    pub(crate) fn notify(&mut self, turn: &Turn<Self>, event: u32) {
        turn.send(turn.me().deliver(event));
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(crate) fn undelivered(&self, view: &View<Self>) -> u64 {
        view.job_count().total()
    }

    async fn deliver(job: &Job<Self>, internet: &Internet, event: u32) {
        job.step("post", |_| internet.post(job.name(), event)).await;
    }
}

/// The mail provider that all tenants share. Each tenant has a queue.
#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Provider {
    sent: BTreeMap<String, u64>,
}

#[gristmill::grain]
impl Provider {
    #[call(job_limit)]
    fn limit(&self, tenant: Option<String>) -> JobLimit {
        match tenant {
            None => JobLimit::new().rate(50, Duration::from_secs(1)),
            Some(_) => JobLimit::new(),
        }
    }

    pub(crate) fn send(&mut self, turn: &Turn<Self>, tenant: String, campaign: String, readers: Range<u32>) {
        for reader in readers {
            turn.send(turn.me().mail(tenant.clone(), reader).queue(&tenant).named(&campaign));
        }
    }

    pub(crate) fn cancel(&mut self, turn: &Turn<Self>, campaign: String) {
        turn.cancel_named(&campaign);
    }

    /// The numbers of sent and of remaining mails.
    pub(crate) fn progress(&self, view: &View<Self>, tenant: String) -> (u64, u64) {
        (self.sent.get(&tenant).copied().unwrap_or(0), view.job_count_in(tenant).total())
    }

    async fn mail(job: &Job<Self>, internet: &Internet, tenant: String, reader: u32) {
        job.step("send", |_| internet.post(job.name(), reader)).await;
        job.update("count", |provider, _| *provider.sent.entry(tenant).or_default() += 1).await;
    }
}
