//! A reader that comes back does not create a deleted grain again.

use futures_util::{Stream, StreamExt as _};
use gristmill::calls::ReplyStream;
use gristmill::{CallError, ClusterContext, ErrorCode, Kind, RequestError, Turn, View};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::admin::AdminApi;
use crate::deletion::traces_of;
use crate::harness::{DAY, MINUTE, SECOND, eventually};

/// The name of a page says what writes without a caller.
const WRITERS: [&str; 6] = ["series", "state", "tick", "presence", "write-behind", "reminder"];

#[derive(Default, Clone, Serialize, Deserialize)]
struct Page {
    edits: u32,
    writes: u32,
}

#[gristmill::grain]
impl Page {
    #[call(on_activate)]
    #[allow(deprecated)] // reminders
    async fn start(&mut self, turn: &Turn<Self>) {
        match turn.name().as_str() {
            "reminder" => turn.remind_every("write", DAY).await.unwrap(),
            "series" => drop(turn.every(DAY).send(turn.me().write())),
            "state" => self.write(),
            "tick" => turn.start_timer(SECOND, turn.me().write()),
            "write-behind" => turn.start_timer(SECOND, turn.me().write_behind()),
            _ => {}
        }
    }

    #[call(on_deactivate)]
    fn end(&mut self) {
        self.write();
    }

    fn write(&mut self) {
        self.writes += 1;
    }

    #[call(write_behind)]
    fn write_behind(&mut self) {
        self.write();
    }

    fn edit(&mut self) {
        self.edits += 1;
    }

    fn writes(&self) -> u32 {
        self.writes
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        if view.name() == "presence" {
            view.track_presence(view.me().write(), view.me().write());
        }
        view.changes().map(|page| page.edits)
    }
}

fn run(test: impl AsyncFn(&World, &ClusterContext) + Sync) {
    run_with(&Kind::of::<Page>(), test);
}

fn run_with(kind: &Kind, test: impl AsyncFn(&World, &ClusterContext) + Sync) {
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| test(world, &world.start(2, [kind.clone()]).await).await);
    }
}

async fn follow(context: &ClusterContext, name: &str) -> (PageClient, ReplyStream<u32>) {
    let page = PageClient::new(context, name);
    page.edit().await.unwrap();
    let mut edits = page.watch().follow().await.unwrap();
    assert_eq!(edits.next().await, Some(Ok(1)));
    (page, edits)
}

async fn await_item(edits: &mut ReplyStream<u32>, expected: u32) {
    timeout(MINUTE, async { while edits.next().await.unwrap().unwrap() != expected {} }).await.unwrap();
}

pub(super) fn is_not_found(result: &Result<u32, CallError>) -> bool {
    matches!(result, Err(CallError::Failed(RequestError::Rejected(error))) if error.code == ErrorCode::NotFound)
}

async fn assert_ends(edits: ReplyStream<u32>, name: &str) {
    let items = timeout(MINUTE, edits.collect::<Vec<_>>()).await.expect(name);
    assert!(items.last().is_some_and(is_not_found), "{name}: {items:?}");
}

/// The follower sees the new state of its deleted grain, stores nothing of it, and sees later edits.
async fn assert_stays_deleted(world: &World, page: &PageClient, mut edits: ReplyStream<u32>) {
    await_item(&mut edits, 0).await;
    let read = async {
        while let Some(item) = edits.next().await {
            item.unwrap();
        }
    };
    timeout(5 * SECOND, read).await.unwrap_err();
    assert_eq!(traces_of(world, "page"), [""; 0]);
    for _ in 0..3 {
        page.edit().await.unwrap();
    }
    await_item(&mut edits, 3).await;
}

#[test]
fn follower_from_before_the_first_write_recreates_nothing() {
    run(async |world, context| {
        let page = PageClient::new(context, "tick");
        let mut edits = page.watch().follow().await.unwrap();
        page.edit().await.unwrap();
        await_item(&mut edits, 1).await;
        sleep(SECOND / 10).await;
        page.as_ref().delete().await.unwrap();
        assert_stays_deleted(world, &page, edits).await;
    });
}

#[test]
fn follower_continues_without_recreating_its_grain() {
    run(async |world, context| {
        for name in WRITERS {
            let (page, mut edits) = follow(context, name).await;
            page.as_ref().deactivate().await.unwrap();
            sleep(2 * SECOND).await;
            page.edit().await.unwrap();
            await_item(&mut edits, 2).await;

            page.as_ref().delete().await.unwrap();
            assert_stays_deleted(world, &page, edits).await;
            page.as_ref().delete().await.unwrap();
        }
        world.settle().await;
        assert_eq!(traces_of(world, "page"), [""; 0]);
        assert_eq!(AdminApi::new(world).get("cluster").await["problems"].to_string(), "[]");
    });
}

