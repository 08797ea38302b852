//! A cluster keeps answering when its database or its CPU is the limit. `--nocapture` prints the figures of each test.

mod atomic;
mod background;
mod calls;
mod cpu;
mod database;
mod grains;
mod load;
mod postponed;
mod within_capacity;

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill::{CallError, ClusterConfigBuilder, ClusterContext, Kind, Timing};
use gristmill_support::wait::Wait;
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use tokio::time::Instant;

use self::database::{Database, Model};
use self::grains::{Counter, CounterClient, SavedCount, Saver as _, Worker, WorkerClient};
use crate::journal::{MINUTE, SECOND};

const MILLISECOND: Duration = Duration::from_millis(1);

type Configure = fn(ClusterConfigBuilder) -> ClusterConfigBuilder;

struct Fixture {
    cluster: TestCluster,
    database: Database,
}

impl Fixture {
    async fn start(model: Model) -> Self {
        Self::start_with(model, TestCluster::builder().kind(Kind::of::<Worker>()), |config| config).await
    }

    /// The model applies from the start, so that no member has ever seen a faster database.
    async fn start_with(model: Model, builder: TestClusterBuilder, configure: Configure) -> Self {
        grains::forget_executions();
        let database = Database::new(model);
        let storage = database.storage();
        let builder = builder.kind(Kind::of::<Counter>()).kind(SavedCount::kind(SavedCount::default));
        let builder = builder.timing(Timing::lan()).configure(move |config| configure(config).storage(storage.clone()));
        Self { cluster: builder.start().await, database }
    }

    fn context(&self) -> &ClusterContext {
        self.cluster.member(0).context()
    }

    fn counter(&self, number: u32) -> CounterClient {
        CounterClient::new(self.context(), number.to_string())
    }

    fn worker(&self, number: u32) -> WorkerClient {
        WorkerClient::new(self.context(), number.to_string())
    }

    /// Waits until this many workers have committed their work, and returns how long that took.
    async fn until_done(&self, workers: u32) -> Duration {
        let began = Instant::now();
        Wait::up_to(5 * MINUTE).every(SECOND / 10).value(async || self.database.done(), |done| *done >= workers).await;
        began.elapsed()
    }
}

/// Makes the calls that prepare a test, few enough at a time to cause no overload.
async fn prepare<T>(count: u32, call: impl AsyncFn(u32) -> Result<T, CallError>) {
    stream::iter(0..count).for_each_concurrent(8, async |number| drop(call(number).await.unwrap())).await;
}
