//! The limits and timeouts of a kind, and the memory budget, in virtual time.

use std::num::NonZeroUsize;

use gristmill::durable::DurableCallStatus;
use gristmill::hosting::DeactivationReason;
use gristmill_testkit::TestCluster;

use super::van::*;
use crate::becomes;

#[tokio::test(start_paused = true)]
async fn durable_work_is_concurrent_unless_it_is_limited() {
    let cases = [(None, ["begin", "begin", "end", "end"]), (NonZeroUsize::new(1), ["begin", "end", "begin", "end"])];
    for (limit, lines) in cases {
        for is_job in [false, true] {
            let log = Log::default();
            let kind = if is_job {
                log.kind().max_concurrent_jobs(limit)
            } else {
                log.kind().max_concurrent_durable_calls(limit)
            };
            let (cluster, _) = start(kind).await;
            for name in ["a", "b"] {
                let van = VanClient::new(cluster.member(0).context(), name);
                let send = if is_job { van.send_job() } else { van.send_call() };
                send.await.unwrap();
            }
            becomes(async || log.lines(), lines).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn job_times_out_and_then_ends_without_a_removed_step() {
    let log = Log::default();
    let mut cluster = TestCluster::builder().members(1).start().await;
    let context = cluster.member(0).context().clone();
    let failing = async || context.durable_calls(DurableCallStatus::Failing).page(10).await.unwrap().calls.len();
    let first = cluster.add_member_with(|config| config.kind(log.kind().step_timeout(SECOND))).await;
    cluster.settled().await;
    VanClient::new(&context, "van").send_job().await.unwrap();
    becomes(async || log.lines(), ["begin", "begin"]).await;
    becomes(&failing, 1).await;
    cluster.shutdown(first).await.unwrap();

    let next = Log { is_next_version: true, ..Log::default() };
    cluster.add_member_with(|config| config.kind(next.kind().hold_diverged_jobs(true))).await;
    becomes(async || next.lines(), ["begin", "end"]).await;
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(failing().await, 0);
}

#[tokio::test(start_paused = true)]
async fn deactivation_timeout_stops_a_running_turn() {
    let log = Log::default();
    let (cluster, van) = start(log.kind().deactivation_timeout(SECOND)).await;
    van.send_call().await.unwrap();
    becomes(async || log.lines(), ["begin"]).await;
    cluster.member(0).context().grain(("van", "van")).deactivate().await.unwrap();
    becomes(async || log.lines(), ["begin", "begin", "end"]).await;
}

#[tokio::test(start_paused = true)]
async fn memory_budget_deactivates_grains_without_a_loss() {
    let log = Log::default();
    let builder = TestCluster::builder().members(1).kind(log.kind());
    let cluster = builder.configure(|config| config.memory_budget(20_000)).start().await;
    let vans = Vec::from_iter((0..20).map(|name| VanClient::new(cluster.member(0).context(), name.to_string())));
    for van in &vans {
        van.advance().await.unwrap();
    }
    becomes(async || log.reasons.lock().unwrap().contains(&DeactivationReason::MemoryPressure), true).await;
    for van in &vans {
        assert_eq!(van.position().await, Ok(1));
    }
}