#[test]
fn no_other_caller_sees_what_a_follower_has_not_stored() {
    for creator in ["read", "change", "one-way", "key", "atomic"] {
        run(async |world, context| {
            let (page, mut edits) = follow(context, "state").await;
            page.as_ref().delete().await.unwrap();
            await_item(&mut edits, 0).await;
            match creator {
                "read" => drop(page.writes().await.unwrap()),
                "change" => page.edit().await.unwrap(),
                "one-way" => page.edit().one_way().await.unwrap(),
                "key" => page.edit().once("key").await.unwrap(),
                _ => drop(context.atomically(vec![page.edit()]).await.unwrap()),
            }
            let is_stored = async || !traces_of(world, r#"writes\":1"#).is_empty();
            eventually(world, 3 * SECOND, "the hook is stored once", is_stored).await;
            assert_eq!(page.writes().await, Ok(1), "{creator}");
        });
    }
}

#[test]
fn hook_that_a_follower_has_run_is_repeated_for_a_caller() {
    run(async |world, context| {
        let (page, mut edits) = follow(context, "series").await;
        page.as_ref().delete().await.unwrap();
        await_item(&mut edits, 0).await;
        page.edit().await.unwrap();
        await_item(&mut edits, 1).await;
        AdminApi::new(world).call("status=scheduled").await;
    });
}

#[test]
fn follower_continues_while_nothing_is_written() {
    run(async |world, context| {
        let (page, mut edits) = follow(context, "quiet").await;
        page.as_ref().delete().await.unwrap();
        await_item(&mut edits, 0).await;
        page.as_ref().deactivate().await.unwrap();
        await_item(&mut edits, 0).await;
        assert_eq!(traces_of(world, "page"), [""; 0]);

        page.edit().await.unwrap();
        await_item(&mut edits, 1).await;
    });
}

#[test]
fn follower_of_a_deleted_grain_causes_no_failure() {
    run(async |world, context| {
        let (page, _edits) = follow(context, "series").await;
        page.as_ref().delete().await.unwrap();
        let admin = AdminApi::new(world);
        for _ in 0..10 {
            sleep(2 * SECOND).await;
            let cluster = admin.get("cluster").await;
            assert_eq!(cluster["kinds"][0]["work"]["errors"], 0.0, "{cluster}");
        }
    });
}

#[test]
fn deletion_lasts_if_all_members_crash_after_it() {
    run(async |world, context| {
        let (page, edits) = follow(context, "series").await;
        page.as_ref().delete().await.unwrap();
        world.inject(Fault::new(Action::CrashAll, 0, SECOND));
        sleep(MINUTE).await;
        assert_stays_deleted(world, &page, edits).await;
    });
}

#[test]
fn first_read_creates_a_grain_and_an_inspection_does_not() {
    run(async |world, context| {
        for path in ["grains/page/state", "grains/page/state/data"] {
            AdminApi::new(world).get(path).await;
        }
        assert_eq!(traces_of(world, "page"), [""; 0]);
        assert_eq!(PageClient::new(context, "state").writes().await, Ok(1));
    });
}

#[test]
fn without_create_on_read_no_reader_creates_a_grain() {
    run_with(&Kind::of::<Page>().create_on_read(false), async |world, context| {
        for name in WRITERS.into_iter().chain(["quiet"]) {
            let (page, edits) = follow(context, name).await;
            page.writes().await.unwrap();
            page.as_ref().delete().await.unwrap();
            assert_ends(edits, name).await;
            assert!(is_not_found(&page.writes().await), "{name}");
            assert!(is_not_found(&page.watch().await.map(|_| 0)), "{name}");

            sleep(5 * SECOND).await;
            page.as_ref().deactivate().await.unwrap();
            assert_eq!(traces_of(world, "page"), [""; 0], "{name}");
        }
        assert_eq!(AdminApi::new(world).get("cluster").await["problems"].to_string(), "[]");
    });
}

#[test]
fn change_that_races_with_such_a_read_follows_the_hook() {
    run_with(&Kind::of::<Page>().create_on_read(false), async |world, context| {
        let page = PageClient::new(context, "state");
        for delay in 0..20 {
            let edit = async {
                sleep(SECOND / 1000 * (delay / 2)).await;
                if delay % 2 == 0 { page.edit().await } else { page.edit().one_way().await }
            };
            let (read, edited) = tokio::join!(page.writes(), edit);
            assert!(edited.is_ok() && (read == Ok(1) || is_not_found(&read)), "{read:?}, {edited:?}");
            eventually(world, MINUTE, "it is stored", async || !traces_of(world, r#"edits\":1"#).is_empty()).await;
            assert_eq!(page.writes().await, Ok(1));
            page.as_ref().delete().await.unwrap();
        }
    });
}
