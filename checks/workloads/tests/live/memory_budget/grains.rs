//! Grains whose state takes a tenth of the budget.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::{DeactivationReason, GrainContext, GrainError, State, Turn, View};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(super) const BUDGET: usize = 100_000;
pub(super) const TEXT_BYTES: usize = 2_300;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Page {
    text: String,
}

#[gristmill::grain]
impl Page {
    pub(super) fn write(&mut self) {
        self.text = "x".repeat(TEXT_BYTES);
    }

    #[call(write_behind)]
    pub(super) fn draft(&mut self) {
        self.text.push('x');
    }

    pub(super) fn size(&self) -> usize {
        self.text.len()
    }

    pub(super) fn watch(&self, view: &View<Self>) -> impl Stream<Item = usize> {
        view.changes().map(|page| page.text.len())
    }

    pub(super) async fn change_slowly(&mut self, time: Duration) {
        sleep(time).await;
    }

    pub(super) async fn read_slowly(&self, time: Duration) {
        sleep(time).await;
    }

    pub(super) fn start_job(&mut self, turn: &Turn<Self>, time: Duration) {
        turn.send(turn.me().work(time));
    }

    pub(super) fn write_later(&mut self, turn: &Turn<Self>, time: Duration) {
        turn.send(turn.me().sleep_and_write(time, "x".repeat(TEXT_BYTES)));
    }

    async fn sleep_and_write(job: &Job<Self>, time: Duration, text: String) {
        job.sleep("sleep", time).await;
        job.update("write", move |page, _| page.text.push_str(&text)).await;
    }

    async fn work(job: &Job<Self>, time: Duration) {
        let work = |_| async move {
            sleep(time).await;
            Ok(())
        };
        job.step("work", work).await;
    }
}

#[derive(Default, Clone)]
pub(super) struct Scratch {
    visits: u32,
}

#[gristmill::grain(memory)]
impl Scratch {
    pub(super) fn visit(&mut self) -> u32 {
        self.visits += 1;
        self.visits
    }
}

#[gristmill::grain]
pub(super) trait Diary {
    /// Returns the reason for the previous deactivation.
    async fn last_entry(&mut self) -> Result<String, GrainError>;
}

#[derive(Default)]
pub(super) struct StoredDiary(State<String>);

impl Diary for StoredDiary {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn last_entry(&mut self) -> Result<String, GrainError> {
        Ok(String::clone(&self.0))
    }

    async fn on_deactivate(&mut self, reason: DeactivationReason, _: &GrainContext) {
        self.0.save(|entry| *entry = reason.to_string()).await.unwrap();
    }
}
