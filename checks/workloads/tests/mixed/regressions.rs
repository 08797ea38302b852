//! Bugs that the workload has found. They are scripted, because a seed changes its meaning with the code.

use std::time::Duration;

use gristmill::query::Index;
use gristmill::{GrainClient as _, Kind};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Book {
    pages: u32,
}

#[gristmill::grain]
impl Book {
    pub(crate) const PAGES: Index<BookClient, Self, u32> = Index::many("pages", |book| (0..book.pages).collect());

    pub(crate) fn write(&mut self, pages: u32) {
        self.pages = pages;
    }
}

#[test]
fn deletion_without_a_host_removes_index_entries() {
    run_once(World::builder(), 0, async |world| {
        world.next_version([Kind::of::<Book>()]);
        let context = world.start(1, []).await;
        deploy(world, Action::UpgradeAll).await;
        // The entries need several reads, and one name ends with the other.
        BookClient::new(&context, "book").write(1_500).await.unwrap();
        BookClient::new(&context, "notebook").write(1).await.unwrap();

        deploy(world, Action::RollbackAll).await;
        BookClient::new(&context, "book").as_ref().delete().await.unwrap();
        deploy(world, Action::UpgradeAll).await;

        let page = context.find(Book::PAGES).page(3).await.unwrap();
        assert_eq!(page.grains.iter().map(BookClient::grain_name).collect::<Vec<_>>(), ["notebook"]);
    });
}

async fn deploy(world: &World, action: Action) {
    world.inject(Fault::new(action, 0, Duration::ZERO));
    world.settle().await;
}
