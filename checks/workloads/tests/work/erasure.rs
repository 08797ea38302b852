//! An erasure finds every grain of a tenant or a kind, wherever it exists, and touches no other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::{Job, Recurrence};
use gristmill::monitoring::{Erasure, ErasureError};
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::{CallError, ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::deletion::traces_of;
use crate::harness::{DAY, MINUTE, SECOND, deploy, eventually};

const NEWS: Topic<u32> = Topic::durable("news");

/// How `acme` occurs in the traces of its grains, but not in those of `acme2`.
const ACME: &str = r#"acme\""#;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the document is locked")]
struct Locked;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Doc {
    edits: u32,
}

#[gristmill::grain(name_type = (String, u32))]
impl Doc {
    const EDITS: Index<DocClient, Self, u32> = Index::new("edits", |doc| Some(doc.edits));

    fn edit(&mut self) {
        self.edits += 1;
    }

    #[call(write_behind)]
    fn draft(&mut self) {
        self.edits += 1;
    }

    fn edits(&self) -> u32 {
        self.edits
    }

    fn fail(&mut self) -> Result<(), CallError> {
        Err(CallError::failed("down"))
    }

    fn refuse(&mut self) -> Result<(), Locked> {
        Err(Locked)
    }

    #[allow(deprecated)] // reminders
    async fn remind(&mut self, turn: &Turn<Self>) {
        turn.remind_every("edit", DAY).await.unwrap();
    }

    fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    fn hear(&mut self, edits: u32) {
        self.edits += edits;
    }

    async fn wait(job: &Job<Self>) {
        job.sleep("wait", DAY).await;
    }

    /// The deletion of the next document sends a fallback to this one.
    fn ask_next(&mut self, turn: &Turn<Self>) {
        let (tenant, number) = turn.name().clone();
        turn.send(DocClient::new(turn, (tenant, number + 1)).fail()).or(turn.me().edit());
    }

    async fn circulate(&mut self, turn: &Turn<Self>, pause: Duration) {
        sleep(pause).await;
        let (tenant, number) = turn.name().clone();
        turn.send(DocClient::new(turn, (tenant, (number + 1) % 3)).circulate(pause));
    }

    async fn hang(&mut self) {
        sleep(DAY).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Lobby {
    guests: u32,
}

#[gristmill::grain(memory, movable)]
impl Lobby {
    fn enter(&mut self) -> u32 {
        self.guests += 1;
        self.guests
    }
}

/// Belongs to no tenant.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Office {
    refunds: u32,
}

#[gristmill::grain]
impl Office {
    /// Four of the calls have a fallback.
    fn send_work(&mut self, turn: &Turn<Self>, tenant: String) {
        let doc = |number| DocClient::new(turn, (tenant.clone(), number));
        turn.send(doc(10).fail()).or(turn.me().refund());
        turn.send(doc(11).refuse());
        turn.send(doc(12).wait()).or(turn.me().refund());
        turn.after(DAY).send(doc(13).edit()).or(turn.me().refund());
        turn.after(DAY).send(doc(14).wait()).or(turn.me().refund());
        turn.after(DAY).send(doc(15).edit());
        turn.every(Recurrence::interval(DAY)).send(doc(16).edit());
    }

    fn refund(&mut self) {
        self.refunds += 1;
    }

    fn refunds(&self) -> u32 {
        self.refunds
    }
}

fn kinds() -> [Kind; 3] {
    [Kind::of::<Doc>().write_behind_delay(MINUTE), Kind::of::<Lobby>(), Kind::of::<Office>()]
}

fn doc(context: &ClusterContext, tenant: &str, number: u32) -> DocClient {
    DocClient::new(context, (tenant.into(), number))
}

fn erasure(context: &ClusterContext) -> Erasure {
    erasure_of(context, "acme")
}

fn erasure_of(context: &ClusterContext, tenant: &str) -> Erasure {
    context.operator("test").erase_all(["doc", "lobby"]).first_part(tenant)
}

async fn create(context: &ClusterContext, docs: u32) {
    join_all((0..docs).map(async |number| doc(context, "acme", number).edit().await.unwrap())).await;
}

/// Each document exists in another way.
async fn populate(context: &ClusterContext, tenant: &str) {
    let doc = |number| doc(context, tenant, number);
    doc(0).edit().await.unwrap();
    doc(1).remind().await.unwrap();
    doc(2).listen().await.unwrap();
    doc(3).refuse().once("key").await.unwrap_err();
    OfficeClient::new(context, "office").send_work(tenant.into()).await.unwrap();
    sleep(SECOND / 2).await;
    for number in [0, 1, 2, 3, 10, 11, 12] {
        doc(number).as_ref().deactivate().await.unwrap();
    }
    doc(4).draft().await.unwrap();
    LobbyClient::new(context, tenant).enter().await.unwrap();
}

async fn assert_erased(world: &World) {
    sleep(3 * SECOND).await;
    assert_eq!([traces_of(world, ACME), traces_of(world, "acme\"")].concat(), [""; 0]);
}

#[test]
fn tenant_is_erased_with_its_pending_work() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(2, kinds()).await;
        tokio::join!(populate(&context, "acme"), populate(&context, "acme2"));
        let plan = erasure(&context).dry_run().await.unwrap();
        assert_eq!((plan.grains["doc"], plan.grains["lobby"], plan.scheduled_calls), (8, 1, 4));
        assert_ne!(traces_of(world, ACME), [""; 0]);

        assert_eq!(erasure(&context).run().await.unwrap(), plan);
        assert_erased(world).await;
        assert_eq!(erasure_of(&context, "acme2").dry_run().await.unwrap(), plan);
        assert_eq!(OfficeClient::new(&context, "office").refunds().await, Ok(4));
        assert_eq!(doc(&context, "acme", 4).edits().await, Ok(0));
        assert_eq!(LobbyClient::new(&context, "acme").enter().await, Ok(1));
    });
}

