//! The deletion of a grain whose job is running.

use std::future::pending;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{SECOND, becomes, builder};

const FAREWELLS: Topic<u32> = Topic::at_most_once("farewells");

/// Each running step has a receiver.
#[derive(Clone, Default)]
pub(crate) struct Steps(watch::Sender<()>);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Guest {}

#[gristmill::grain]
impl Guest {
    fn arrive(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().stay());
    }

    fn leave(&mut self, turn: &Turn<Self>) {
        turn.publish(&FAREWELLS, &1);
        turn.delete_grain();
    }

    async fn stay(job: &Job<Self>, steps: &Steps) {
        let wait = async |_| {
            let _running = steps.0.subscribe();
            pending::<()>().await;
            Ok(())
        };
        job.step("wait", wait).await;
    }
}

#[tokio::test(start_paused = true)]
async fn step_is_aborted_while_a_publication_is_pending() {
    // One of the two cannot reach the topic, so its activation outlasts the commit.
    for member in [0, 1] {
        let steps = Steps::default();
        let cluster = builder().members(2).kind(Kind::with::<Guest>(steps.clone())).start().await;
        let name = cluster.owned_by(member, "guest").next().unwrap().identity;
        let guest = GuestClient::new(cluster.member(member).context(), name);
        guest.arrive().await.unwrap();
        becomes(async || steps.0.receiver_count(), 1).await;

        cluster.partition([0], [1]);
        let (left, aborted) = tokio::join!(guest.leave(), timeout(SECOND / 10, steps.0.closed()));
        left.unwrap();
        assert!(aborted.is_ok(), "the step still runs on member {member}");
    }
}
