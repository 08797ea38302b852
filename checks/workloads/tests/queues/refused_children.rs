//! An operator retries a parent that has stopped at the refusal of a child.

use gristmill::durable::{ChildError, Job};
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::admin::AdminApi;
use crate::harness::{Test, run_on};

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("sold out")]
pub(crate) struct SoldOut;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Store {
    stock: u32,
    log: Vec<String>,
}

#[gristmill::grain]
impl Store {
    /// The order passes through these grains, each of which is the parent of the next.
    fn order(&mut self, turn: &Turn<Self>, route: Vec<String>, refunds: bool) {
        turn.send(turn.me().forward(route, refunds));
    }

    fn restock(&mut self) {
        self.stock += 1;
    }

    fn take(&mut self) -> Result<(), SoldOut> {
        self.stock = self.stock.checked_sub(1).ok_or(SoldOut)?;
        Ok(())
    }

    fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    async fn forward(job: &Job<Self>, route: Vec<String>, refunds: bool) -> Result<(), ChildError> {
        note(job, "charged").await;
        let next = StoreClient::new(job, &route[0]);
        let result = match &route[1..] {
            [] => job.child("ship", next.ship()).await,
            rest => job.child("forward", next.forward(rest.to_vec(), false)).await,
        };
        if result.is_err() && refunds {
            note(job, "refunded").await;
        }
        result?;
        note(job, "done").await;
        Ok(())
    }

    async fn ship(job: &Job<Self>) -> Result<(), SoldOut> {
        note(job, "packed").await;
        job.call("take", StoreClient::new(job, "depot").take()).await?;
        note(job, "shipped").await;
        Ok(())
    }
}

async fn note(job: &Job<Store>, event: &'static str) {
    job.update(event, move |store, _| store.log.push(event.into())).await;
}

fn store(test: &Test, name: &str) -> StoreClient {
    StoreClient::new(&test.context, name)
}

async fn retry(test: &Test) {
    let admin = AdminApi::new(&test.world);
    test.world.settle().await;
    assert!(admin.call("status=refused").await["error"].to_string().contains("sold out"));
    assert!(admin.post("calls/retry?status=refused").await.status.is_success());
    test.world.settle().await;
}

#[test]
fn retry_resumes_the_child_and_repeats_no_finished_step() {
    for (route, logs) in [
        (&["b"][..], [&["charged", "done"][..], &["packed", "shipped"], &[]]),
        (&["a"], [&["charged", "packed", "shipped", "done"], &[], &[]]),
        (&["b", "c"], [&["charged", "done"], &["charged", "done"], &["packed", "shipped"]]),
    ] {
        run_on(
            |_, _| Kind::of::<Store>(),
            async |test| {
                store(test, "a").order(route.iter().copied().map(String::from).collect(), false).await.unwrap();
                retry(test).await;
                store(test, "depot").restock().await.unwrap();
                retry(test).await;
                for (name, log) in ["a", "b", "c"].into_iter().zip(logs) {
                    assert_eq!(store(test, name).log().await.unwrap(), log);
                }
                test.await_no_rows().await;
            },
        );
    }
}

#[test]
fn refusal_stands_once_the_parent_has_acted_on_it() {
    run_on(
        |_, _| Kind::of::<Store>(),
        async |test| {
            store(test, "a").order(vec!["b".into()], true).await.unwrap();
            test.world.settle().await;
            store(test, "depot").restock().await.unwrap();
            retry(test).await;
            assert_eq!(store(test, "a").log().await.unwrap(), ["charged", "refunded"]);
            assert_eq!(store(test, "b").log().await.unwrap(), ["packed"]);
        },
    );
}