#[test]
fn fallbacks_within_the_tenant_recreate_nothing() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, kinds()).await;
        join_all((0..5).map(async |number| doc(&context, "acme", number).ask_next().await.unwrap())).await;
        assert_eq!(erasure(&context).run().await.unwrap().total_grains(), 6);
        assert_erased(world).await;
    });
}

#[test]
fn endless_cycle_of_calls_is_erased() {
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            let context = world.start(1, kinds()).await;
            for pause in [0, 10, 50, 1_000].map(Duration::from_millis) {
                doc(&context, "acme", 0).circulate(pause).await.unwrap();
                erasure(&context).run().await.unwrap();
                assert_erased(world).await;
            }
        });
    }
}

#[test]
fn kind_without_a_host_is_erased_with_its_index() {
    run_once(World::builder(), 0, async |world| {
        world.next_version(kinds());
        let context = world.start(1, [Kind::of::<Office>()]).await;
        world.inject(Fault::new(Action::UpgradeAll, 0, Duration::ZERO));
        world.settle().await;
        populate(&context, "acme").await;
        world.inject(Fault::new(Action::RollbackAll, 0, Duration::ZERO));
        world.await_recovery().await;
        // Until then, the host may only be restarting.
        sleep(MINUTE).await;
        let office = OfficeClient::new(&context, "office");
        office.send_work("acme2".into()).await.unwrap();

        let response = AdminApi::new(world).post("erase-all?kind=doc&whole_kind=true").await;
        assert_eq!(response.body["grains"], json!({ "doc": 11 }), "{response:?}");
        eventually(world, MINUTE, "the kind is gone", async || traces_of(world, "doc").is_empty()).await;
        eventually(world, MINUTE, "all are refunded", async || office.refunds().await == Ok(8)).await;
    });
}

#[test]
fn erasure_is_repeated_after_its_node_has_crashed() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(2, kinds()).await;
        create(&context, 140).await;
        OfficeClient::new(&context, "office").send_work("acme".into()).await.unwrap();
        let crashing = world.clone();
        let crash = move |_: &_| crashing.inject(Fault::new(Action::Crash, 0, Duration::ZERO));
        assert!(world.spawn_on(0, async move |member| erasure(&member).on_progress(crash).run().await).await.is_err());

        let reports = Arc::new(Mutex::new(Vec::new()));
        let reported = Arc::clone(&reports);
        let erasure = erasure(&context).on_progress(move |counts| reported.lock().unwrap().push(counts.clone()));
        let counts = erasure.run().await.unwrap();
        assert!((1..140).contains(&counts.total_grains()), "{counts:?}");
        assert!(matches!(&reports.lock().unwrap()[..], [_, .., last] if *last == counts));
        assert_erased(world).await;
        assert_eq!(OfficeClient::new(&context, "office").refunds().await, Ok(4));
    });
}

