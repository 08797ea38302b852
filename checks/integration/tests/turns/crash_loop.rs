//! A poison message: a call that crashes its process on every attempt.

use std::time::Duration;

use gristmill::{GrainContext, GrainError, State, Timing, Turn};
use gristmill_testkit::TestCluster;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::bank::Balance;

#[gristmill::grain]
trait Press {
    async fn print(&mut self, pages: i64) -> Result<(), GrainError>;
    async fn order(&mut self, pages: i64, turn: &Turn) -> Result<(), GrainError>;
    async fn printed(&self) -> Result<i64, GrainError>;
}

struct Machine {
    pages: State<Balance>,
    /// Asks the test to crash the member.
    breaks: mpsc::UnboundedSender<()>,
}

impl Press for Machine {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.pages = State::load(context).await?;
        Ok(())
    }

    async fn print(&mut self, pages: i64) -> Result<(), GrainError> {
        if pages > 1_000 {
            self.breaks.send(()).unwrap();
            std::future::pending::<()>().await;
        }
        Ok(self.pages.save(|printed| printed.cents += pages).await?)
    }

    async fn order(&mut self, pages: i64, turn: &Turn) -> Result<(), GrainError> {
        turn.send(PressClient::new(turn.cluster(), "press").print(pages));
        Ok(())
    }

    async fn printed(&self) -> Result<i64, GrainError> {
        Ok(self.pages.cents)
    }
}

#[tokio::test(start_paused = true)]
async fn poison_call_is_dead_lettered_without_blocking_others() {
    let (breaks, mut broken) = mpsc::unbounded_channel();
    let kind = Machine::kind(move || Machine { pages: State::default(), breaks: breaks.clone() });
    // The backoffs add up to an hour, which would be slow with the short intervals of `Timing::test`.
    let mut cluster = TestCluster::builder().members(1).timing(Timing::lan()).kind(kind).start().await;
    let office = PressClient::new(cluster.member(0).context(), "office");
    for pages in [1, 1_000_000, 2, 3] {
        office.order(pages).await.unwrap();
    }
    let mut crashes = 0;
    while let Ok(Some(())) = timeout(Duration::from_secs(1_000), broken.recv()).await {
        crashes += 1;
        assert!(crashes < 20, "the call is retried forever");
        cluster.crash(0).await;
        cluster.restart(0).await;
    }
    let context = cluster.member(0).context();
    let refused = context.refused_calls().await.unwrap();
    assert!(refused.len() == 1 && refused[0].refusal().contains("its process has ended"), "{refused:?}");
    assert!(crashes >= 8, "{crashes}");
    let press = PressClient::new(context, "press");
    while press.printed().await != Ok(6) {
        sleep(Duration::from_secs(1)).await;
    }
}
