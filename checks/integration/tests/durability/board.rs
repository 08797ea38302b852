//! The movable grain of the workload. Each of its turns records the state that it has found in the trace.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{ClusterContext, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::history::Names;
use crate::trace::{self, Event};

/// Longer than a round.
const IDLE_AFTER: Duration = Duration::from_secs(600);

const CALL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Board {
    last: Option<u64>,
}

#[gristmill::grain(memory, movable)]
impl Board {
    pub(crate) fn mark(&mut self, turn: &Turn<Self>, number: u64) {
        let previous = self.last.replace(number);
        trace::record(turn.cluster(), Event::Mark { grain: turn.name().into(), number, previous });
    }
}

pub(crate) fn kind() -> Kind {
    Kind::of::<Board>().idle_after(IDLE_AFTER)
}

/// Calls each board until the round is over. No turn is undone, so the replies add nothing to the trace.
pub(crate) async fn run(client: &ClusterContext, names: &Names, is_over: impl Fn() -> bool) {
    let calls = names.boards.iter().map(async |name| {
        for number in (0..).take_while(|_| !is_over()) {
            drop(BoardClient::new(client, name).mark(number).await);
            sleep(CALL_INTERVAL).await;
        }
    });
    join_all(calls).await;
}
