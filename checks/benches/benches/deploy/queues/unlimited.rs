//! Replaces `mailer.rs` in the build of 0.1.4, which has neither limits nor children.

use std::ops::Range;

use gristmill::Turn;
use gristmill::durable::Job;
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Mailer {
    is_paused: bool,
    done: Vec<u32>,
}

#[gristmill::grain]
impl Mailer {
    pub(super) fn enqueue(&mut self, turn: &Turn<Self>, numbers: Range<u32>) {
        for number in numbers {
            turn.send(turn.me().deliver(number));
        }
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(super) fn done(&self) -> Vec<u32> {
        self.done.clone()
    }

    async fn deliver(job: &Job<Self>, number: u32) {
        job.update("finish", move |mailer, _| mailer.done.push(number)).await;
    }
}

pub(super) async fn start_child(_: &MailerClient, _: &MailerClient, _: u32) {
    unreachable!("this build has no child jobs")
}
