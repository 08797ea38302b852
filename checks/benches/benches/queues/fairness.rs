//! One tenant enqueues a large backlog as fast as it can. Until that has drained, another sends ten jobs a second.
//!
//! The latency of such a job is the time from its call to the beginning of its step.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use gristmill::ClusterContext;
use gristmill_benches::{report, resident, setting};
use tokio::time::{interval, sleep};

use crate::await_empty;
use crate::grains::{BATCH, MailerClient, ShopClient};
use crate::work::{self, BEGUN, Mail};

const MAILER: &str = "fairness";
const BULK: Mail = Mail { tenant: 0, milliseconds: 0 };
const URGENT: Mail = Mail { tenant: 1, milliseconds: 0 };

/// How jobs reach their grain.
#[derive(Clone, Copy)]
pub(crate) enum Route {
    /// A change of that grain sends them.
    Direct,
    /// A change of the tenant's own grain sends them.
    Inbox,
}

impl Route {
    async fn send(self, context: &ClusterContext, mail: Mail, copies: u32) {
        match self {
            Self::Direct => MailerClient::new(context, MAILER).enqueue(mail, copies).await,
            Self::Inbox => ShopClient::new(context, mail.tenant.to_string()).send(MAILER.into(), mail, copies).await,
        }
        .unwrap();
    }
}

pub(crate) async fn measure(case: &str, context: &ClusterContext, route: Route) {
    let batches = setting("BACKLOG", 1_000_000) / u64::from(BATCH);
    let jobs = batches * u64::from(BATCH);
    let mailer = MailerClient::new(context, MAILER);
    let began = Instant::now();
    let fill = async {
        for _ in 0..batches {
            route.send(context, BULK, BATCH).await;
        }
        began.elapsed().as_secs_f64()
    };

    let sent = Mutex::new(Vec::new());
    let mut longest_backlog = 0;
    let mut memory = Vec::new();
    let is_probing = AtomicBool::new(true);
    let probe = async {
        let mut ticks = interval(Duration::from_millis(100));
        while begun(BULK) < jobs {
            // The time of the tick, so that a slow call also counts for the jobs that it delays.
            let due = ticks.tick().await.into_std();
            sent.lock().unwrap().push(due);
            route.send(context, URGENT, 1).await;
        }
        is_probing.store(false, SeqCst);
    };
    let mut latencies = Vec::new();
    let watch = async {
        while is_probing.load(SeqCst) || latencies.len() < sent.lock().unwrap().len() {
            while (latencies.len() as u64) < begun(URGENT) {
                latencies.push(sent.lock().unwrap()[latencies.len()].elapsed().as_secs_f64() * 1e3);
            }
            sleep(Duration::from_millis(2)).await;
        }
    };
    let sample = async {
        while begun(BULK) < jobs {
            memory.push(resident() / 1e6);
            longest_backlog = longest_backlog.max(mailer.remaining().await.unwrap());
            sleep(Duration::from_millis(100)).await;
        }
    };
    let (fill_time, ..) = tokio::join!(fill, probe, watch, sample);
    await_empty(&mailer).await;
    let total_time = began.elapsed().as_secs_f64();
    work::check(jobs + latencies.len() as u64);

    latencies.sort_by(f64::total_cmp);
    report(case, "p99 latency of the other tenant's jobs", "ms", vec![latencies[latencies.len() * 99 / 100]]);
    report(case, "latency of the other tenant's jobs", "ms", latencies);
    report(case, "resident memory", "MB", memory);
    report(case, "longest backlog", "jobs", vec![longest_backlog as f64]);
    report(case, "time to send the jobs", "s", vec![fill_time]);
    report(case, "time to send and run them", "s", vec![total_time]);
}

fn begun(mail: Mail) -> u64 {
    BEGUN[mail.tenant as usize].load(SeqCst)
}
