//! Readers that must not create their grain neither run its hook in vain, nor hold up its other callers.

use std::num::NonZeroUsize;

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt as _};
use gristmill::{CallError, ClusterContext, Kind, Turn, View};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::readers::is_not_found;
use crate::deletion::traces_of;
use crate::harness::{MINUTE, SECOND, eventually};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Sheet {
    edits: u32,
    starts: u32,
}

#[gristmill::grain]
impl Sheet {
    #[call(on_activate)]
    async fn start(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        match turn.name().as_str() {
            "slow" => sleep(SECOND / 5).await,
            "registers" => ShelfClient::new(turn, "all").add(turn.name().to_string()).await?,
            "fails" => return Err(CallError::failed("no such customer".to_string())),
            _ => {}
        }
        self.starts += 1;
        Ok(())
    }

    fn edit(&mut self) {
        self.edits += 1;
    }

    fn edits(&self) -> u32 {
        self.edits
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.changes().map(|sheet| sheet.edits)
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Shelf {
    names: Vec<String>,
}

#[gristmill::grain]
impl Shelf {
    fn add(&mut self, name: String) {
        self.names.push(name);
    }

    fn count(&self) -> usize {
        self.names.len()
    }

    fn order(&mut self, turn: &Turn<Self>, name: String) {
        turn.send(SheetClient::new(turn, name).edit());
    }

    fn order_board(&mut self, turn: &Turn<Self>) {
        turn.send(BoardClient::new(turn, "all").edit());
    }

    fn order_plan(&mut self, turn: &Turn<Self>) {
        turn.send(BoardClient::new(turn, "all").plan());
    }

    async fn read_board(&self, view: &View<Self>) {
        BoardClient::new(view, "all").edits().await.unwrap();
    }
}

/// It has no hook, but its presence writes.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Board {
    edits: u32,
    visits: u32,
}

#[gristmill::grain]
impl Board {
    fn edit(&mut self) {
        self.edits += 1;
    }

    #[allow(deprecated)] // reminders
    async fn plan(&mut self, turn: &Turn<Self>) {
        turn.send(ShelfClient::new(turn, "all").add("planned".into()));
        turn.remind_every("edit", SECOND).await.unwrap();
    }

    async fn visit(&mut self, turn: &Turn<Self>) {
        self.visits += 1;
        // From the second visit on, the shelf reads a board that has dropped the effects of the first.
        ShelfClient::new(turn, "all").read_board().await.unwrap();
    }

    fn edits(&self) -> u32 {
        self.edits
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.track_presence(view.me().visit(), view.me().visit());
        view.changes().map(|board| board.edits)
    }
}

fn run(kind: &Kind, test: impl AsyncFn(&World, &ClusterContext) + Sync) {
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            test(world, &world.start(1, [kind.clone(), Kind::of::<Shelf>()]).await).await;
        });
    }
}

fn strict() -> Kind {
    Kind::of::<Sheet>().create_on_read(false)
}

