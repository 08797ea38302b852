//! Durable, scheduled and recurring calls, and idempotency keys.

use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::meter::{Member, assert_linear, count_handled, until_handled};

const DELAY: Duration = Duration::from_secs(2);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Worker {
    done: u64,
}

#[gristmill::grain]
impl Worker {
    fn work(&mut self, number: usize) {
        self.done += number as u64;
        count_handled();
    }

    /// Spreads the calls over this number of grains.
    fn distribute(&mut self, turn: &Turn<Self>, calls: usize, grains: usize) {
        for number in 0..calls {
            turn.send(WorkerClient::new(turn.cluster(), (number % grains).to_string()).work(number));
        }
    }

    fn schedule(&mut self, turn: &Turn<Self>, calls: usize) {
        for number in 0..calls {
            turn.after(DELAY).send(turn.me().work(number));
        }
    }

    fn unschedule(&mut self, turn: &Turn<Self>, number: usize) {
        turn.cancel(turn.me().work(number));
    }

    fn repeat(&mut self, turn: &Turn<Self>, calls: usize) {
        for number in 0..calls {
            turn.every(10 * DELAY).send(turn.me().work(number));
        }
    }
}

fn sender(member: &Member) -> WorkerClient {
    WorkerClient::new(&member.context(), "sender")
}

async fn call_each_of_many_grains(member: &mut Member, size: usize) {
    sender(member).distribute(size, size).await.unwrap();
    until_handled(size).await;
}

#[test]
fn durable_calls_of_one_turn() {
    assert_linear(Kind::of::<Worker>, 100, call_each_of_many_grains);
}

#[test]
fn grains_that_wait_for_a_permit() {
    let limited = || Kind::of::<Worker>().max_concurrent_durable_calls(NonZeroUsize::new(8));
    assert_linear(limited, 100, call_each_of_many_grains);
}

#[test]
fn backlog_of_one_inbox() {
    assert_linear(Kind::of::<Worker>, 500, async |member, size| {
        let sender = sender(member);
        try_join_all((0..size / 500).map(|_| sender.distribute(500, 1).into_future())).await.unwrap();
        until_handled(size).await;
    });
}

#[test]
fn scheduled_calls_of_one_grain() {
    assert_linear(Kind::of::<Worker>, 100, async |member, size| {
        sender(member).schedule(size).await.unwrap();
        until_handled(size).await;
    });
}

#[test]
fn cancelled_calls_of_one_grain() {
    assert_linear(Kind::of::<Worker>, 100, async |member, size| {
        let sender = sender(member);
        sender.schedule(size).await.unwrap();
        try_join_all((0..size).map(|number| sender.unschedule(number).into_future())).await.unwrap();
    });
}

#[test]
fn recurring_calls_of_one_grain() {
    assert_linear(Kind::of::<Worker>, 100, async |member, size| {
        sender(member).repeat(size).await.unwrap();
        until_handled(size).await;
    });
}

#[test]
fn idempotency_keys_in_one_mailbox() {
    assert_linear(Kind::of::<Worker>, 300, async |member, size| {
        let sender = sender(member);
        // The second round has only duplicates.
        for _ in 0..2 {
            let call = |number: usize| sender.work(number).once(number.to_string()).into_future();
            try_join_all((0..size).map(call)).await.unwrap();
        }
    });
}