#[test]
fn writer_fails_an_erasure_but_a_singleton_does_not() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, [Kind::of::<Doc>(), Kind::of::<Lobby>().singleton("acme")]).await;
        let erasure = erasure(&context);
        let doc = doc(&context, "acme", 0);
        let write = async {
            loop {
                drop(doc.edit().await);
                sleep(SECOND / 20).await;
            }
        };
        let result = tokio::select! { biased; result = write => result, result = erasure.run() => result };
        assert_eq!(result, Err(ErasureError::Recreated(doc.as_ref().identity().clone())));
        erasure.run().await.unwrap();
        assert_erased(world).await;
    });
}

#[test]
fn stuck_grain_is_named_and_the_others_are_erased() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, kinds()).await;
        create(&context, 3).await;
        let stuck = doc(&context, "acme", 1);
        stuck.hang().one_way().await.unwrap();

        let error = erasure(&context).run().await.unwrap_err();
        assert!(matches!(&error, ErasureError::NotDeleted { grain, .. } if grain == stuck.as_ref().identity()));
        assert_eq!(context.find_all::<DocClient>().count().await, Ok(1));
        let admin = AdminApi::new(world);
        let events = admin.get("events").await.to_string();
        // The command-line interface finds the progress by this text.
        let plan = admin.get("erase-all?kind=doc&kind=lobby&first_part=acme").await;
        let progress = json!(format!("is erasing {}", plan["selection"].as_str().unwrap())).to_string();
        for text in ["was asked by test to erase", &progress, "2 so far", "has not finished erasing"] {
            assert!(events.contains(text), "{text} in {events}");
        }
        stuck.as_ref().deactivate().await.unwrap();
        erasure(&context).run().await.unwrap();
    });
}

#[test]
fn invalid_selection_erases_nothing() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, kinds()).await;
        create(&context, 1).await;
        assert!(matches!(erasure_of(&context, "").run().await, Err(ErasureError::Invalid(_))));

        let admin = AdminApi::new(world);
        let parts = ["first_part=", "first_part", "first_part=%00", "firstpart=acme", "first_part=a&first_part=acme"];
        let kinds = ["kind=", "kind=gristmill", "kind=topic", "kind=gristmill/topic", "kind=gristmill/receipt"];
        let choices = ["kind=acme", "whole_kind=false", "whole_kind=", "whole_kind=true&first_part=acme"];
        let queries = parts.iter().chain(&choices).map(|invalid| format!("kind=doc&{invalid}"));
        let queries = queries.chain(kinds.map(|invalid| format!("whole_kind=true&kind=doc&{invalid}")));
        for path in queries.chain(["first_part=acme".into()]).map(|query| format!("erase-all?{query}")) {
            assert!(admin.get(&path).await["error"].is_string(), "{path}");
            assert_eq!(admin.post(&path).await.status, 400, "{path}");
        }
        assert_eq!(doc(&context, "acme", 0).edits().await, Ok(1));
    });
}

#[test]
fn erasure_that_cannot_begin_is_not_to_be_retried() {
    run_once(World::builder().without_database(), 0, async |world| {
        world.start(1, [Kind::of::<Lobby>()]).await;
        assert_eq!(AdminApi::new(world).post("erase-all?kind=lobby&whole_kind=true").await.status, 409);
    });
}

#[test]
fn misspelled_kind_is_reported() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, kinds()).await;
        let erasure = context.operator("test").erase_all(["doc", "loby"]).first_part("acme");
        assert_eq!(erasure.dry_run().await.unwrap().unknown_kinds, ["loby"]);
        assert_eq!(erasure.run().await.unwrap().unknown_kinds, ["loby"]);

        let admin = AdminApi::new(world);
        let path = "erase-all?kind=doc&kind=loby&first_part=acme";
        assert_eq!(admin.get(path).await["unknown_kinds"], json!(["loby"]));
        let answer = admin.post(path).await.body;
        assert_eq!(answer["unknown_kinds"], json!(["loby"]));
        assert!(answer["text"].as_str().unwrap().contains("No grain of doc matches"), "{answer}");
    });
}

#[test]
fn new_node_treats_no_kind_as_removed() {
    run_once(World::builder(), 0, async |world| {
        world.next_version(kinds());
        let context = world.start(1, [Kind::of::<Office>()]).await;
        deploy(world, Action::UpgradeAll).await;
        create(&context, 1).await;
        doc(&context, "acme2", 0).edit().await.unwrap();
        deploy(world, Action::RollbackAll).await;
        world.inject(Fault::new(Action::Restart, 0, SECOND));
        world.await_recovery().await;

        let traces = traces_of(world, "acme2").len();
        world.spawn_on(0, async |member| erasure(&member).run().await).await.unwrap().unwrap();
        assert_eq!(traces_of(world, "acme2").len(), traces, "the other tenant keeps its index entry");
    });
}