async fn assert_durable_call_runs(world: &World, context: &ClusterContext) {
    sleep(SECOND / 10).await;
    ShelfClient::new(context, "all").order("slow".to_string()).await.unwrap();
    eventually(world, 3 * SECOND, "the durable call runs", async || !traces_of(world, r#"edits\":1"#).is_empty()).await;
}

#[test]
fn pollers_do_not_starve_a_durable_call() {
    run(&strict(), async |world, context| {
        let sheet = SheetClient::new(context, "slow");
        let poll = async {
            loop {
                drop(sheet.edits().await);
                sleep(SECOND / 1000).await;
            }
        };
        tokio::select! {
            biased;
            () = poll => {}
            () = assert_durable_call_runs(world, context) => {}
        }
    });
}

#[test]
fn followers_do_not_starve_a_durable_call() {
    run(&Kind::of::<Sheet>(), async |world, context| {
        let sheet = SheetClient::new(context, "slow");
        sheet.edit().await.unwrap();
        let _followers = join_all((0..300).map(async |_| sheet.watch().follow().await.unwrap())).await;
        sleep(SECOND).await;
        sheet.as_ref().delete().await.unwrap();
        sleep(SECOND).await;
        assert_durable_call_runs(world, context).await;
    });
}

#[test]
fn presence_does_not_starve_a_durable_call() {
    run(&Kind::of::<Board>(), async |world, context| {
        let board = BoardClient::new(context, "all");
        let _followers = join_all((0..30).map(async |_| board.watch().follow().await.unwrap())).await;
        sleep(SECOND).await;
        board.as_ref().delete().await.unwrap();
        sleep(SECOND).await;
        assert_eq!(traces_of(world, "board"), [""; 0]);

        ShelfClient::new(context, "all").order_board().await.unwrap();
        eventually(world, 3 * SECOND, "the call runs", async || !traces_of(world, r#"edits\":1"#).is_empty()).await;
    });
}

#[test]
fn durable_call_keeps_its_effects_after_a_reader() {
    run(&Kind::of::<Board>().create_on_read(false), async |world, context| {
        let board = BoardClient::new(context, "all");
        assert!(is_not_found(&board.edits().await));
        let shelf = ShelfClient::new(context, "all");
        shelf.order_plan().await.unwrap();
        eventually(world, MINUTE, "its call arrives", async || shelf.count().await == Ok(1)).await;
        eventually(world, MINUTE, "its reminder fires", async || board.edits().await.is_ok_and(|it| it > 0)).await;
    });
}

#[test]
fn call_that_ends_such_an_activation_loses_no_message() {
    run(&Kind::of::<Sheet>(), async |world, context| {
        let sheet = SheetClient::new(context, "quick");
        let _follower = sheet.watch().follow().await.unwrap();
        sheet.as_ref().delete().await.unwrap();
        sleep(SECOND).await;
        world.inject(Fault::new(Action::Outage, 0, 15 * SECOND));
        sheet.edit().await.unwrap_err();
        sleep(20 * SECOND).await;
        assert_eq!(world.spawn_on(0, async |member| member.metrics().unwrap().lost_messages).await.unwrap(), 0);
    });
}

#[test]
fn followers_do_not_starve_a_direct_call() {
    run(&Kind::of::<Sheet>(), async |world, context| {
        let follow = async |member: ClusterContext| {
            let sheet = SheetClient::new(&member, "quick");
            let mut stream = sheet.watch().follow().await.unwrap();
            while stream.next().await.is_some() {}
        };
        let sheet = SheetClient::new(context, "quick");
        sheet.edit().await.unwrap();
        let edit = async {
            for _ in 0..5 {
                sleep(3 * SECOND).await;
                sheet.as_ref().delete().await.unwrap();
                sleep(3 * SECOND).await;
                sheet.edit().deadline(SECOND / 4).await.unwrap();
            }
        };
        tokio::select! {
            biased;
            _ = join_all((0..30).map(|_| world.spawn_on(0, follow))) => panic!("the followers have ended"),
            () = edit => {}
        }
    });
}

#[test]
fn pollers_do_not_starve_a_direct_call() {
    run(&strict(), async |world, context| {
        let poll = async |member: ClusterContext| {
            loop {
                drop(SheetClient::new(&member, "quick").edits().await);
                sleep(SECOND / 1000).await;
            }
        };
        let sheet = SheetClient::new(context, "quick");
        let edit = async {
            for _ in 0..5 {
                sleep(SECOND / 10).await;
                sheet.edit().deadline(SECOND / 4).await.unwrap();
                sheet.as_ref().delete().await.unwrap();
            }
        };
        tokio::select! {
            biased;
            _ = world.spawn_on(0, poll) => panic!("the poller has ended"),
            () = edit => {}
        }
    });
}

#[test]
fn follower_of_a_deleted_grain_runs_its_hook_only_once() {
    run(&Kind::of::<Sheet>(), async |_, context| {
        let sheet = SheetClient::new(context, "registers");
        sheet.edit().await.unwrap();
        let _follower = sheet.watch().follow().await.unwrap();
        sheet.as_ref().delete().await.unwrap();
        sleep(30 * SECOND).await;
        assert_eq!(ShelfClient::new(context, "all").count().await, Ok(2));
    });
}

#[test]
fn read_of_a_missing_grain_has_no_effect_through_its_hook() {
    run(&strict(), async |world, context| {
        assert!(is_not_found(&SheetClient::new(context, "registers").edits().await));
        assert_eq!(traces_of(world, "registers"), [""; 0]);
    });
}

#[test]
fn missing_grain_is_not_found_even_if_its_hook_would_fail() {
    run(&strict(), async |_, context| {
        let read = SheetClient::new(context, "fails").edits().await;
        assert!(is_not_found(&read), "{read:?}");
    });
}

#[test]
fn reads_of_a_starting_grain_do_not_fill_its_mailbox() {
    // `true` is the control.
    for creates in [true, false] {
        let kind = Kind::of::<Sheet>().create_on_read(creates).mailbox(NonZeroUsize::new(16).unwrap());
        run(&kind, async |_, context| {
            let sheet = SheetClient::new(context, "slow");
            sheet.edit().await.unwrap();
            sheet.as_ref().deactivate().await.unwrap();
            sleep(SECOND).await;
            let read = async |index: u32| {
                sleep(SECOND / 500 * index).await;
                drop(sheet.edits().await);
            };
            let edit = async {
                sleep(SECOND / 8).await;
                sheet.edit().await
            };
            let (_, edited) = tokio::join!(join_all((0..40).map(read)), edit);
            assert_eq!(edited, Ok(()), "create_on_read({creates})");
        });
    }
}
