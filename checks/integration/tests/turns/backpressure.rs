//! Backpressure: a turn waits while too much data is uncommitted.

use gristmill::{GrainError, Turn};
use tokio::time::Instant;

use crate::journal::{MINUTE, SECOND};
use crate::scripted::Scripted;

#[gristmill::grain]
trait Mailer {
    /// Sends more than the limit on uncommitted data.
    async fn flood(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn read(&mut self, text: String) -> Result<(), GrainError>;
}

struct Office;

impl Mailer for Office {
    async fn flood(&mut self, turn: &Turn) -> Result<(), GrainError> {
        let reader = MailerClient::new(turn.cluster(), "reader");
        (0..300).for_each(|_| _ = turn.send(reader.read("x".repeat(60_000))));
        Ok(())
    }

    async fn read(&mut self, _: String) -> Result<(), GrainError> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn call_behind_a_large_commit_times_out_at_its_deadline() {
    let storage = Scripted::new();
    let cluster = storage.start(Office::kind(|| Office)).await;
    let office = MailerClient::new(cluster.member(0).context(), "office").deadline(SECOND / 10);
    storage.delay_commits(MINUTE);
    office.flood().await.unwrap_err();
    let begin = Instant::now();
    office.read(String::new()).await.unwrap_err();
    assert!(begin.elapsed() < SECOND / 5, "{:?}", begin.elapsed());
}
