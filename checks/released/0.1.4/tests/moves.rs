//! State in memory that moves with its grain.

use std::time::Duration;

use gristmill::{Call, DeactivationReason, Grain, GrainContext, GrainError, Kind, Reply, Turn};
use gristmill_testkit::{TestCluster, World, assert_contract};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const PERIOD: Duration = Duration::from_secs(60);

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Quiz {
    question: u32,
    #[serde(skip)]
    viewers: u32,
}

#[gristmill::grain(memory, movable, contract)]
impl Quiz {
    fn begin(&mut self, turn: &Turn<Self>) {
        self.question = 1;
        self.viewers = 1;
        turn.start_timer(PERIOD, turn.me().advance());
    }

    fn advance(&mut self) {
        self.question += 1;
    }

    fn question(&self) -> u32 {
        self.question
    }

    fn viewers(&self) -> u32 {
        self.viewers
    }
}

fn kind() -> Kind {
    Kind::of::<Quiz>().idle_after(None)
}

#[test]
fn recorded_contract_still_matches() {
    assert_contract::<Quiz>("0.1.4/stored/contract.json");
}

#[tokio::test(start_paused = true)]
async fn state_and_timer_move_but_skipped_fields_do_not() {
    let mut cluster = TestCluster::builder().members(1).kind(kind()).start().await;
    QuizClient::new(cluster.member(0).context(), "quiz").begin().await.unwrap();
    let first_tick = sleep(PERIOD + PERIOD / 2);
    let second = cluster.add_member().await;
    cluster.shutdown(0).await.unwrap();
    first_tick.await;

    let quiz = QuizClient::new(cluster.member(second).context(), "quiz");
    assert_eq!(quiz.question().await, Ok(2));
    assert_eq!(quiz.viewers().await, Ok(0));
}

#[test]
fn state_survives_simulated_rolling_restarts() {
    World::builder().seeds(1).only_rolling_restarts().simulate(async |world| {
        let context = world.start_with(2, || [kind()]).await;
        let quiz = QuizClient::new(&context, "quiz");
        world.retry(|| quiz.begin()).await;
        world.settle().await;
        assert!(quiz.question().await.unwrap() > 0);
    });
}

struct Counter(u64);

impl Grain for Counter {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = context.handed_over().unwrap_or(10);
        Ok(())
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        context.hand_over(&self.0);
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.0 += 1;
        Reply::message(&self.0)
    }
}

#[tokio::test(start_paused = true)]
async fn trait_grain_hands_a_message_over() {
    let mut cluster = TestCluster::builder().members(1).kind(Kind::new("counter", || Counter(0))).start().await;
    assert_eq!(cluster.member(0).context().grain(("counter", "a")).request(()).await, Ok(11_u64));
    let second = cluster.add_member().await;
    cluster.shutdown(0).await.unwrap();
    assert_eq!(cluster.member(second).context().grain(("counter", "a")).request(()).await, Ok(12_u64));
}
