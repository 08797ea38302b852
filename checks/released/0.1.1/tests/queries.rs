//! Collections, indexes, queries and SQL.

use std::ops::Bound;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use gristmill::{
    ClusterContext, ErrorCode, Find, FindError, FromSqlValue, GrainClient, GrainContext, GrainError, Index, Key, Kind,
    Page, RequestError, Rows, Sql, SqlRow, SqlValue, SqliteStorage, State, StorageError, TupleKey, Turn,
};
use gristmill_testkit::TestCluster;

use crate::{Folder, typed};

/// A key type of the program.
#[derive(Debug, PartialEq)]
struct Cents(i64);

impl Key for Cents {
    fn write_key(&self, to: &mut Vec<u8>) {
        self.0.write_key(to);
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        i64::read_key(from).map(Self)
    }
}

const HIGHEST: Index<AuctionClient, i64, (bool, Cents)> = Index::new("highest", |bid| Some((*bid > 15, Cents(*bid))));
const DIGITS: Index<AuctionClient, i64, u8> = Index::many("digits", |bid| bid.to_string().into_bytes());

#[gristmill::grain]
trait Auction {
    async fn bid(&mut self, cents: i64, turn: &Turn) -> Result<(), GrainError>;
    async fn withdraw(&mut self, cents: i64, turn: &Turn) -> Result<String, GrainError>;
    async fn record(&mut self, cents: i64, turn: &Turn) -> Result<(), GrainError>;
    async fn recorded(&self, context: &GrainContext) -> Result<i64, GrainError>;
}

#[derive(Default)]
struct House {
    highest: State<i64>,
    bids: Rows<Cents, String>,
}

impl Auction for House {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.highest = State::load(context).await?;
        self.bids = Rows::open(context, "bids").await?;
        Ok(())
    }

    async fn bid(&mut self, cents: i64, turn: &Turn) -> Result<(), GrainError> {
        let () = self.bids.insert(turn, &Cents(cents), &cents.to_string());
        Ok(self.highest.save(|highest| *highest = cents).await?)
    }

    async fn withdraw(&mut self, cents: i64, turn: &Turn) -> Result<String, GrainError> {
        let before: Result<Option<String>, StorageError> = self.bids.get(&Cents(cents)).await;
        let () = self.bids.remove(turn, &Cents(cents));
        let all: Result<Vec<(Cents, String)>, StorageError> = self.bids.ascending(.., 10_usize).await;
        let last: Vec<(Cents, String)> = self.bids.descending((Bound::Excluded(Cents(0)), Bound::Unbounded), 1).await?;
        Ok(format!("{:?} {:?} {last:?}", before?, all?.into_iter().map(|(_, bid)| bid).collect::<Vec<_>>()))
    }

    async fn record(&mut self, cents: i64, turn: &Turn) -> Result<(), GrainError> {
        turn.execute(Sql::new("INSERT INTO bids VALUES ($1)").bind(cents));
        Ok(())
    }

    async fn recorded(&self, context: &GrainContext) -> Result<i64, GrainError> {
        Ok(context.query(Sql::new(String::from("SELECT sum(cents) AS sum FROM bids"))).await?[0].get("sum")?)
    }
}

fn auctions() -> Kind {
    House::kind(House::default).index(HIGHEST).index(DIGITS)
}

