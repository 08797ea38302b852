//! Both functions write the rows that the Rust code would.

use deadpool_postgres::tokio_postgres::Client;
use gristmill::durable::EncodedCall;
use gristmill::storage::{GrainStorage as _, Order, RowChange};
use gristmill::{ClusterIdentity, GrainClient as _, PostgresStorage};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{IndexScan, StoredAnswer, StoredCall, encoded};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, Wait};
use gristmill_testkit::TestCluster;
use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{JournalClient, Shop};

const CHARACTERS: [char; 12] = ['a', 'Z', '7', ' ', '\'', '"', '\\', '/', '\n', 'é', '茶', '🫖'];

fn text(random: &mut StdRng, characters: usize) -> String {
    (0..characters).map(|_| CHARACTERS[random.random_range(0..CHARACTERS.len())]).collect()
}

async fn clock(session: &Client) -> u64 {
    let query = "SELECT floor(date_part('epoch', clock_timestamp()) * 1000)::bigint";
    session.query_one(query, &[]).await.unwrap().get::<_, i64>(0).cast_unsigned()
}

/// No member runs, so the rows stay.
#[tokio::test]
async fn both_forms_write_the_rows_of_a_turn() {
    let Some(server) = Server::shared().await else { return };
    let storage = PostgresStorage::connect(&server.create("encoded_rows", "").await).await.unwrap();
    let session = server.session("encoded_rows").await;
    let cluster = TestCluster::builder().start().await;
    let mut random = StdRng::seed_from_u64(1);

    // The lengths are on both sides of each byte of a varint.
    for (case, message_bytes) in [11, 127, 128, 16_383, 16_384, 65_536].into_iter().cycle().take(120).enumerate() {
        let characters = random.random_range(0..120);
        let grain = ClusterIdentity::new("journal", format!("{case}{}", text(&mut random, characters)));
        let journal = JournalClient::from_grain(cluster.member(0).context().grain(grain.clone()));
        let filler = "x".repeat(message_bytes - r#"{"text":""}"#.len());
        let arguments = format!(r#"{{"text":"{filler}"}}"#);
        let key = text(&mut random, case);
        let call = EncodedCall::new(journal.set_text(filler)).unwrap();

        let began = clock(&session).await;
        let plain = "SELECT gristmill_send('journal', $1, 'set_text', $2::text::json, unique_key => $3)";
        let send = async |call: &EncodedCall| {
            session.query_one("SELECT gristmill_send_encoded($1)", &[&call.as_bytes()]).await.unwrap().get::<_, bool>(0)
        };
        assert!(session.query_one(plain, &[&grain.identity, &arguments, &key]).await.unwrap().get::<_, bool>(0));
        assert!(!send(&call.clone().unique(&key)).await, "the forms share their keys");
        assert!(send(&call).await);
        let times = began..=clock(&session).await;

        let scan = async |table: Table| {
            let range = table.of_grain(&grain);
            storage.scan(&range.start..&range.end, Order::Ascending, 10).await.unwrap()
        };
        let [(key_row, answer)] = scan(Table::Answers).await.try_into().unwrap();
        let answered = StoredAnswer::decode(answer.clone()).unwrap().answered;
        assert!(times.contains(&answered));
        let modelled = encoded::changes(call.clone().unique(&key).as_bytes(), 0, answered).unwrap();
        assert_eq!(modelled[0], (key_row, RowChange::Add(answer)));

        let inbox = scan(Table::Inbox).await;
        let mut ids = Vec::new();
        for (row, value) in &inbox {
            assert_eq!(keys::parse_inbox(row).unwrap().0, modelled[1].0);
            let stored = StoredCall::decode(value.clone()).unwrap();
            let id = u128::from_be_bytes(stored.id[..].try_into().unwrap());
            let expected = StoredCall::new(&grain, "set_text", arguments.clone().into(), id);
            assert!(times.contains(&stored.sent));
            assert_eq!(StoredCall { sent: 0, ..stored }, expected);
            ids.push(id);
        }
        assert!(ids.len() == 2 && ids[0] != ids[1], "{ids:?}");
    }

    let mut expiring = 0;
    for slot in 0..keys::SLOTS {
        let now = clock(&session).await;
        let scan = IndexScan::Answers { slot, times: now - 3_600_000..now + 60_000, limit: 1_000 };
        expiring += storage.scan_index(&scan).await.unwrap().unwrap().len();
    }
    assert_eq!(expiring, 120, "the index by which keys expire has them all");
}

#[tokio::test]
async fn name_of_a_queue_keeps_its_bytes() {
    let Some(server) = Server::shared().await else { return };
    PostgresStorage::connect(&server.create("encoded_queues", "").await).await.unwrap();
    let session = server.session("encoded_queues").await;
    for queue in [0, 124, 125, 127, 128, 1_024].map(|bytes| "q".repeat(bytes)).into_iter().chain(["茶".into()]) {
        session.execute("SELECT gristmill_send('journal', 'main', 'job', queue => $1)", &[&queue]).await.unwrap();
        let value: Vec<u8> = session.query_one("DELETE FROM gristmill_rows RETURNING value", &[]).await.unwrap().get(0);
        assert_eq!(StoredCall::decode(&value[..]).unwrap().queue(), Some(&*queue));
    }
}

#[tokio::test]
async fn text_in_another_encoding_is_converted() {
    let Some(server) = Server::shared().await else { return };
    let create = "CREATE DATABASE encoded_latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0";
    server.session("postgres").await.batch_execute(create).await.unwrap();
    let storage = PostgresStorage::connect(&server.url("encoded_latin")).await.unwrap();
    storage.execute_batch(r#"SELECT gristmill_send('café', 'thé', 'écris', '{"à":1}')"#).await.unwrap();
    let grain = ClusterIdentity::new("café", "thé");
    let inbox = Table::Inbox.of_grain(&grain);
    let (_, value) = storage.scan(&inbox.start..&inbox.end, Order::Ascending, 1).await.unwrap().remove(0);
    let call = StoredCall::decode(value).unwrap();
    assert_eq!((call.target(), &*call.method, &call.message[..]), (grain, "écris", r#"{"à":1}"#.as_bytes()));
}

#[tokio::test]
async fn job_from_sql_is_queued_and_cancelled_like_any_other() {
    let Some(shop) = Shop::start("sent_jobs").await else { return };
    let journal = shop.journal("main");
    shop.run(
        r#"SELECT gristmill_send('journal', 'main', 'append_later', E' \n{ "number" : 1 }', queue => 'paused');
        SELECT gristmill_send('journal', 'main', 'append_later', '{"number": 2}', queue => 'paused');
        SELECT gristmill_send('journal', 'main', 'append_later', '{"number": 3}');"#,
    )
    .await;
    shop.has(&[3]).await;
    assert_eq!(journal.paused().await, Ok(2));
    journal.cancel(1).await.unwrap();
    Wait::up_to(TIMEOUT).becomes(async || journal.paused().await, Ok(1)).await;
}
