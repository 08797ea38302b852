//! A grain that writes behind, with an index, hooks and a job.

use std::future::pending;

use gristmill::durable::Job;
use gristmill::query::Index;
use gristmill::storage::GrainStorage;
use gristmill::{ClusterIdentity, GrainClient as _, Turn};
use serde::{Deserialize, Serialize};

use crate::harness::MINUTE;

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Truck {
    pub(super) reports: u64,
    pub(super) is_serviced: bool,
    reports_starts: bool,
    cargo: String,
    speed: f64,
    #[serde(skip)]
    last_turn: Option<LastTurn>,
}

/// What `on_deactivate` does after it has added a report.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum LastTurn {
    Return,
    Send,
    Invalidate,
}

#[gristmill::grain]
impl Truck {
    pub(super) const REPORTS: Index<TruckClient, Self, u64> = Index::new("reports", |truck| Some(truck.reports));

    #[call(write_behind)]
    pub(super) fn report(&mut self) -> u64 {
        self.reports += 1;
        self.reports
    }

    #[call(write_behind)]
    pub(super) fn load(&mut self, bytes: usize) {
        self.cargo = "x".repeat(bytes);
    }

    #[call(write_behind)]
    pub(super) fn invalidate(&mut self) {
        self.speed = f64::NAN;
    }

    #[call(write_behind)]
    pub(super) fn plan(&mut self, last_turn: LastTurn) {
        self.last_turn = Some(last_turn);
    }

    #[call(write_behind)]
    pub(super) fn retire(&mut self, turn: &Turn<Self>) {
        turn.stop();
    }

    pub(super) fn set(&mut self, reports: u64) {
        self.reports = reports;
    }

    pub(super) async fn hang(&mut self) {
        pending::<()>().await;
    }

    pub(super) fn crash(&mut self) {
        panic!("crashed");
    }

    pub(super) fn reports(&self) -> u64 {
        self.reports
    }

    pub(super) fn service_at(&mut self, turn: &Turn<Self>, reports: u64) {
        turn.send(turn.me().service(reports));
    }

    async fn service(job: &Job<Self>, reports: u64) {
        job.until("due", 600 * MINUTE, |truck| (truck.reports >= reports).then_some(())).await;
        job.update("service", |truck, _| truck.is_serviced = true).await;
    }

    pub(super) fn report_each_start(&mut self) {
        self.reports_starts = true;
    }

    #[call(on_activate)]
    fn start(&mut self) {
        self.reports += u64::from(self.reports_starts);
    }

    #[call(on_deactivate)]
    fn finish(&mut self, turn: &Turn<Self>) {
        let Some(last_turn) = self.last_turn else { return };
        self.reports += 1;
        match last_turn {
            LastTurn::Return => {}
            LastTurn::Send => _ = turn.send(TruckClient::new(turn, "other").report()),
            LastTurn::Invalidate => self.invalidate(),
        }
    }
}

pub(super) fn identity(name: &str) -> ClusterIdentity {
    (TruckClient::KIND, name).into()
}

pub(super) async fn stored(database: &dyn GrainStorage, name: &str) -> Option<Truck> {
    let record = database.load(&identity(name)).await.unwrap()?;
    Some(serde_json::from_slice(&record.data).unwrap())
}
