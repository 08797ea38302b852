use std::cell::Cell;

use futures_util::future::{join_all, try_join_all};
use gristmill::{
    ClusterConfig, ClusterContext, Commit, Find, FindError, GrainClient as _, GrainContext, GrainError,
    GrainStorage as _, Index, Kind, MemoryStorage, NewState, Rows, Sql, State, StateChange, Turn,
};
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;

use crate::Database;

#[derive(Clone, PartialEq, prost::Message)]
struct Lot {
    #[prost(uint64, tag = "1")]
    ends: u64,
    #[prost(string, repeated, tag = "2")]
    tags: Vec<String>,
}

const ENDS: Index<AuctionClient, Lot, u64> = Index::new("ends", |lot| (lot.ends > 0).then_some(lot.ends));
const PARITY: Index<AuctionClient, Lot, (bool, u64)> = Index::new("parity", |lot| Some((lot.ends % 2 == 0, lot.ends)));
const TAGS: Index<AuctionClient, Lot, String> = Index::many("tags", |lot| lot.tags.clone());

#[gristmill::grain]
trait Auction {
    async fn end_at(&mut self, ends: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Saves outside a transaction.
    async fn tag(&mut self, tag: String) -> Result<(), GrainError>;
    async fn forget(&mut self) -> Result<(), GrainError>;
    /// Adds a row, or removes it.
    async fn note(&mut self, exists: bool, turn: &Turn) -> Result<(), GrainError>;
}

#[derive(Default)]
struct House(State<Lot>);

impl Auction for House {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn end_at(&mut self, ends: u64, _: &Turn) -> Result<(), GrainError> {
        self.0.save(|lot| lot.ends = u64::MAX).await?;
        Ok(self.0.save(|lot| lot.ends = ends).await?)
    }

    async fn tag(&mut self, tag: String) -> Result<(), GrainError> {
        Ok(self.0.save(|lot| lot.tags.push(tag)).await?)
    }

    async fn note(&mut self, exists: bool, turn: &Turn) -> Result<(), GrainError> {
        let notes = Rows::<u8, ()>::open(turn, "notes").await?;
        if exists {
            notes.insert(turn, &0, &())
        } else {
            notes.remove(turn, &0)
        }
        Ok(())
    }

