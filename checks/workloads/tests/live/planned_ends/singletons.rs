//! A whole cluster shuts down while its singletons move from member to member.

use std::sync::atomic::{AtomicI64, Ordering};

use futures_util::future::join_all;
use gristmill::{Call, DeactivationReason, Grain, GrainContext, GrainError, Reply};
use gristmill_messages::StableHasher;
use gristmill_testkit::World;
use gristmill_testkit::internal::{run_once, seeds_or};

use super::*;

const SINGLETONS: i64 = 30;

/// Shared by all activations of a test.
#[derive(Clone)]
struct Consumer {
    seed: u64,
    draws: Arc<AtomicI64>,
    /// The activations whose hook has not finished.
    open: Arc<AtomicI64>,
}

impl Consumer {
    fn up_to(&self, millis: u64) -> Duration {
        let draw = self.draws.fetch_add(1, Ordering::Relaxed);
        Duration::from_millis(StableHasher::mix(StableHasher::mix(self.seed).wrapping_add_signed(draw)) % millis)
    }
}

impl Grain for Consumer {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        self.open.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {
        sleep(self.up_to(6_000)).await;
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn shut_down_all(seed: u64) {
    let consumer = Consumer { seed, draws: Arc::default(), open: Arc::default() };
    let prototype = consumer.clone();
    let kind = Kind::new("consumer", move || prototype.clone());
    let kind = (0..SINGLETONS).fold(kind, |kind, name| kind.singleton(name.to_string()));
    let site = Site::new(Form::Trait, Hook::Fail);
    let mut members = Vec::new();
    for host in ["a", "b", "c", "d", "e"] {
        members.push(start(site.without_kinds(host).kind(kind.clone())).await.0);
    }
    // In some runs, singletons are still moving to the last member.
    sleep(consumer.up_to(12_000)).await;

    let shut_down = async |member: &Cluster| {
        sleep(consumer.up_to(3_000)).await;
        member.shutdown(Shutdown::graceful(8 * SECOND)).await
    };
    let results = join_all(members.iter().map(shut_down)).await;
    assert_eq!(consumer.open.load(Ordering::Relaxed), 0, "{results:?}");
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[test]
fn every_hook_runs_if_all_members_shut_down() {
    for seed in seeds_or(3) {
        run_once(World::builder(), seed, async |_| shut_down_all(seed).await);
    }
}
