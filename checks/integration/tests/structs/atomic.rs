//! Atomic calls: what they change and return. `durability/bank.rs` has real processes.

mod conditions;
mod faults;
mod jobs;
mod keys;
mod names;
mod new_grains;
mod outages;
mod races;
mod rejections;
mod version_checks;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use gristmill::calls::{AtomicParts as _, MetadataKey, Request};
use gristmill::hosting::IncomingCall;
use gristmill::pubsub::Topic;
use gristmill::report::Wanted;
use gristmill::storage::Sql;
use gristmill::{CallError, ClusterContext, ErrorCode, GrainClient as _, GrainError, Kind, Turn, View};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::account::{Account, Declined, Ending, Gate, SEATS, account};
use crate::{SECOND, becomes, builder, failure, rows, stored};

const USER: MetadataKey<String> = MetadataKey::new("user");
/// Two names, in both orders of the visits.
const BOTH_ORDERS: [[&str; 2]; 2] = [["a", "z"], ["z", "a"]];
const NEWS: [Topic<u64>; 2] = [Topic::durable("durable"), Topic::at_most_once("live")];

#[derive(Default, Clone, Serialize, Deserialize)]
struct Card {
    points: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    news: Vec<u64>,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("{0} points are missing")]
struct TooFew(u64);

/// The service of all cards.
#[derive(Clone)]
struct Probe {
    gate: Gate,
    /// The number of changes that have run.
    runs: Arc<AtomicUsize>,
}

#[gristmill::grain]
impl Card {
    fn add(&mut self, probe: &Probe, points: u64) -> u64 {
        probe.runs.fetch_add(1, SeqCst);
        self.points += points;
        self.points
    }

    fn spend(&mut self, probe: &Probe, points: u64) -> Result<u64, TooFew> {
        probe.runs.fetch_add(1, SeqCst);
        self.has(points)?;
        self.points -= points;
        Ok(self.points)
    }

    async fn add_slowly(&mut self, probe: &Probe) -> u64 {
        probe.gate.pass().await;
        self.add(probe, 1)
    }

    async fn add_after(&mut self, probe: &Probe, delay: Duration) -> u64 {
        sleep(delay).await;
        self.add(probe, 1)
    }

    /// Spends all points, and sends its own deletion.
    fn redeem(&mut self, turn: &Turn<Self>, if_empty: Ending) -> Result<u64, CallError<TooFew>> {
        turn.send(turn.me().erase());
        match if_empty {
            Ending::Refuse if self.points == 0 => Err(TooFew(1))?,
            Ending::Fail if self.points == 0 => Err(CallError::failed("no such card"))?,
            Ending::Panic if self.points == 0 => panic!("no such card"),
            _ => Ok(std::mem::take(&mut self.points)),
        }
    }

    fn erase(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    fn announce(&mut self, turn: &Turn<Self>, number: u64) {
        for topic in &NEWS {
            turn.publish(topic, &number);
        }
        turn.start_timer(SECOND, turn.me().tick());
    }

    fn subscribe(&mut self, turn: &Turn<Self>) {
        for topic in &NEWS {
            turn.subscribe(topic);
        }
    }

    #[call(subscriber)]
    fn hear(&mut self, number: u64) {
        self.news.push(number);
    }

    #[call(self_only)]
    fn tick(&mut self, turn: &Turn<Self>) {
        self.points += 100;
        turn.stop_timer(turn.me().tick());
    }

    fn describe(&mut self, turn: &Turn<Self>) -> (Option<String>, String) {
        (turn.metadata(USER), turn.id())
    }

    fn points(&self) -> u64 {
        self.points
    }

    fn news(&self) -> Vec<u64> {
        self.news.clone()
    }

    fn has(&self, points: u64) -> Result<(), TooFew> {
        if points > self.points { Err(TooFew(points - self.points)) } else { Ok(()) }
    }

    fn watch(&self, view: &View<Self>) -> impl futures_util::Stream<Item = u64> {
        view.changes().map(|card| card.points)
    }
}

/// A cluster with cards and accounts.
struct Shop {
    cluster: TestCluster,
    /// That of member 0.
    context: ClusterContext,
    probe: Probe,
}

impl Shop {
    async fn start(members: usize) -> Self {
        Self::start_with(builder().members(members), |cards| cards).await
    }