    async fn forget(&mut self) -> Result<(), GrainError> {
        Ok(self.0.clear().await?)
    }
}

fn house() -> Kind {
    House::kind(House::default)
}

/// The names on all pages.
async fn pages<K>(mut find: Find<AuctionClient, K>, size: usize) -> Vec<String> {
    let mut names = Vec::new();
    loop {
        let page = find.page(size).await.unwrap();
        names.extend(page.grains.iter().map(|grain| grain.grain_name().to_owned()));
        let Some(next) = page.next else { break };
        assert_eq!(page.grains.len(), size);
        find = find.after(next);
    }
    assert_eq!(find.count().await, Ok(names.len() as u64));
    names
}

async fn found<K>(find: Find<AuctionClient, K>) -> String {
    pages(find, 2).await.concat()
}

async fn queries(context: &ClusterContext) {
    let lot = |name| AuctionClient::new(context, name);
    for (name, ends) in [("a", 300), ("b", 1), ("c", 255), ("d", 255), ("e", 0), ("f", 2)] {
        lot(name).end_at(ends).await.unwrap();
    }
    assert_eq!(found(context.find(ENDS)).await, "bfcda");
    assert_eq!(found(context.find(ENDS).descending()).await, "adcfb");
    assert_eq!(found(context.find(ENDS).range(2..300)).await, "fcd");
    assert_eq!(found(context.find(ENDS).range(..2).range(3..)).await, "");
    assert_eq!(found(context.find(ENDS).equal(255)).await, "cd");
    assert_eq!(found(context.find(PARITY).first_part(true).range(..(true, 300))).await, "ef");
    assert_eq!(found(context.find_all()).await, "abcdef");
    assert_eq!(found(context.find_all().descending()).await, "fedcba");

    let [long, longer] = [5_000, 5_001].map(|length| "x".repeat(length));
    for (name, tag) in [("a", "old"), ("a", &long), ("b", "old"), ("b", &longer), ("c", "older")] {
        lot(name).tag(tag.into()).await.unwrap();
    }
    assert_eq!(found(context.find(TAGS).equal("old".into())).await, "ab");
    assert_eq!(found(context.find(TAGS).equal(long)).await, "a");

    lot("a").grain().deactivate().await.unwrap();
    lot("a").end_at(1).await.unwrap();
    lot("b").forget().await.unwrap();
    lot("c").once("as a turn").forget().await.unwrap();
    assert_eq!(found(context.find(ENDS)).await, "afd");
    assert_eq!(found(context.find_all()).await, "adef");
    for (has_rows, all) in [(true, "adef"), (false, "ade")] {
        lot("f").note(has_rows).await.unwrap();
        lot("f").forget().await.unwrap();
        assert_eq!(found(context.find_all()).await, all);
    }

    assert_eq!(context.find(ENDS).after("ä!").page(1).await.unwrap_err(), FindError::InvalidCursor);
    assert_eq!(found(context.find(ENDS).equal(255).after("00")).await, "d", "a cursor does not leave the range");
    let other = Index::<AuctionClient, Lot, u8>::new("other", |_| None);
    assert_eq!(context.find(other).count().await, Err(FindError::UnknownIndex("auction/other".into())));
}

on_each_database!(members_find_grains_in_order_and_pages, an_index_is_built_while_grains_change);

async fn members_find_grains_in_order_and_pages(database: &Database) {
    queries(database.member(house().index(ENDS).index(PARITY).index(TAGS)).await.member(0).context()).await;
}

#[tokio::test(start_paused = true)]
async fn clients_find_grains_without_a_storage() {
    let mut cluster =
        TestCluster::builder().members(2).kind(house().index(ENDS).index(PARITY).index(TAGS)).start().await;
    let client = cluster.add_client().await;
    queries(cluster.member(client).context()).await;
}

async fn an_index_is_built_while_grains_change(database: &Database) {
    const GRAINS: u64 = 1_100;
    let mut cluster = database.cluster().start().await;
    let context = cluster.member(0).context().clone();
    let old = cluster.add_member_with(|config| config.kind(house())).await;
    cluster.eventually("the kind is known", TestCluster::all_agree).await;
    let end_at = async |lot: u64, ends| AuctionClient::new(&context, lot.to_string()).end_at(ends).await.map(|()| ends);
    // A busy machine would shed some of the calls if they all began at once.
    let mut ends = Vec::new();
    for first in (0..GRAINS).step_by(50) {
        ends.extend(try_join_all((first..first + 50).map(|lot| end_at(lot, lot + 1))).await.unwrap());
    }

    let is_built = Cell::new(false);
    let changes = ends.iter_mut().zip(0..).step_by(20).map(async |(ends, lot)| {
        while !is_built.get() {
            *ends = end_at(lot, *ends + GRAINS).await.unwrap();
        }
    });
    let update = async {
        cluster.add_member_with(|config| config.kind(house().index(ENDS))).await;
        cluster.shutdown(old).await.unwrap();
        assert_eq!(context.find(ENDS).count().await, Ok(GRAINS));
        is_built.set(true);
    };
    tokio::join!(join_all(changes), update);
    let mut expected: Vec<_> = (0..ends.len()).collect();
    expected.sort_by_key(|lot| ends[*lot]);
    assert_eq!(pages(context.find(ENDS), 300).await, Vec::from_iter(expected.iter().map(usize::to_string)));
}

#[tokio::test(start_paused = true)]
async fn an_index_is_rebuilt_after_a_rollback() {
    let storage = MemoryStorage::new();
    let shared = storage.clone();
    let mut cluster = TestCluster::builder().configure(move |config| config.storage(shared.clone())).start().await;
    let context = cluster.member(0).context().clone();
    let new = cluster.add_member_with(|config| config.kind(house().index(ENDS))).await;
    let end_all = async |ends| {
        for name in 0..20 {
            AuctionClient::new(&context, name.to_string()).end_at(ends).await.unwrap();
        }
    };
    end_all(1).await;
    assert_eq!(context.find(ENDS).equal(1).count().await, Ok(20));

    let old = cluster.add_member_with(|config| config.kind(house())).await;
    end_all(2).await;
    let Err(FindError::Incomplete(why)) = context.find(ENDS).count().await else { panic!("the query must fail") };
    assert!(why.contains(cluster.member(old).context().address().as_str()), "{why}");
    cluster.shutdown(old).await.unwrap();
    assert_eq!(context.find(ENDS).equal(2).count().await, Ok(20));
    assert_eq!(context.find(ENDS).count().await, Ok(20));

    // The old and the new version never run at the same time.
    cluster.shutdown(new).await.unwrap();
    let old = cluster.add_member_with(|config| config.kind(house())).await;
    end_all(3).await;
    eventually("its entries are removed", async || storage.count_rows(&b"I"[..]..b"J").await == Ok(0)).await;
    cluster.shutdown(old).await.unwrap();
    cluster.add_member_with(|config| config.kind(house().index(ENDS))).await;
    assert_eq!(context.find(ENDS).equal(3).count().await, Ok(20));
}

#[tokio::test(start_paused = true)]
async fn indexes_that_cannot_work_are_refused() {
    let config = |kind| ClusterConfig::builder("shop").kind(kind);
    assert!(config(house().index(ENDS)).build().unwrap_err().rule.contains("needs a storage"));
    let twice = config(house().index(ENDS).index(ENDS)).storage(MemoryStorage::new());
    assert!(twice.build().unwrap_err().rule.contains("a name of its own"));
    let of_text = Index::<AuctionClient, String, u8>::new("text", |_| None);
    let cluster = TestCluster::builder().kind(house().index(of_text)).start().await;
    let error = AuctionClient::new(cluster.member(0).context(), "a").end_at(1).await.unwrap_err();
    assert!(error.to_string().contains("the index auction/text reads a alloc::string::String"), "{error}");
}

/// Otherwise the build would keep an entry that the commit has just tried to remove.
#[tokio::test]
async fn index_build_waits_for_commits_in_flight() {
    let Some(database) = Database::postgres("in_flight").await else { return };
    database.run("INSERT INTO gristmill_state VALUES ('auction', 'a', 1, 1, '')").await;
    let change = StateChange { grain: ("auction", "a").into(), old: Some(1), new: NewState::Version(2) };
    let mut slow = Commit::new(Some(change), vec![]);
    slow.sql.push(Sql::new("SELECT pg_sleep(0.5)"));
    let has_begun = "SELECT count(*) FROM gristmill_state WHERE NOT xmax = '0' OR version = 2";
    let (stored, read) = tokio::join!(database.storage().commit(&slow), async {
        eventually("the commit has begun", async || database.number(has_begun).await == 1).await;
        database.storage().load_many("auction", &["a".into(), "b".into()]).await.unwrap()
    });
    assert_eq!((stored, read[0].as_ref().unwrap().version, &read[1]), (Ok(()), 2, &None));
}
