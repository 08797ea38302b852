//! The options of `#[grain]` that migrate a trait grain to a struct grain.

use gristmill::storage::MemoryStorage;
use gristmill::{GrainContext, GrainError, Kind, State};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

#[gristmill::grain]
trait Counter {
    async fn add(&mut self, amount: u64) -> Result<u64, GrainError>;
}

impl Counter for State<u64> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        *self = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self, amount: u64) -> Result<u64, GrainError> {
        self.save(|sum| *sum += amount).await?;
        Ok(**self)
    }
}

macro_rules! counter {
    ($name:ident, $client:ident, $option:ident) => {
        #[derive(Default, Clone, Serialize, Deserialize)]
        struct $name {
            sum: u64,
        }

        impl From<u64> for $name {
            fn from(sum: u64) -> Self {
                Self { sum }
            }
        }

        impl From<$name> for u64 {
            fn from(counter: $name) -> Self {
                counter.sum
            }
        }

        #[gristmill::grain(kind = "counter", client = $client, reads_schema = 2, $option = u64)]
        impl $name {
            #[call(prost = "add")]
            fn old_add(&mut self, amount: u64) -> u64 {
                self.sum += amount;
                self.sum
            }

            #[call(name = "get")]
            fn sum(&self) -> u64 {
                self.sum
            }
        }
    };
}

counter!(Writing, Writer, writes_prost);
counter!(Reading, Reader, reads_prost);

#[tokio::test(start_paused = true)]
async fn state_survives_a_migration_and_its_rollback() {
    let storage = MemoryStorage::new();
    let old = State::<u64>::kind(State::default);
    let versions = [old.clone(), Kind::of::<Writing>(), old, Kind::of::<Reading>(), Kind::of::<Writing>()];
    for (sum, kind) in (1..).zip(versions) {
        let storage = storage.clone();
        let builder = TestCluster::builder().configure(move |config| config.storage(storage.clone()));
        let mut cluster = builder.kind(kind).start().await;
        assert_eq!(CounterClient::new(cluster.member(0).context(), "a").add(1).await, Ok(sum));
        cluster.shutdown(0).await.unwrap();
    }
}