    async fn start_with(builder: TestClusterBuilder, configure: impl FnOnce(Kind) -> Kind) -> Self {
        let probe = Probe { gate: Gate::new(), runs: Arc::default() };
        let cards = configure(Kind::with::<Card>(probe.clone()));
        let cluster = builder.tables(SEATS).kind(cards).kind(Kind::with::<Account>(probe.gate.clone())).start().await;
        Self { context: cluster.member(0).context().clone(), cluster, probe }
    }

    fn card(&self, name: &str) -> CardClient {
        CardClient::new(&self.context, name)
    }

    /// Returns the cards "a", with 10 points, and "b".
    async fn pair(&self) -> [CardClient; 2] {
        self.card("a").add(10).await.unwrap();
        ["a", "b"].map(|name| self.card(name))
    }

    /// Returns a card with 10 points on one member, and one that is visited after it on another.
    async fn pair_on(&self, [first, second]: [usize; 2]) -> [CardClient; 2] {
        let names = |member| self.cluster.owned_by(member, CardClient::KIND).map(|grain| grain.identity);
        let first = names(first).next().unwrap();
        let second = names(second).find(|name| *name > first).unwrap();
        self.card(&first).add(10).await.unwrap();
        [self.card(&first), self.card(&second)]
    }

    async fn await_deletion(&self, card: &CardClient) {
        becomes(|| stored(&self.cluster, CardClient::KIND, card.grain_name()), None).await;
    }

