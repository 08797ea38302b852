//! How long the callers of a moving grain wait.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::{Kind, Timing};
use gristmill_testkit::TestCluster;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

struct Gate(Arc<Semaphore>);

#[derive(Default, Clone)]
struct SlowStarter;

#[gristmill::grain(memory, name_type = u32)]
impl SlowStarter {
    #[call(on_activate)]
    async fn start(&mut self, gate: &Gate) {
        drop(gate.0.acquire().await);
    }

    fn ping(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn activating_grain_is_handed_over_without_delay() {
    // The new owner also polls the old one every 500 ms, which can hide a delay at only one of these times.
    for opening in [600, 850].map(Duration::from_millis) {
        let gate = Arc::new(Semaphore::new(0));
        let kind = Kind::with::<SlowStarter>(Gate(Arc::clone(&gate)));
        let mut cluster = TestCluster::builder().members(1).timing(Timing::lan()).kind(kind).start().await;
        let client = cluster.add_client().await;
        let context = cluster.member(client).context();
        let calls = try_join_all((0..32).map(|name| SlowStarterClient::new(context, name).ping()));
        let calls = tokio::spawn(calls);
        sleep(Duration::from_millis(100)).await;

        cluster.add_member().await;
        sleep(opening).await;
        gate.add_permits(1);
        timeout(Duration::from_millis(100), calls).await.expect("the callers still wait").unwrap().unwrap();
    }
}
