//! The grain that writes behind, and has timers and presence.

use futures_util::{Stream, StreamExt as _};
use gristmill::{CallError, Collection, Turn, View};
use serde::{Deserialize, Serialize};

use super::client::topic;
use super::execution::{Refused, execute};
use crate::change::{Change, Effect, ExecutionId};
use crate::recorder::Recorder;

/// The number of the tick that stops its timer.
pub(crate) const TICKS: usize = 4;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Tracker {
    log: Vec<ExecutionId>,
    #[serde(skip)]
    readers: Vec<u32>,
}

#[derive(Debug)]
pub(crate) struct Tick {
    /// The execution that has started its timer.
    pub(crate) starter: ExecutionId,
    pub(crate) is_starter_in_log: bool,
}

#[gristmill::grain]
impl Tracker {
    const ROWS: Collection<u64, u64> = Collection::new("rows");

    #[call(write_behind)]
    pub async fn apply(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<ExecutionId, CallError<Refused>> {
        let execution = execute(turn, recorder, &mut self.log, change);
        for effect in &execution.change.effects {
            match effect {
                Effect::Subscribe(delivery) => turn.subscribe(&topic(*delivery)),
                Effect::Unsubscribe(delivery) => turn.unsubscribe(&topic(*delivery)),
                Effect::StartTimer(period) => turn.start_timer(*period, turn.me().tick(execution.id)),
                _ => {}
            }
        }
        execution.finish().await
    }

    #[call(subscriber, write_behind)]
    async fn receive(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<(), CallError<Refused>> {
        self.apply(turn, recorder, change).await.map(drop)
    }

    /// All but the last tick need the database.
    #[call(write_behind)]
    async fn tick(&mut self, turn: &Turn<Self>, recorder: &Recorder, starter: ExecutionId) -> Result<(), CallError> {
        recorder.record(Tick { starter, is_starter_in_log: self.log.contains(&starter) });
        if recorder.recorded(|tick: &Tick| tick.starter == starter) < TICKS {
            Self::ROWS.get(turn, &0).await?;
        } else {
            turn.stop_timer(turn.me().tick(starter));
        }
        Ok(())
    }

    pub fn watch(&self, view: &View<Self>, reader: u32) -> impl Stream<Item = Vec<ExecutionId>> {
        view.track_presence(view.me().joined(reader), view.me().left(reader));
        view.changes().map(|tracker| tracker.log.clone())
    }

    pub fn readers(&self) -> Vec<u32> {
        self.readers.clone()
    }

    fn joined(&mut self, reader: u32) {
        self.readers.push(reader);
        self.readers.sort_unstable();
    }

    fn left(&mut self, reader: u32) {
        let position = self.readers.binary_search(&reader).expect("a reader leaves only after it has joined");
        self.readers.remove(position);
    }
}