#[tokio::test(start_paused = true)]
async fn collection_is_sorted_and_shows_uncommitted_changes() {
    let cluster = TestCluster::builder().kind(auctions()).start().await;
    let vase = AuctionClient::new(cluster.member(0).context(), "vase");
    for cents in [30, -10, 20] {
        vase.bid(cents).await.unwrap();
    }
    assert_eq!(vase.withdraw(30).await.unwrap(), r#"Some("30") ["-10", "20"] [(Cents(20), "20")]"#);
}

#[tokio::test(start_paused = true)]
async fn client_finds_grains_in_pages() {
    let mut cluster = TestCluster::builder().kind(auctions()).start().await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context();
    for (name, cents) in [("clock", 10), ("lamp", 20), ("vase", 31)] {
        AuctionClient::new(context, name).bid(cents).await.unwrap();
    }
    let high = || -> Find<AuctionClient, (bool, Cents)> { context.find(HIGHEST).first_part(true).descending() };
    let Page { grains, next, .. } = high().page(1).await.unwrap();
    assert_eq!(grains[0].grain_name(), "vase");
    let Page { grains, next, .. } = high().after(next.unwrap()).page(1).await.unwrap();
    assert_eq!((grains[0].grain_name(), next), ("lamp", None));
    assert_eq!(context.find(DIGITS).equal(b'1').count().await, Ok(2));
    assert_eq!(context.find(DIGITS).range(b'2'..=b'3').count().await, Ok(2));
    assert_eq!(context.find_all::<AuctionClient>().count().await, Ok(3));
    assert_eq!(high().after("not a cursor").page(1).await.unwrap_err(), FindError::InvalidCursor);
}

#[tokio::test]
async fn violated_constraint_rejects_the_call() {
    let folder = Folder::new("tables");
    let storage = SqliteStorage::open(folder.0.join("shop.sqlite")).unwrap();
    storage.execute_batch("CREATE TABLE bids (cents BIGINT CONSTRAINT positive CHECK (cents > 0))").await.unwrap();
    let cluster = crate::grains::start(&storage, 1, &[auctions()]).await;
    let vase = AuctionClient::new(cluster.member(0).context(), "vase");
    vase.record(7).await.unwrap();
    let Err(RequestError::Rejected(error)) = vase.record(-1).await else { panic!("the call was accepted") };
    assert_eq!((&error.code, &*error.details["constraint"]), (&ErrorCode::FailedPrecondition, "positive"));
    assert_eq!(vase.recorded().await, Ok(7));
}

impl FromSqlValue for Cents {
    fn from_sql_value(value: &SqlValue) -> Option<Self> {
        i64::from_sql_value(value).map(Self)
    }
}

#[test]
fn values_convert_to_and_from_sql() {
    let time = SystemTime::UNIX_EPOCH;
    let sql: Sql = Sql::new("text").bind(None::<i32>).bind(true).bind(1_u64).bind(0.5).bind("a").bind(vec![1_u8]);
    let sql = sql.bind(time);
    let values = [
        SqlValue::Null,
        SqlValue::Bool(true),
        SqlValue::Integer(1_i64),
        SqlValue::Real(0.5_f64),
        SqlValue::Text(String::from("a")),
        SqlValue::Bytes(vec![1_u8]),
        SqlValue::Time(time),
    ];
    assert_eq!((sql.text(), sql.values()), ("text", &values[..]));
    let columns: Arc<[String]> = ["null", "bool", "integer", "real", "text", "bytes", "time"].map(String::from).into();
    let row = SqlRow::new(columns, values.to_vec());
    assert_eq!((row.get("null"), row.get("bool"), row.get("integer")), (Ok(None::<i64>), Ok(true), Ok(Cents(1))));
    assert_eq!((row.get("real"), row.get("text")), (Ok(0.5_f64), Ok(String::from("a"))));
    assert_eq!((row.get("bytes"), row.get("time")), (Ok(vec![1_u8]), Ok(time)));
    assert!(row.get::<i64>("missing").is_err());
}

async fn signatures(context: ClusterContext, error: FindError, page: Page<AuctionClient>) {
    macro_rules! implement {
        ($bound:path: $($type:ty),*) => {{
            fn check<T: $bound>() {}
            $(check::<$type>();)*
        }};
    }
    implement!(Key: u8, u16, u32, u64, u128, i8, i16, i32, i64, i128, bool, String, Vec<u8>, SystemTime);
    implement!(TupleKey<First = u8>: (u8, bool), (u8, bool, bool), (u8, bool, bool, bool));
    implement!(Into<SqlValue>: bool, i16, i32, i64, u16, u32, f32, f64, &str, &String, String, &[u8], Vec<u8>, Bytes);
    implement!(FromSqlValue: bool, i32, u32, i64, u64, f64, String, Vec<u8>, SystemTime, SqlValue, Option<bool>);
    implement!(Copy: Index<AuctionClient, i64, Cents>);
    implement!(std::error::Error: FindError);
    typed! {
        context.find_all::<AuctionClient>() => Find<AuctionClient, ()>,
        context.find(DIGITS).page(1_usize).await => Result<Page<AuctionClient>, FindError>,
        context.find(DIGITS).count().await => Result<u64, FindError>,
        page.grains => Vec<AuctionClient>,
        page.next => Option<String>,
    }
    match error {
        FindError::UnknownIndex(text)
        | FindError::Incomplete(text)
        | FindError::Unsupported(text)
        | FindError::Failed(text) => typed!(text => String),
        _ => {}
    }
}
