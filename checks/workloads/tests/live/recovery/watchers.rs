//! Whoever watches a grain catches up with a late commit, without a further call.

use gristmill::Kind;
use gristmill::calls::ReplyStream;
use gristmill::storage::Record;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::{sleep, timeout};

use super::grains::{Ledger, LedgerClient};
use super::with_fault;
use crate::harness::{SECOND, inject, run};

async fn assert_shows(states: &mut ReplyStream<Vec<u32>>, entry: u32) {
    let shown = async { while !states.next().await.unwrap().unwrap().contains(&entry) {} };
    timeout(10 * SECOND, shown).await.expect("the stream shows the old state");
}

#[test]
fn follower_sees_a_durable_call_whose_commit_is_late() {
    // A grain without a record is activated again, and one with a record resolves the commit.
    for has_record in [false, true] {
        run(async |world| {
            let context = world.start(1, [Kind::of::<Ledger>()]).await;
            let ledger = LedgerClient::new(&context, "all");
            if has_record {
                ledger.add(1).await.unwrap();
            }
            let mut states = ledger.watch().follow().await.unwrap();
            let send = LedgerClient::new(&context, "sender").pass_on(2);
            // The fault may hit the sender's commit too.
            drop(with_fault(world, send, "add", Action::LateCommit, SECOND / 5).await);
            assert_shows(&mut states, 2).await;
        });
    }
}

#[test]
fn follower_sees_the_late_commit_of_an_earlier_activation() {
    for outage in [0, 50] {
        run(async |world| {
            let context = world.start(1, [Kind::of::<Ledger>()]).await;
            let mut states = LedgerClient::new(&context, "all").watch().follow().await.unwrap();
            inject(world, Action::Outage, 0, outage * SECOND).await;
            sleep(outage * SECOND).await;

            let late = Record { version: 7, schema: 1, data: r#"{"entries":[2]}"#.into() };
            world.database().unwrap().replace(&("ledger", "all").into(), None, Some(late)).await.unwrap();
            assert_shows(&mut states, 2).await;
        });
    }
}
