//! A grain with a series. A run is known by the hour in which it is due, counted from the start of the simulation.

use std::time::{Duration, SystemTime};

use gristmill::durable::{Job, Recurrence};
use gristmill::{CallError, Kind, Turn};
use gristmill_testkit::{TestCluster, World};
use serde::{Deserialize, Serialize};

use super::calendar::time;
use crate::harness::{MINUTE, Service, eventually};

pub(super) const HOUR: Duration = Duration::from_secs(60 * 60);

const NAME: &str = "billing";

/// Whether a run is a job, and whether it targets the grain that has the series.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Route {
    OwnCall,
    OwnJob,
    OtherCall,
    OtherJob,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Period {
    Interval(Duration),
    /// Including the missed ones.
    EachHour,
    MonthlyFromJanuary31,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Behaviour {
    Succeed,
    RefuseOnce,
    /// The fallback records the run instead.
    FallBack,
    Cancel,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the card was declined")]
struct Declined;

pub(super) struct Billing {
    pub(super) customer: CustomerClient,
    pub(super) service: Service,
    world: World,
    route: Route,
    target: CustomerClient,
}

impl Billing {
    pub(super) async fn start(world: &World, service: Service, route: Route) -> Self {
        let context = world.start(1, [Kind::with::<Customer>(service.clone())]).await;
        let customer = CustomerClient::new(&context, Route::OwnCall.target());
        Self { customer, service, world: world.clone(), route, target: CustomerClient::new(&context, route.target()) }
    }

    pub(super) async fn schedule(&self, period: Period, behaviour: Behaviour) {
        self.customer.schedule(period, self.route, behaviour).await.unwrap();
    }

    pub(super) async fn await_attempts(&self, count: usize) {
        eventually(&self.world, MINUTE, "the attempts", async || self.service.attempts().len() >= count).await;
    }

    /// Waits for these runs, and checks that no other follows.
    pub(super) async fn await_runs(&self, hours: &[u32]) {
        let have_run = async || self.target.runs().await.is_ok_and(|runs| runs.len() >= hours.len());
        eventually(&self.world, 2 * MINUTE, "the runs", have_run).await;
        self.world.settle().await;
        assert_eq!(self.target.runs().await.unwrap(), hours);
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Customer {
    runs: Vec<u32>,
}

#[gristmill::grain]
impl Customer {
    pub(super) fn schedule(&mut self, turn: &Turn<Self>, period: Period, route: Route, behaviour: Behaviour) {
        let target = CustomerClient::new(turn, route.target());
        let series = turn.every(period).named(NAME);
        let sent = match route {
            Route::OwnCall | Route::OtherCall => series.send(target.bill(behaviour)),
            Route::OwnJob | Route::OtherJob => series.send(target.bill_in_steps(behaviour)),
        };
        if behaviour == Behaviour::FallBack {
            sent.or(target.write_off());
        }
    }

    pub(super) fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel_named(NAME);
    }

    pub(super) fn restart(&mut self, turn: &Turn<Self>) {
        self.cancel(turn);
        self.schedule(turn, Period::EachHour, Route::OwnCall, Behaviour::Succeed);
    }

    pub(super) fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    fn runs(&self) -> Vec<u32> {
        self.runs.clone()
    }

    async fn bill(
        &mut self,
        turn: &Turn<Self>,
        service: &Service,
        behaviour: Behaviour,
    ) -> Result<(), CallError<Declined>> {
        let hour = hour_of(turn.due());
        service.request(hour, turn.id()).await.map_err(CallError::failed)?;
        behaviour.check(service)?;
        self.record(turn, hour, behaviour);
        Ok(())
    }

    async fn bill_in_steps(
        job: &Job<Self>,
        service: &Service,
        behaviour: Behaviour,
    ) -> Result<(), CallError<Declined>> {
        let hour = hour_of(job.due().unwrap());
        job.step("request", |step| async move { Ok(service.request(hour, step.key).await?) }).await;
        behaviour.check(service)?;
        job.update("record", move |customer, turn| customer.record(turn, hour, behaviour)).await;
        Ok(())
    }

    fn write_off(&mut self, turn: &Turn<Self>) {
        self.runs.push(hour_of(turn.due()));
    }

    fn record(&mut self, turn: &Turn<Self>, hour: u32, behaviour: Behaviour) {
        self.runs.push(hour);
        if behaviour == Behaviour::Cancel {
            self.cancel(turn);
        }
    }
}

impl Route {
    const fn target(self) -> &'static str {
        match self {
            Self::OwnCall | Self::OwnJob => "alice",
            Self::OtherCall | Self::OtherJob => "bob",
        }
    }
}

impl Behaviour {
    fn check(self, service: &Service) -> Result<(), Declined> {
        let refuses = self == Self::RefuseOnce && service.attempts().len() == 1;
        if refuses { Err(Declined) } else { Ok(()) }
    }
}

impl From<Period> for Recurrence {
    fn from(period: Period) -> Self {
        match period {
            Period::Interval(interval) => interval.into(),
            Period::EachHour => Self::interval(HOUR).catch_up(true),
            Period::MonthlyFromJanuary31 => Self::months(1, "UTC").starting(time("2030-01-31T00:00Z")),
        }
    }
}

fn hour_of(due: SystemTime) -> u32 {
    let elapsed = due.duration_since(time("2030-01-01T00:00Z")).unwrap();
    (elapsed.as_secs() / HOUR.as_secs()).try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn unit_test_sees_the_recurring_call() {
    let cluster = TestCluster::builder().start().await;
    let turn = cluster.member(0).turn_for::<Customer>("alice").await;
    Customer::default().schedule(&turn, Period::EachHour, Route::OwnCall, Behaviour::Succeed);
    assert!(turn.has_sent(turn.me().bill(Behaviour::Succeed)));
    assert!(!turn.has_sent(turn.me().bill(Behaviour::Cancel)));
}
