//! A grain that stores one item of the list of calls, and a grain that feeds it and counts its effects.

use std::sync::Arc;
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{CallError, Turn};
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;

use crate::harness::{DAY, SECOND};

const ENTRIES: Topic<State> = Topic::durable("entries");

/// Once it is set, nothing fails, refuses or hangs.
pub(super) type Repair = Arc<SetOnce<()>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Sort {
    Call,
    ScheduledCall,
    /// A call that is scheduled for a grain of a healthy kind.
    Outgoing,
    Series,
    OutgoingSeries,
    Job,
    TopicMessage,
}

/// The statuses of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    Scheduled,
    Waiting,
    Failing,
    Refused,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("closed")]
pub(super) struct Closed;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Ledger {}

#[gristmill::grain]
impl Ledger {
    /// An item that is to wait becomes due after a day.
    pub(super) fn prepare(&mut self, turn: &Turn<Self>, sort: Sort, state: State) {
        let delay = match state {
            State::Scheduled => 30 * DAY,
            State::Waiting => DAY,
            State::Failing | State::Refused => SECOND / 10,
        };
        let clerk = ClerkClient::new(turn, turn.name());
        match sort {
            Sort::Call => turn.send(clerk.plan(delay, sort, state)),
            Sort::TopicMessage => {
                turn.subscribe(&ENTRIES.with_key(turn.name()));
                turn.send(clerk.plan(delay, sort, state))
            }
            Sort::ScheduledCall => turn.after(delay).send(turn.me().book(state)),
            Sort::Outgoing => turn.after(delay).send(clerk.count()),
            Sort::Series => turn.every(delay).send(turn.me().book(state)),
            Sort::OutgoingSeries => turn.every(delay).send(clerk.count()),
            Sort::Job => turn.after(delay).send(turn.me().audit(state)),
        };
    }

    pub(super) async fn hang(&mut self, repair: &Repair) {
        repair.wait().await;
    }

    fn book(&mut self, turn: &Turn<Self>, repair: &Repair, state: State) -> Result<(), CallError<Closed>> {
        attempt(repair, state)?;
        take_effect(turn);
        Ok(())
    }

    #[call(subscriber)]
    fn receive(&mut self, turn: &Turn<Self>, repair: &Repair, state: State) -> Result<(), CallError<Closed>> {
        self.book(turn, repair, state)
    }

    async fn audit(job: &Job<Self>, repair: &Repair, state: State) -> Result<(), CallError<Closed>> {
        attempt(repair, state)?;
        job.update("finish", |_, turn| take_effect(turn)).await;
        Ok(())
    }
}

fn attempt(repair: &Repair, state: State) -> Result<(), CallError<Closed>> {
    match state {
        State::Failing if !repair.initialized() => Err(CallError::failed("the service is down").into()),
        State::Refused if !repair.initialized() => Err(Closed.into()),
        _ => Ok(()),
    }
}

fn take_effect(turn: &Turn<Ledger>) {
    turn.send(ClerkClient::new(turn, turn.name()).count());
}

/// It has the name of its ledger, and its kind is always hosted.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Clerk {
    effects: u32,
}

#[gristmill::grain]
impl Clerk {
    pub(super) fn effects(&self) -> u32 {
        self.effects
    }

    fn count(&mut self) {
        self.effects += 1;
    }

    fn plan(&mut self, turn: &Turn<Self>, delay: Duration, sort: Sort, state: State) {
        turn.after(delay).send(turn.me().feed(sort, state));
    }

    fn feed(&mut self, turn: &Turn<Self>, sort: Sort, state: State) {
        if sort == Sort::TopicMessage {
            turn.publish(&ENTRIES.with_key(turn.name()), &state);
        } else {
            turn.send(LedgerClient::new(turn, turn.name()).book(state));
        }
    }
}
