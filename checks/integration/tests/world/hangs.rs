//! A run that hangs says what it waits for.

use std::future::pending;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::{Kind, Turn};
use gristmill_support::process::{KilledOnDrop, this_test};
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use gristmill_testkit::{World, simulate};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::shop::assert_in_order;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Export {}

#[gristmill::grain]
impl Export {
    pub(crate) fn begin(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().run());
    }

    async fn run(job: &Job<Self>) {
        job.step("prepare", async |_| Ok(())).await;
        job.step("upload", async |_| Ok(pending::<u8>().await)).await;
    }

    pub(crate) async fn lock(&mut self) {
        pending::<()>().await;
    }
}

#[test]
fn waits_name_the_call_the_turn_the_step_and_the_work() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, [Kind::of::<Export>()]).await;
        ExportClient::new(&context, "a").begin().await.unwrap();
        sleep(SECOND).await;
        let later = async {
            sleep(SECOND).await;
            world.waits()
        };
        let waits = tokio::select! {
            biased;
            () = world.retry(|| ExportClient::new(&context, "b").lock()) => unreachable!(),
            () = world.settle() => unreachable!(),
            waits = later => waits,
        };
        assert_in_order(&waits, &["awaits `retry` at", "hangs.rs", "awaits `settle`"]);
        assert_in_order(&waits, &[r#"export/a: step "upload""#, "export/b: turn lock", "pending: export/a: job run"]);
        assert_eq!(waits.lines().count(), 5, "{waits}");

        world.inject(Fault::new(Action::Crash, 0, 5 * SECOND));
        sleep(SECOND).await;
        let waits = world.waits();
        assert_in_order(&waits, &["of its own", "after `settle`", "member-0 is not running", "pending: export/a"]);
        assert_eq!(waits.lines().count(), 3, "{waits}");
    });
}

#[test]
#[ignore = "drill"]
fn hang_is_explained_before_the_run_fails() {
    if std::env::var_os("GRISTMILL_TEST_CHILD").is_some() {
        return simulate(async |world| {
            ExportClient::new(&world.start(1, [Kind::of::<Export>()]).await, "a").begin().await.unwrap();
            loop {
                sleep(SECOND).await;
                // The run is slow on any machine.
                std::thread::sleep(SECOND / 5);
            }
        });
    }
    let mut command = this_test();
    // The harness prints a failure to stdout.
    command.env("GRISTMILL_TEST_CHILD", "1").stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = KilledOnDrop::spawn(&mut command);
    let notice: String = BufReader::new(child.0.stderr.take().unwrap()).lines().take(4).map(Result::unwrap).collect();
    assert_in_order(&notice, &["GRISTMILL_REPLAY=0 may hang", "after `start`", "export/a", "job run"]);
}
