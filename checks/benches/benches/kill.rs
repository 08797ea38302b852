//! Failover time: from killing a process until all other members have assigned new owners to its grains.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::time::{Duration, Instant};

use gristmill::{ClusterContext, Kind, MemberId};
use gristmill_benches::{NumberGrain, OtherProcess, argument, repetitions, report, run, say, start_member, wanted};
use gristmill_support::wait::{TIMEOUT, Wait};

async fn start(seeds: &[&str]) -> ClusterContext {
    start_member(Kind::new("number", NumberGrain::default), "127.0.0.1:0", seeds).await.1
}

async fn victim(seed: String) {
    let context = start(&[&seed]).await;
    say(context.id());
    std::future::pending::<()>().await;
}

/// Waits until all `members` consider `owner` an owner of grains, or until none does.
async fn until(members: &[ClusterContext], owner: MemberId, owns: bool) {
    let knows = |context: &ClusterContext| context.topology().member(owner).is_some();
    let all_agree = || async { members.iter().all(|context| knows(context) == owns) };
    Wait::up_to(TIMEOUT).every(Duration::from_millis(1)).becomes(all_agree, true).await;
}

async fn kill(size: usize) {
    let mut members = vec![start(&[]).await];
    let seed = members[0].address().to_string();
    for _ in 2..size {
        members.push(start(&[&seed]).await);
    }
    let mut known_after = Vec::new();
    for _ in 0..repetitions() {
        let seed = seed.clone();
        let process = tokio::task::spawn_blocking(move || OtherProcess::start(&seed)).await.unwrap();
        let victim = process.said.parse().unwrap();
        until(&members, victim, true).await;
        // Dropping the process kills it.
        let killed = Instant::now();
        tokio::task::spawn_blocking(|| drop(process)).await.unwrap();
        until(&members, victim, false).await;
        known_after.push(killed.elapsed().as_secs_f64() * 1e3);
    }
    report(format_args!("kill in {size}"), "known to all", "ms", known_after);
}

fn main() {
    if let Some(seed) = argument() {
        return run(victim(seed));
    }
    run(async {
        for size in [3, 5, 10] {
            if wanted(&format!("kill in {size} ")) {
                kill(size).await;
            }
        }
    });
}
