//! What write-behind grains log. `checks/workloads/tests/live/` tests their rules.

use gristmill::storage::StorageError;
use gristmill::{GrainClient as _, Kind, Turn};
use gristmill_support::log::{capture_log, count_logged};
use tokio::time::sleep;

use crate::{SECOND, becomes, builder, stored};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Sensor {
    frequency: f64,
}

#[gristmill::grain]
impl Sensor {
    #[call(write_behind)]
    fn measure(&mut self, period: f64) {
        self.frequency = 1.0 / period;
    }

    fn reset(&mut self, _turn: &Turn<Self>) {
        self.frequency = 0.0;
    }
}

#[tokio::test(start_paused = true)]
async fn failing_turns_do_not_flood_the_log_in_an_outage() {
    capture_log();
    let cluster = builder().members(1).kind(Kind::of::<Sensor>()).start().await;
    let sensor = SensorClient::new(cluster.member(0).context(), "a");
    sensor.measure(1.0).await.unwrap();
    becomes(async || stored(&cluster, SensorClient::KIND, "a").await.is_some(), true).await;
    cluster.storage().before(async |_| Err(StorageError::Unavailable("injected".into())));
    sleep(10 * SECOND).await;

    // The grain stays active, so its calls fail without a backoff.
    for _ in 0..1_000 {
        sensor.reset().await.unwrap_err();
    }
    let warnings = count_logged("a turn failed because");
    assert!((1..100).contains(&warnings), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn drain_that_loses_changes_is_not_called_graceful() {
    capture_log();
    let cluster = builder().members(2).kind(Kind::of::<Sensor>()).start().await;
    let context = cluster.member(0).context();
    let grain = cluster.owned_by(1, SensorClient::KIND).next().unwrap();
    // JSON cannot hold the result.
    SensorClient::new(context, grain.identity).measure(0.0).await.unwrap();

    context.operator("test").drain(cluster.member(1).context().id()).await.unwrap();
    assert_eq!(count_logged("was not drained gracefully"), 1);
}
