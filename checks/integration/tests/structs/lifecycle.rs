//! The start and the end of an activation.

use std::sync::{Arc, Weak};

use gristmill::{CallError, Kind, Turn};
use tokio::time::sleep;

use crate::{SECOND, becomes, builder};

mod resources {
    use super::*;

    #[derive(Default, Clone)]
    pub(super) struct Holder {
        resource: Option<Arc<()>>,
        friend: Option<HolderClient>,
    }

    #[gristmill::grain(memory)]
    impl Holder {
        pub(super) fn acquire(&mut self, resource: &Weak<()>) {
            self.resource = resource.upgrade();
        }

        pub(super) async fn greet(&mut self, turn: &Turn<Self>, friend: String) -> Result<(), CallError> {
            let friend = self.friend.insert(HolderClient::new(turn, friend));
            friend.ping().await?;
            friend.ping().await
        }

        pub(super) fn ping(&self) {}
    }
}

#[tokio::test(start_paused = true)]
async fn state_is_dropped_when_its_activation_ends() {
    let resource = Arc::new(());
    let cluster = builder().kind(Kind::with::<resources::Holder>(Arc::downgrade(&resource))).start().await;
    let holder = resources::HolderClient::new(cluster.member(0).context(), "a");
    holder.acquire().await.unwrap();
    holder.acquire().await.unwrap();
    holder.as_ref().deactivate().await.unwrap();
    becomes(async || Arc::strong_count(&resource), 1).await;
}

#[tokio::test(start_paused = true)]
async fn grains_that_keep_clients_of_each_other_are_freed() {
    let resource = Arc::new(());
    let mut cluster = builder().kind(Kind::with::<resources::Holder>(Arc::downgrade(&resource))).start().await;
    for (name, friend) in [("a", "b"), ("b", "a")] {
        let holder = resources::HolderClient::new(cluster.member(0).context(), name);
        holder.acquire().await.unwrap();
        holder.greet(friend.into()).await.unwrap();
    }
    cluster.shutdown(0).await.unwrap();
    drop(cluster);
    becomes(async || Arc::strong_count(&resource), 1).await;
}

#[derive(Clone)]
struct Broken;

impl Default for Broken {
    fn default() -> Self {
        panic!("told to panic")
    }
}

#[gristmill::grain(memory)]
impl Broken {
    fn change(&mut self) {}

    fn read(&self) {}
}

#[tokio::test(start_paused = true)]
async fn read_reports_an_activation_that_has_panicked() {
    let cluster = builder().kind(Kind::of::<Broken>()).start().await;
    let broken = BrokenClient::new(cluster.member(0).context(), "a");
    let change = broken.change().await;
    assert!(change.as_ref().is_err_and(|error| error.to_string().contains("panicked")), "{change:?}");
    sleep(60 * SECOND).await;
    assert_eq!(broken.read().await, change);
}
