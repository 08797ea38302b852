//! The client that generates the load, and the sums that its calls must have stored.
//!
//! It is a node of its own, because the calls that a leaving member itself makes may fail.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill::{CallError, Cluster, ClusterActor, ClusterContext, Shutdown};
use rand::{random, random_range};
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::member::{Counter, CounterClient, KIND};
use crate::database::Database;
use crate::load::{OPERATION_TIMEOUT, wait_for_start};
use crate::node;

/// The calls in flight while all grains are changed or read.
const IN_FLIGHT: usize = 1_000;

pub(super) struct Client {
    cluster: Cluster,
    context: ClusterContext,
    increments: Vec<Increments>,
}

/// Those of one grain, whose sum lies between these numbers. They are equal unless a call is in flight or has failed.
#[derive(Default, Clone)]
struct Increments {
    answered: Cell<u32>,
    sent: Cell<u32>,
}

/// The calls of one period.
#[derive(Default)]
pub(super) struct Calls {
    pub(super) latencies: Vec<Duration>,
    pub(super) failures: Vec<String>,
}

impl Client {
    pub(super) async fn start(url: &str, grains: usize) -> Self {
        let (cluster, context) = ClusterActor::start_client(node::config(url).await.build().unwrap()).await.unwrap();
        Self { cluster, context, increments: vec![Increments::default(); grains] }
    }

    /// Stores and activates all grains.
    pub(super) async fn change_all(&self) {
        let change = async |grain| {
            assert_eq!(self.grain(grain).increment().deadline(OPERATION_TIMEOUT).await.unwrap(), 1);
            self.increments[grain].sent.set(1);
            self.increments[grain].answered.set(1);
        };
        self.for_all(&change).await;
    }

    pub(super) async fn read_all(&self) {
        let read = async |grain| self.check(grain, self.grain(grain).sum().deadline(OPERATION_TIMEOUT).await.unwrap());
        self.for_all(&read).await;
    }

    /// An open loop of `rate` calls per second to random grains: half keyed changes, and half reads. They have the
    /// default deadline, which bounds the number in flight, and only the library retries them.
    pub(super) async fn run(&self, rate: u32, has_ended: &Cell<bool>) -> Calls {
        let began = Instant::now();
        let calls = RefCell::new(Calls::default());
        let schedule =
            async |number: u32| (number, wait_for_start(began + Duration::from_secs(number.into()) / rate).await);
        let call = async |(number, start): (u32, Instant)| {
            let grain = random_range(0..self.increments.len());
            let result = if number.is_multiple_of(2) { self.change(grain).await } else { self.read(grain).await };
            let mut calls = calls.borrow_mut();
            calls.latencies.push(start.elapsed());
            calls.failures.extend(result.err().map(|error| error.to_string()));
        };
        stream::iter((0..).take_while(|_| !has_ended.get())).then(&schedule).for_each_concurrent(None, &call).await;
        calls.take()
    }

    /// Compares the sums in the database with the increments.
    pub(super) async fn check_stored(&self, database: &Database) {
        let states = "SELECT identity::BIGINT, data FROM gristmill_state WHERE kind = $1";
        let rows = database.server.session.query(states, &[&KIND]).await.unwrap();
        assert_eq!(rows.len(), self.increments.len(), "the number of stored grains");
        for row in rows {
            let state: Counter = serde_json::from_slice(row.get(1)).unwrap();
            self.check(row.get::<_, i64>(0).try_into().unwrap(), state.sum);
        }
    }

    pub(super) async fn stop(self) {
        self.cluster.shutdown(Shutdown::immediate()).await.unwrap();
    }

    async fn for_all<F: Future<Output = ()>>(&self, call: impl Fn(usize) -> F) {
        // Otherwise each call would be polled repeatedly once this task has used up its Tokio budget.
        unconstrained(stream::iter(0..self.increments.len()).for_each_concurrent(IN_FLIGHT, call)).await;
    }

    async fn change(&self, grain: usize) -> Result<(), CallError> {
        let Increments { answered, sent } = &self.increments[grain];
        let least = answered.get() + 1;
        sent.set(sent.get() + 1);
        let sum = self.grain(grain).increment().once(format!("{:032x}", random::<u128>())).await?;
        answered.set(answered.get() + 1);
        self.check_since(grain, least, sum);
        Ok(())
    }

    async fn read(&self, grain: usize) -> Result<(), CallError> {
        let least = self.increments[grain].answered.get();
        self.check_since(grain, least, self.grain(grain).sum().await?);
        Ok(())
    }

    fn check(&self, grain: usize, sum: u32) {
        self.check_since(grain, self.increments[grain].answered.get(), sum);
    }

    fn check_since(&self, grain: usize, least: u32, sum: u32) {
        let possible = least..=self.increments[grain].sent.get();
        assert!(possible.contains(&sum), "the sum of grain {grain} is {sum}, and not in {possible:?}");
    }

    fn grain(&self, number: usize) -> CounterClient {
        CounterClient::new(&self.context, number)
    }
}
