//! "Migrating to grains" in `docs/guide/tables.md`, and what statements cost one grain.

use futures_util::future::join_all;
use gristmill::{CallError, Kind, RequestError, Shutdown};
use gristmill_support::wait::TIMEOUT;

use crate::{Database, start_member};

mod first {
    listing!("guide/tables/migrating-to-grains-1");
}

mod second {
    listing!("guide/tables/migrating-to-grains-2");
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Tally {
    sold: u32,
}

#[gristmill::grain]
impl Tally {
    fn sell(&mut self) {
        self.sold += 1;
    }
}

const ITEMS: &str = "CREATE TABLE items (name text PRIMARY KEY, stock bigint); INSERT INTO items VALUES ('tea', 10)";

/// A release of the service, and how it sells.
#[derive(Clone, Copy)]
enum Release {
    First,
    Second,
}

/// What the old release does. Returns whether it has sold an item.
async fn sell_directly(database: &Database) -> bool {
    let sell = "UPDATE items SET stock = stock - 1 WHERE name = 'tea' AND stock > 0";
    database.session.execute(sell, &[]).await.unwrap() == 1
}

/// Runs a release for some attempts, and returns its number of sales.
async fn sell_with(release: Release, database: &Database, attempts: usize) -> usize {
    let kind = match release {
        Release::First => Kind::of::<first::Item>(),
        Release::Second => Kind::of::<second::Item>(),
    };
    let (member, context) = start_member(&database.url, [kind]).await;
    let item = second::ItemClient::new(&context, "tea");
    let mut sold = 0;
    for _ in 0..attempts {
        sold += usize::from(is_sold(item.sell().await));
    }
    member.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
    sold
}

fn is_sold(result: Result<(), CallError<second::SoldOut>>) -> bool {
    match result {
        Ok(()) => true,
        Err(CallError::Refused(second::SoldOut)) => false,
        Err(CallError::Failed(RequestError::Rejected(error))) if error.details["constraint"] == "in_stock" => false,
        Err(error) => panic!("{error}"),
    }
}

async fn constrained(name: &'static str) -> Option<Database> {
    let database = Database::create(name, ITEMS).await?;
    database.run(text!("guide/tables/migrating-to-grains-1.sql")).await;
    Some(database)
}

#[tokio::test]
async fn first_release_sells_beside_the_old_one() {
    let Some(database) = constrained("rolling").await else { return };
    let (_member, context) = start_member(&database.url, [Kind::of::<first::Item>()]).await;
    let item = second::ItemClient::new(&context, "tea");
    let mut sales = Vec::new();
    for _ in 0..10 {
        let (new, old) = tokio::join!(item.sell().into_future(), sell_directly(&database));
        sales.extend([is_sold(new), old]);
    }
    assert_eq!(sales.iter().filter(|is_sold| **is_sold).count(), 10, "{sales:?}");
    assert_eq!(sales[..2], [true, true]);
}

#[tokio::test]
async fn grain_can_move_between_both_releases() {
    let Some(database) = constrained("both_releases").await else { return };
    assert_eq!(sell_with(Release::Second, &database, 2).await, 2);
    assert_eq!(sell_with(Release::First, &database, 3).await, 3);
    let (_member, context) = start_member(&database.url, [Kind::of::<second::Item>()]).await;
    let item = second::ItemClient::new(&context, "tea");
    for _ in 0..5 {
        item.sell().await.unwrap();
    }
    assert_eq!(item.sell().await, Err(CallError::Refused(second::SoldOut)), "its copy is current");
}

#[tokio::test]
async fn erasure_drops_the_copies_after_a_rollback() {
    let Some(database) = constrained("rolled_back").await else { return };
    assert_eq!(sell_with(Release::Second, &database, 1).await, 1);
    for _ in 0..6 {
        assert!(sell_directly(&database).await);
    }
    assert_eq!(sell_with(Release::Second, &database, 10).await, 3, "an outdated copy sells no more than the stock");
    database.run("UPDATE items SET stock = 10").await;

    let (member, context) = start_member(&database.url, [Kind::of::<first::Item>()]).await;
    context.operator("deploy").erase_all(["item"]).whole_kind().run().await.unwrap();
    member.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
    assert_eq!(sell_with(Release::Second, &database, 20).await, 10, "its copy of 6 is gone");
}

#[tokio::test]
async fn turns_with_statements_share_no_commit() {
    const SALES: i64 = 500;
    let Some(database) = constrained("commits").await else { return };
    let (_member, context) = start_member(&database.url, [Kind::of::<first::Item>(), Kind::of::<Tally>()]).await;
    database
        .run(
            "UPDATE items SET stock = 1000; CREATE TABLE commits (kind text, id bigint);
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
                BEGIN INSERT INTO commits VALUES (NEW.kind, txid_current()); RETURN NULL; END $$;
            CREATE TRIGGER note AFTER INSERT OR UPDATE ON gristmill_state FOR EACH ROW EXECUTE FUNCTION note()",
        )
        .await;
    let item = first::ItemClient::new(&context, "tea");
    let tally = TallyClient::new(&context, "tea");
    let with_table = join_all((0..SALES).map(|_| item.sell().into_future())).await;
    let without = join_all((0..SALES).map(|_| tally.sell().into_future())).await;
    assert!(with_table.iter().chain(&without).all(Result::is_ok));

    let commits =
        async |kind| database.number(&format!("SELECT count(DISTINCT id) FROM commits WHERE kind = '{kind}'")).await;
    let shared = commits("tally").await;
    println!("{SALES} sales have taken {shared} transactions without the table");
    assert_eq!(commits("item").await, SALES);
    assert!(shared < SALES / 2, "{shared}");
}
