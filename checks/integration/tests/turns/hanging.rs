//! Deadlines hold while commits hang.

use std::time::Duration;

use gristmill::MemoryStorage;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::bank::{AccountClient, Payment};
use crate::start_on;

#[tokio::test(start_paused = true)]
async fn calls_time_out_while_the_storage_hangs() {
    let storage = FaultyStorage::new(MemoryStorage::new());
    let (hangs, observed) = watch::channel(false);
    storage.before(move |operation| {
        let mut hangs = observed.clone();
        async move {
            if let StorageOperation::Commit(_) = operation {
                drop(hangs.wait_for(|hangs| !hangs).await);
            }
            Ok(())
        }
    });
    let cluster = start_on(2, storage.clone()).await;
    for member in [0, 1] {
        for deactivates in [false, true] {
            let name = cluster.owned_by(member, "account").nth(usize::from(deactivates)).unwrap().identity;
            let account = AccountClient::new(cluster.member(0).context(), &name);
            assert_eq!(account.deposit(100).await, Ok(100));
            hangs.send_replace(true);
            let begin = Instant::now();
            let waits = account.clone().deadline(Duration::from_secs(20));
            let paid = tokio::spawn(async move { waits.pay(Payment::new("bob", 1)).await });
            sleep(Duration::from_millis(100)).await;
            if deactivates {
                account.grain().deactivate().await.unwrap();
            }
            let paid = timeout(Duration::from_secs(60), paid).await;
            assert!(
                paid.as_ref().is_ok_and(|paid| paid.as_ref().unwrap().is_err()),
                "{member} {deactivates}: {paid:?}"
            );
            assert!(begin.elapsed() < Duration::from_secs(21), "{member} {deactivates}: {:?}", begin.elapsed());
            hangs.send_replace(false);
        }
    }
}
