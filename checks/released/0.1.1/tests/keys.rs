//! The ways in which a program gives a call an idempotency key.

use gristmill::{GrainError, GrainRef};
use gristmill_testkit::TestCluster;

#[gristmill::grain]
pub trait Counter {
    async fn add(&mut self, amount: i64) -> Result<i64, GrainError>;
}

#[derive(Default)]
struct Sum(i64);

impl Counter for Sum {
    async fn add(&mut self, amount: i64) -> Result<i64, GrainError> {
        self.0 += amount;
        Ok(self.0)
    }
}

/// Checks that `keyed` returns a client whose calls have the given key.
async fn deduplicates(keyed: fn(&CounterClient, &str) -> CounterClient) {
    let cluster = TestCluster::builder().kind(Sum::kind(Sum::default)).start().await;
    let counter = CounterClient::new(cluster.member(0).context(), "a");
    for (key, sum) in [("first", 1), ("first", 1), ("second", 2)] {
        assert_eq!(keyed(&counter, key).add(1).await, Ok(sum));
    }
    assert_eq!(counter.add(1).await, Ok(3), "the original client has no key");
}

#[tokio::test(start_paused = true)]
async fn once_is_callable_by_path() {
    deduplicates(|counter, key| CounterClient::once(counter, key)).await;
}

impl CounterClient {
    fn for_order(&self, order: &str) -> Self {
        Self::once(self, format!("order-{order}"))
    }
}

#[tokio::test(start_paused = true)]
async fn once_is_callable_from_an_inherent_method() {
    deduplicates(CounterClient::for_order).await;
}

#[tokio::test(start_paused = true)]
async fn untyped_reference_takes_a_key() {
    deduplicates(|counter, key| gristmill::GrainClient::from_grain(GrainRef::once(counter.grain().clone(), key))).await;
}

/// Imports nothing but the client.
mod named_import {
    use super::CounterClient;

    #[tokio::test(start_paused = true)]
    async fn once_is_a_method() {
        super::deduplicates(|counter, key| counter.once(key)).await;
        super::deduplicates(|counter, key| counter.idempotent().once(key.to_owned())).await;
    }

    fn keyed_call_is_send(counter: std::sync::Arc<CounterClient>) {
        tokio::spawn(async move { counter.once("key").add(1).await });
    }
}

mod glob_import {
    use gristmill::*;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn once_is_a_method_and_a_path() {
        deduplicates(|counter, key| counter.once(key)).await;
        deduplicates(|counter, key| CounterClient::once(counter, key)).await;
    }
}

/// An extension trait makes code generic over clients.
mod extension_trait {
    use gristmill::GrainClient;

    use super::CounterClient;

    trait Keyed {
        fn once(&self, key: &str) -> Self;
    }

    impl Keyed for CounterClient {
        fn once(&self, key: &str) -> Self {
            Self::from_grain(self.grain().clone().once(key))
        }
    }

    fn keyed<C: Keyed>(client: &C, key: &str) -> C {
        client.once(key)
    }

    #[tokio::test(start_paused = true)]
    async fn trait_may_have_a_method_named_once() {
        super::deduplicates(keyed).await;
        super::deduplicates(|counter, key| counter.once(key)).await;
    }
}
