//! The grain with queues. For version 0.1.4 `.ci/update` replaces this file with `unlimited.rs`.

use std::ops::Range;

use gristmill::durable::{ChildError, Job, JobLimit};
use gristmill::{Turn, View};
use gristmill_support::wait::Wait;
use serde::{Deserialize, Serialize};

use crate::node::TIMEOUT;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Mailer {
    is_paused: bool,
    done: Vec<u32>,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, _queue: Option<u32>) -> JobLimit {
        JobLimit::new().concurrency(if self.is_paused { 0 } else { 5 })
    }

    pub(super) fn enqueue(&mut self, turn: &Turn<Self>, numbers: Range<u32>) {
        for number in numbers {
            turn.send(turn.me().deliver(number).queue(number % 3));
        }
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(super) fn done(&self) -> Vec<u32> {
        self.done.clone()
    }

    fn start_parent(&mut self, turn: &Turn<Self>, number: u32) {
        turn.send(turn.me().await_child(number));
    }

    fn queued(&self, view: &View<Self>) -> u64 {
        view.job_count().queued
    }

    async fn deliver(job: &Job<Self>, number: u32) {
        job.update("finish", move |mailer, _| mailer.done.push(number)).await;
    }

    async fn await_child(job: &Job<Self>, number: u32) -> Result<(), ChildError> {
        job.child("mail", MailerClient::new(job, "smtp").deliver(number).queue(7)).await?;
        job.update("finish", move |mailer, _| mailer.done.push(number)).await;
        Ok(())
    }
}

/// Returns when the child is queued behind `number` other jobs.
pub(super) async fn start_child(parent: &MailerClient, mailer: &MailerClient, number: u32) {
    parent.start_parent(number).await.unwrap();
    Wait::up_to(TIMEOUT).becomes(async || mailer.queued().await.unwrap(), u64::from(number) + 1).await;
}
