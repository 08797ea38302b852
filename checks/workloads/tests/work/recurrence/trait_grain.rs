//! A trait grain without a state moves from a reminder to a series, as in `docs/legacy.md`.
#![allow(deprecated, reason = "it migrates a reminder")]

use std::time::Duration;

use gristmill::{GrainContext, GrainError, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::run_once;

use super::{assert_no_work, healthy};
use crate::harness::{MINUTE, Service, eventually};

const PERIOD: Duration = Duration::from_secs(2);

#[gristmill::grain]
trait Sensor {
    async fn watch(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    async fn poll(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn measure(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn unwatch(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

struct RemoteSensor(Service);

impl Sensor for RemoteSensor {
    async fn watch(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        Ok(context.remind_every(Self::POLL, PERIOD).await?)
    }

    async fn poll(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.every(PERIOD).send(SensorClient::new(turn.cluster(), turn.name()).measure());
        Ok(())
    }

    async fn measure(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel_reminder(Self::POLL).await?;
        self.0.request(0, turn.id()).await.map_err(GrainError::internal)
    }

    async fn unwatch(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel(SensorClient::new(turn.cluster(), turn.name()).measure());
        Ok(())
    }
}

#[test]
fn series_replaces_a_reminder_until_it_is_cancelled() {
    run_once(World::builder(), 0, async |world| {
        let service = healthy(world);
        let shared = service.clone();
        let context = world.start(1, [RemoteSensor::kind(move || RemoteSensor(shared.clone()))]).await;
        let sensor = SensorClient::new(&context, "roof");
        sensor.watch().await.unwrap();
        eventually(world, MINUTE, "three runs", async || service.attempts().len() >= 3).await;
        world.settle().await;
        sensor.unwatch().await.unwrap();
        assert_no_work(world).await;
    });
}
