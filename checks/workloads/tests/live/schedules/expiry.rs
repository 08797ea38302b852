//! A durable call that was committed before a scheduled call was due runs first.

use gristmill_testkit::internal::{Action, Fault, Internals as _};

use super::*;
use crate::harness::run_seeds;

const RETENTION: Duration = Duration::from_secs(30);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Ticket {
    messages: u32,
}

#[gristmill::grain]
impl Ticket {
    fn write(&mut self, turn: &Turn<Self>) {
        self.messages += 1;
        turn.after(RETENTION).send(turn.me().expire());
    }

    fn expire(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    async fn block(&mut self) {
        sleep(2 * SECOND).await;
    }

    fn messages(&self) -> u32 {
        self.messages
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Desk;

#[gristmill::grain]
impl Desk {
    fn forward(&mut self, turn: &Turn<Self>, messages: u32) {
        for _ in 0..messages {
            turn.send(TicketClient::new(turn, "a").write());
        }
    }
}

#[test]
fn call_that_waits_during_a_restart_extends_the_life() {
    for messages in [1, 300] {
        run_seeds(3, async |world| {
            let context = world.start(1, [Kind::of::<Ticket>(), Kind::of::<Desk>()]).await;
            let ticket = TicketClient::new(&context, "a");
            ticket.write().await.unwrap();
            sleep(RETENTION - 10 * SECOND).await;
            ticket.block().one_way().await.unwrap();
            sleep(SECOND / 2).await;
            DeskClient::new(&context, "a").forward(messages).await.unwrap();
            world.inject(Fault::new(Action::Crash, 0, 20 * SECOND));
            sleep(20 * SECOND).await;

            world.await_recovery().await;
            sleep(5 * SECOND).await;
            assert_eq!(ticket.messages().await, Ok(1 + messages));
            sleep(RETENTION).await;
            assert_eq!(ticket.messages().await, Ok(0));
        });
    }
}