    /// Asserts the points of cards, in memory and in the backend.
    async fn assert_points<const N: usize>(&self, cards: [&CardClient; N], expected: [u64; N]) {
        for (card, expected) in cards.into_iter().zip(expected) {
            assert_eq!(card.points().await, Ok(expected), "{}", card.grain_name());
            let json = stored(&self.cluster, CardClient::KIND, card.grain_name()).await.filter(|it| !it.is_empty());
            let stored: Card = json.map(|json| serde_json::from_str(&json).unwrap()).unwrap_or_default();
            assert_eq!(stored.points, expected, "the record of {}", card.grain_name());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn grains_on_any_members_change_together() {
    let mut shop = Shop::start(3).await;
    let client = shop.cluster.add_client().await;
    let [a, b] = shop.pair_on([1, 2]).await;
    for (node, given) in [0, 1, 2, client].into_iter().zip(1..) {
        let context = shop.cluster.member(node).context();
        let call = context.atomically((b.add(1), account(&shop.cluster, "z").deposit(2), a.add(0)));
        assert_eq!(call.await, Ok((given, 2 * given, 10)));
    }
    shop.assert_points([&a, &b], [10, 4]).await;
}

#[tokio::test(start_paused = true)]
async fn refusal_at_any_position_undoes_all_parts() {
    let shop = Shop::start(2).await;
    let cards = ["a", "b", "c"].map(|name| shop.card(name));
    for card in &cards {
        card.add(5).await.unwrap();
    }
    for refusing in 0..3 {
        let parts = [2, 0, 1].map(|index| cards[index].spend(if index == refusing { 7 } else { 1 }));
        assert_eq!(shop.context.atomically(parts).await, Err(TooFew(2).into()));
        shop.assert_points(cards.each_ref(), [5; 3]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn results_have_the_shape_of_the_parts() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    let payouts: Vec<_> = [("z", 1), ("y", 2)].map(|(name, points)| shop.card(name).add(points)).into();
    let parts = (payouts, Some(b.points()), None::<Request<u64>>, (a.spend(3),));
    assert_eq!(shop.context.atomically(parts).await, Ok((vec![1, 2], Some(0), None, (7,))));
    assert_eq!(shop.context.atomically(a.spend(1)).await, Ok(6));
    assert_eq!(shop.context.atomically(Vec::<Request<u64>>::new()).await, Ok(vec![]));
}

#[tokio::test(start_paused = true)]
async fn refusals_of_other_types_are_converted() {
    let shop = Shop::start(1).await;
    let [a, _] = shop.pair().await;
    let alice = account(&shop.cluster, "alice");
    let buy = |points| {
        let condition = a.has(points).map_refusal(|TooFew(missing)| Declined::TooLittle { missing });
        shop.context.atomically((condition, alice.deposit(1)))
    };
    assert_eq!(buy(10).await, Ok(((), 1)));
    assert_eq!(buy(13).await, Err(Declined::TooLittle { missing: 3 }.into()));
    alice.close().await.unwrap();
    assert_eq!(buy(10).await, Err(Declined::Closed.into()));
    let both = (shop.card("c").has(0), a.has(12)).map_refusal(|TooFew(missing)| Declined::TooLittle { missing });
    let refused = shop.context.atomically((account(&shop.cluster, "bob").deposit(1), both)).await;
    assert_eq!(refused, Err(Declined::TooLittle { missing: 2 }.into()));
    assert_eq!(a.spend(11).map_refusal(|_| Declined::Closed).await, Err(Declined::Closed.into()));
}

#[tokio::test(start_paused = true)]
async fn reads_see_one_instant_and_store_nothing() {
    let shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    assert_eq!(shop.context.atomically((a.points(), b.points())).once("ignored").await, Ok((10, 0)));
    assert_eq!(stored(&shop.cluster, CardClient::KIND, b.grain_name()).await, None);

    b.add(10).await.unwrap();
    let transfers = join_all([(&a, &b), (&b, &a)].map(async |(from, to)| {
        for _ in 0..10 {
            shop.context.atomically((from.spend(1), to.add(1))).await.unwrap();
        }
    }));
    let audits = async {
        for _ in 0..20 {
            let (first, second) = shop.context.atomically((a.points(), b.points())).await.unwrap();
            assert_eq!(first + second, 20);
        }
    };
    tokio::join!(transfers, audits);
    assert_eq!(shop.cluster.running().map(|node| node.context().metrics().unwrap().atomic_retries).sum::<u64>(), 0);
}

#[tokio::test(start_paused = true)]
async fn duplicate_gets_the_stored_answer_and_runs_nothing() {
    let shop = Shop::start(2).await;
    let [a, b] = shop.pair().await;
    let give = |points, key| shop.context.atomically((b.add(points), a.spend(points))).once(key);
    assert_eq!(tokio::join!(give(4, "one"), give(4, "one")), (Ok((4, 6)), Ok((4, 6))));
    assert_eq!(give(7, "two").await, Err(TooFew(1).into()));

    a.add(10).await.unwrap();
    let runs = shop.probe.runs.load(SeqCst);
    for card in [&a, &b] {
        card.as_ref().deactivate().await.unwrap();
    }
    assert_eq!(give(4, "one").await, Ok((4, 6)));
    assert_eq!(give(7, "two").await, Err(TooFew(1).into()));
    assert_eq!(shop.probe.runs.load(SeqCst), runs);
    shop.assert_points([&a, &b], [16, 4]).await;
}

#[tokio::test(start_paused = true)]
async fn refusal_of_a_later_grain_is_stored() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    let take = || shop.context.atomically((a.add(1), b.spend(1))).once("key");
    assert_eq!(take().await, Err(TooFew(1).into()));
    b.add(1).await.unwrap();
    assert_eq!(take().await, Err(TooFew(1).into()));
    shop.assert_points([&a, &b], [10, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn key_cannot_be_reused_with_other_parts() {
    let shop = Shop::start(1).await;
    let payer = shop.card("m");
    payer.add(10).await.unwrap();
    let give = |to, points| shop.context.atomically((payer.spend(points), shop.card(to).add(points))).once("key");
    assert_eq!(give("b", 1).await, Ok((9, 1)));

    // These are visited before and after the payer.
    for (to, points) in [("b", 2), ("a", 1), ("z", 1)] {
        failure(give(to, points).await, ErrorCode::InvalidArgument);
    }
    failure(payer.spend(1).once("key").await, ErrorCode::InvalidArgument);
    shop.assert_points([&payer, &shop.card("a"), &shop.card("z")], [9, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn keys_of_different_owners_do_not_collide() {
    let shop = Shop::start(1).await;
    // The shared grain is visited before and after the owners.
    for (shared, key) in [("a", "one"), ("z", "two")] {
        let describe =
            |owner| shop.context.atomically((shop.card(owner).add(1), shop.card(shared).describe())).once(key);
        let first = describe("m").await.unwrap();
        let second = describe("n").await.unwrap();
        assert_ne!(first.1, second.1, "the ids of the turns");
        shop.card(shared).describe().once(key).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn scope_of_the_call_or_its_first_part_applies() {
    const TENANT: MetadataKey<u32> = MetadataKey::new("tenant").idempotency_scope();
    let shop = Shop::start(1).await;
    let [a, b] = ["a", "b"].map(|name| shop.card(name));
    let on_call = |tenant| shop.context.atomically((b.add(1), a.add(1))).with(TENANT, tenant).once("key");
    let on_part = |tenant| shop.context.atomically((b.add(1).with(TENANT, tenant), a.add(1))).once("key");
    assert_eq!([on_call(1).await, on_call(2).await], [Ok((1, 1)), Ok((2, 2))]);
    assert_eq!([on_part(1).await, on_part(3).await], [Ok((1, 1)), Ok((3, 3))]);

    capture_log();
    let on_later_part = |tenant| shop.context.atomically((b.add(1), a.add(1).with(TENANT, tenant))).once("key");
    assert_eq!(on_later_part(4).with(TENANT, 4).await, Ok((4, 4)));
    assert_eq!(count_logged("ignores the idempotency scope"), 0);
    assert_eq!([on_later_part(5).await, on_later_part(6).await], [Ok((5, 5)), Ok((5, 5))]);
    assert_ne!(count_logged("ignores the idempotency scope"), 0);
}

#[tokio::test(start_paused = true)]
async fn duplicate_may_have_its_parts_in_another_order() {
    let shop = Shop::start(2).await;
    let cards = ["a", "b", "c"].map(|name| shop.card(name));
    let add = |order: [usize; 3], key: u64| {
        shop.context.atomically(order.map(|index| cards[index].add(1))).once(key.to_string())
    };
    for (order, key) in [[0, 1, 2], [1, 2, 0], [2, 0, 1]].into_iter().zip(1..) {
        assert_eq!(add(order, key).await, Ok([key; 3]));
        for other in [[0, 2, 1], [1, 0, 2], [2, 1, 0]] {
            assert_eq!(add(other, key).await, Ok([key; 3]));
        }
    }
    shop.assert_points(cards.each_ref(), [3; 3]).await;
}

#[tokio::test(start_paused = true)]
async fn key_outlives_the_deletion_of_some_grains() {
    for deleted in [[0, 0], [0, 1], [1, 2]] {
        let shop = Shop::start(2).await;
        let cards = ["a", "b", "c"].map(|name| shop.card(name));
        let add = || shop.context.atomically([1, 0, 2].map(|index| cards[index].add(index as u64 + 1))).once("key");
        assert_eq!(add().await, Ok([2, 1, 3]));

        let mut expected = [1, 2, 3];
        for index in deleted {
            cards[index].as_ref().delete().await.unwrap();
            expected[index] = 0;
        }
        assert_eq!(add().await, Ok([2, 1, 3]));
        shop.assert_points(cards.each_ref(), expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rows_indexes_and_durable_calls_are_in_the_commit() {
    let shop = Shop::start(2).await;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| account(&shop.cluster, name));
    let change =
        |last| shop.context.atomically((alice.change_everything(Ending::Succeed), carol.change_everything(last)));

    assert_eq!(change(Ending::Refuse).await, Err(Declined::Closed.into()));
    failure(change(Ending::Fail).await, ErrorCode::Internal);
    failure(change(Ending::Panic).await, ErrorCode::Panicked);
    for letter in *b"CIQ" {
        assert_eq!(rows(&shop.cluster, letter).await.len(), 0);
    }
    assert_eq!(shop.context.atomically((alice.visits(), carol.visits(), bob.balance())).await, Ok((0, 0, 0)));

    change(Ending::Succeed).await.unwrap();
    becomes(|| bob.balance(), Ok(2)).await;
    for account in [&alice, &carol] {
        assert_eq!(account.log().await, Ok(vec![(1, "changed".into())]));
        assert_eq!(account.visits().await, Ok(1));
    }
    assert_eq!(shop.context.find(Account::BALANCE).page(10).await.unwrap().grains.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn violated_constraint_refuses_the_whole_call() {
    let shop = Shop::start(2).await;
    let [alice, bob] = ["alice", "bob"].map(|name| account(&shop.cluster, name));
    let book = |first, second, key| shop.context.atomically((alice.book(first), bob.book(second))).once(key);
    book(1, 2, "both").await.unwrap();
    let error = book(3, 1, "taken").await.unwrap_err();
    assert!(error.is_final() && error.to_string().contains("constraint"), "{error}");

    assert_eq!(shop.cluster.query(Sql::new("SELECT seat FROM seats")).await.len(), 2);
    assert_eq!(shop.context.atomically((alice.balance(), bob.balance())).await, Ok((1, 1)));
    assert_eq!(book(3, 1, "taken").await, Err(error));
}

#[tokio::test(start_paused = true)]
async fn publications_timers_and_streams_follow_the_commit() {
    let shop = Shop::start(2).await;
    let [a, b] = shop.pair().await;
    let reader = shop.card("reader");
    reader.subscribe().await.unwrap();
    let mut points = a.watch().await.unwrap();
    assert_eq!(points.next().await, Some(Ok(10)));

    assert_eq!(shop.context.atomically((a.announce(1), b.spend(1))).await, Err(TooFew(1).into()));
    assert_eq!(shop.context.atomically((a.add(5), b.spend(1))).await, Err(TooFew(1).into()));
    sleep(5 * SECOND).await;
    assert_eq!((reader.news().await, a.points().await), (Ok(vec![]), Ok(10)));

    shop.context.atomically((a.announce(2), b.add(1))).await.unwrap();
    becomes(|| reader.news(), Ok(vec![2, 2])).await;
    becomes(|| a.points(), Ok(110)).await;
    let seen: Vec<_> = points.take_until(sleep(SECOND)).map(Result::unwrap).collect().await;
    assert_eq!(seen.into_iter().find(|points| *points != 10), Some(110));
}

#[tokio::test(start_paused = true)]
async fn caller_counts_a_call_once_for_its_first_kind() {
    let shop = Shop::start(1).await;
    shop.context.atomically((shop.card("a").add(1), account(&shop.cluster, "z").deposit(1))).await.unwrap();
    let calls = shop.context.report(Wanted::default()).await.calls;
    assert_eq!(Vec::from_iter(calls.iter().map(|(kind, calls)| (&**kind, calls.total()))), [("account", 1)]);
}

#[tokio::test(start_paused = true)]
async fn each_part_has_its_metadata_and_its_own_id() {
    let shop = Shop::start(2).await;
    let [a, b] = shop.pair().await;
    let parts = (a.describe(), b.describe().with(USER, "own".into()));
    let (first, second) = shop.context.atomically(parts).with(USER, "shared".into()).once("key").await.unwrap();
    assert_eq!([first.0, second.0], [Some("shared".into()), Some("own".into())]);
    assert_ne!(first.1, second.1);
}

#[tokio::test(start_paused = true)]
async fn interceptors_and_self_only_check_each_part() {
    let guard = |call: &IncomingCall<'_>| match call.metadata(USER) {
        Some(user) if user == "thief" && call.identity().identity == "b" => {
            Err(GrainError::permission_denied(format!("no `{}`", call.method())))
        }
        _ => Ok(()),
    };
    let shop = Shop::start_with(builder().members(2), |cards| cards.intercept(guard)).await;
    let [a, b] = shop.pair().await;
    let give = |user: &str| shop.context.atomically((a.spend(1), b.add(1))).with(USER, user.into()).once("key");

    // A denial is not stored, and a duplicate is denied too.
    assert!(give("thief").await.unwrap_err().to_string().contains("no `add`"));
    assert_eq!(give("owner").await, Ok((9, 1)));
    assert!(give("thief").await.unwrap_err().to_string().contains("no `add`"));

    let error = shop.context.atomically((a.spend(1), b.tick())).await.unwrap_err();
    assert!(error.is_final() && error.to_string().contains("tick"), "{error}");
    shop.assert_points([&a, &b], [9, 1]).await;
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Meter {
    ticks: u64,
    activations: u64,
}

#[gristmill::grain]
impl Meter {
    #[call(on_activate)]
    fn open(&mut self) {
        self.activations += 1;
    }

    #[call(write_behind)]
    fn count(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    fn ticks(&self) -> u64 {
        self.ticks
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_and_unsaved_changes_outlive_an_undone_part() {
    let shop = Shop::start_with(builder().members(1).kind(Kind::of::<Meter>()), |cards| cards).await;
    let meter = MeterClient::new(&shop.context, "m");
    let stored_meter = async || stored(&shop.cluster, MeterClient::KIND, "m").await.unwrap();
    let seat = |seat| account(&shop.cluster, "alice").book(seat);
    seat(1).await.unwrap();

    shop.context.atomically((meter.count(), seat(1))).await.unwrap_err();
    assert_eq!(stored_meter().await, r#"{"ticks":0,"activations":1}"#);
    assert_eq!(meter.count().await, Ok(1));
    shop.context.atomically((meter.count(), seat(1))).await.unwrap_err();
    assert_eq!(stored_meter().await, r#"{"ticks":1,"activations":1}"#);

    assert_eq!(shop.context.atomically((meter.count(), seat(2))).await, Ok::<_, CallError>((2, ())));
    assert_eq!(stored_meter().await, r#"{"ticks":2,"activations":1}"#);
}
