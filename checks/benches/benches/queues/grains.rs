//! The grain with a queue for each tenant, and one that sends jobs to it.

use std::time::Duration;

use gristmill::durable::{Job, JobLimit};
use gristmill::{Turn, View};

use crate::work::{self, CONCURRENCY, Mail};

/// The number of jobs that one turn sends.
pub(crate) const BATCH: u32 = 1_000;

#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Mailer {
    is_paused: bool,
    is_paced: bool,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, tenant: Option<u32>) -> JobLimit {
        match tenant {
            None if self.is_paused => JobLimit::new().concurrency(0),
            None if self.is_paced => JobLimit::new().rate(50, Duration::from_secs(1)).concurrency(2),
            None => JobLimit::new(),
            Some(_) => JobLimit::new().concurrency(CONCURRENCY),
        }
    }

    pub(crate) fn enqueue(&mut self, turn: &Turn<Self>, mail: Mail, copies: u32) {
        for _ in 0..copies {
            turn.send(turn.me().deliver(mail).queue(mail.tenant));
        }
    }

    pub(crate) fn enqueue_each(&mut self, turn: &Turn<Self>, mails: Vec<Mail>) {
        for mail in mails {
            self.enqueue(turn, mail, 1);
        }
    }

    pub(crate) fn set_paced(&mut self, is_paced: bool) {
        self.is_paced = is_paced;
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(crate) fn remaining(&self, view: &View<Self>) -> u64 {
        view.job_count().total()
    }

    async fn deliver(job: &Job<Self>, mail: Mail) {
        let send = |_| async move {
            work::send(mail).await;
            Ok(())
        };
        job.step("send", send).await;
    }
}

#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Shop;

#[gristmill::grain]
impl Shop {
    pub(crate) fn send(&mut self, turn: &Turn<Self>, mailer: String, mail: Mail, copies: u32) {
        for _ in 0..copies {
            turn.send(MailerClient::new(turn, &mailer).deliver(mail).queue(mail.tenant));
        }
    }
}
