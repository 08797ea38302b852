//! Late commits at a grain without a record, which has no version to exclude them.

use std::sync::{Arc, Mutex};

use gristmill::storage::{Commit, GrainStorage as _, Order, RowChange, StorageError};
use gristmill::{CallError, GrainClient as _};
use gristmill_testkit::storage::StorageOperation;

use super::faults::When;
use super::{CardClient, Shop, TooFew};
use crate::{SECOND, stored};

#[tokio::test(start_paused = true)]
async fn aborted_call_is_not_stored_after_a_deletion() {
    for is_condition in [false, true] {
        let shop = Shop::start(1).await;
        let [new, customer] = ["a", "z"].map(|name| shop.card(name));
        let commits = shop.hold_commits(When::BeforeApplying, Ok(()));
        let parts = (is_condition.then(|| new.points()), (!is_condition).then(|| new.add(1)), customer.add(1));
        let error = shop.context.atomically(parts).deadline(SECOND).await.unwrap_err();
        assert!(!error.may_have_committed(), "{error}");

        new.as_ref().delete().await.unwrap();
        commits.open_for(1);
        assert_eq!(customer.add(0).await, Ok(0));
        shop.assert_points([&new, &customer], [0, 0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fence_creates_no_record() {
    let shop = Shop::start(1).await;
    shop.hold_commits(When::BeforeApplying, Ok(()));
    let call = shop.context.atomically((shop.card("a").add(1), shop.card("z").add(1))).deadline(SECOND);
    assert!(!call.await.unwrap_err().may_have_committed());
    assert_eq!(stored(&shop.cluster, CardClient::KIND, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn receipts_do_not_name_their_grains() {
    let shop = Shop::start(1).await;
    let [erased, ghost] = ["erased", "ghost"].map(|name| shop.card(name));
    assert_eq!(shop.context.atomically((erased.add(1), ghost.points())).await, Ok((1, 0)));
    erased.as_ref().delete().await.unwrap();

    let receipts = shop.cluster.storage().scan(&b"A"[..]..&b"B"[..], Order::Ascending, 10).await.unwrap();
    assert_eq!(receipts.len(), 2);
    for key in receipts.iter().map(|(key, _)| String::from_utf8_lossy(key)) {
        assert!(!key.contains("erased") && !key.contains("ghost"), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn reordered_duplicate_excludes_a_late_refusal() {
    for ghost_owns_late_key in [false, true] {
        let shop = Shop::start(1).await;
        let [ghost, customer] = ["a", "z"].map(|name| shop.card(name));
        let sell = async |ghost_is_first: bool| -> Result<(), CallError<TooFew>> {
            let mut parts = vec![ghost.has(0), customer.has(5)];
            if !ghost_is_first {
                parts.reverse();
            }
            shop.context.atomically((parts, shop.card("zz").add(1))).once("sale").await.map(drop)
        };

        let late = Arc::new(Mutex::new(None));
        shop.cluster.storage().before({
            let late = Arc::clone(&late);
            move |operation| {
                let is_kept = matches!(&operation, StorageOperation::Commit(commit) if stores_answer(commit));
                if is_kept && let StorageOperation::Commit(commit) = operation {
                    late.lock().unwrap().get_or_insert(commit);
                }
                async move { if is_kept { Err(StorageError::Failed("no response".into())) } else { Ok(()) } }
            }
        });
        assert!(sell(ghost_owns_late_key).await.unwrap_err().may_have_committed());
        shop.cluster.storage().before(|_| async { Ok(()) });

        customer.add(2).await.unwrap();
        assert_eq!(sell(!ghost_owns_late_key).await, Err(TooFew(3).into()));
        let late = late.lock().unwrap().take().unwrap();
        assert!(shop.cluster.storage().commit(&late).await.is_err(), "the key has a second answer");
        for ghost_is_first in [false, true] {
            assert_eq!(sell(ghost_is_first).await, Err(TooFew(3).into()));
        }
    }
}

fn stores_answer(commit: &Commit) -> bool {
    commit.rows.iter().any(|(key, change)| key.starts_with(b"A") && matches!(change, RowChange::Add(_)))
}
