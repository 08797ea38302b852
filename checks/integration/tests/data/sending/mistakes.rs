//! Bad input raises an error in the caller's transaction, or becomes a visible call that blocks no other.

use std::collections::BTreeMap;

use deadpool_postgres::tokio_postgres::error::SqlState;
use gristmill::Kind;
use gristmill::durable::{DurableCallStatus, EncodedCall};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, Wait};
use serde::{Deserialize, Serialize};

use super::{Shop, append, raised};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Numbered;

#[gristmill::grain(name_type = u32)]
impl Numbered {
    #[call(job_limit)]
    fn limit(&self, queue: Option<u32>) -> gristmill::durable::JobLimit {
        gristmill::durable::JobLimit::new().max_open(queue.map_or(10, |_| 1))
    }

    fn touch(&mut self) {}

    async fn work(job: &gristmill::durable::Job<Self>) {
        job.update("touch", |grain, _| grain.touch()).await;
    }
}

#[derive(Default, Clone)]
struct Cache;

#[gristmill::grain(memory)]
impl Cache {
    fn touch(&mut self) {}
}

#[tokio::test]
async fn bad_input_raises_an_error() {
    let Some(shop) = Shop::start("sent_bad_input").await else { return };
    let cases = [
        ("NULL, 'a', 'append'", "null or empty"),
        ("'journal', '', 'append'", "null or empty"),
        ("'journal', 'a', NULL", "null or empty"),
        ("'journal', repeat('é', 509), 'append'", "more than 1,024 bytes together"),
        ("'gristmill', 'storage', 'append'", "is reserved"),
        ("'gristmill/topic', 'typed/news', 'publish'", "is reserved"),
        ("'gristmill:9', 'a', 'append'", "is reserved"),
        ("'topic', 'news', 'publish'", "is reserved"),
        ("'journal', 'a', '+delete'", "not the name of a method"),
        ("'journal', 'a', 'append_later+child'", "not the name of a method"),
        ("'journal', 'a', 'gristmill/receipt'", "not the name of a method"),
        ("'journal', 'a', repeat('m', 256)", "not the name of a method"),
        ("'journal', 'a', 'append', '[1]'", "must be a JSON object"),
        ("'journal', 'a', 'append', NULL", "must be a JSON object"),
        ("'journal', 'a', 'set_text', json_build_object('text', repeat('x', 65536))", "the limit is 65536"),
        ("'journal', 'a', 'append', queue => repeat('q', 1025)", "the queue has more than 1,024 bytes"),
        ("'journal', 'a', 'append', unique_key => repeat('k', 995)", "more than 1,000 bytes"),
        ("'journal', 'a', 'append', unique_key => repeat('k', 70000)", "more than 1,000 bytes"),
    ];
    for (arguments, expected) in cases {
        let (code, message) = raised(shop.session.batch_execute(&format!("SELECT gristmill_send({arguments})")).await);
        assert!(code == SqlState::INVALID_PARAMETER_VALUE && message.contains(expected), "{arguments}: {message}");
    }

    let call = EncodedCall::new(shop.journal("main").append(1)).unwrap();
    let long_key = call.clone().unique("k".repeat(70_000));
    let bytes = call.as_bytes();
    let cases = [
        (None, "not an encoded call"),
        (Some(&b""[..]), "not an encoded call"),
        (Some(b"{}"), "not an encoded call"),
        (Some(&bytes[1..]), "not an encoded call"),
        (Some(&bytes[..bytes.len() - 1]), "not an encoded call"),
        (Some(long_key.as_bytes()), "more than 1,000 bytes"),
    ];
    for (bytes, expected) in cases {
        let (code, message) = raised(shop.session.execute("SELECT gristmill_send_encoded($1)", &[&bytes]).await);
        assert!(code == SqlState::INVALID_PARAMETER_VALUE && message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn longest_name_and_key_fit_the_index() {
    let Some(shop) = Shop::start("sent_longest").await else { return };
    // Random text, which PostgreSQL cannot compress.
    let random =
        |bytes| format!("(SELECT left(string_agg(md5(random()::text), ''), {bytes}) FROM generate_series(1, 40))");
    shop.run(&format!("SELECT gristmill_send('journal', {}, 'append', unique_key => {})", random(1_017), random(994)))
        .await;
}

#[tokio::test]
async fn arguments_stay_data() {
    let Some(shop) = Shop::start("sent_data").await else { return };
    let text = r#"'); DROP TABLE gristmill_rows; -- $$ \x00 %s "é""#;
    let send =
        "SELECT gristmill_send('journal', $1, 'set_text', json_build_object('text', $1::text), unique_key => $1)";
    shop.session.execute(send, &[&text]).await.unwrap();
    let journal = shop.journal(text);
    Wait::up_to(TIMEOUT).becomes(async || journal.text().await.unwrap(), text.to_owned()).await;
}

#[tokio::test]
async fn what_only_a_member_finds_is_listed_and_blocks_nothing() {
    let Some(server) = Server::shared().await else { return };
    let shop = Shop::start_on(server, "sent_mistakes", [Kind::of::<Numbered>(), Kind::of::<Cache>().local()]).await;
    shop.run(&format!(
        r#"SELECT gristmill_send('journal', 'main', 'unknown');
        SELECT gristmill_send('journal', 'main', 'set_text', '{{"text": 1}}');
        SELECT gristmill_send('journal', 'main', 'append', '{{"number": 1}}', queue => 'paused');
        SELECT gristmill_send('journal', 'main', 'append_later', '{{"nummer": 2}}', queue => 'ordered');
        SELECT gristmill_send('jornal', 'main', 'append');
        SELECT gristmill_send('numbered', 'one', 'touch');
        SELECT gristmill_send('numbered', '1', 'work', queue => 'one');
        SELECT gristmill_send('cache', 'main', 'touch');
        {}
        SELECT gristmill_send('journal', 'main', 'append_later', '{{"number": 4}}', queue => 'ordered');"#,
        append(3)
    ))
    .await;
    shop.has(&[3, 4]).await;

    let context = shop.cluster.member(0).context();
    let list = async || {
        let mut calls = BTreeMap::new();
        for status in [DurableCallStatus::Waiting, DurableCallStatus::Failing, DurableCallStatus::Refused] {
            for call in context.durable_calls(status).page(100).await.unwrap().calls {
                calls.insert(format!("{} {}", call.target(), call.method()), call);
            }
        }
        calls
    };
    let expected = [
        ("cache/main touch", DurableCallStatus::Refused, "local kind"),
        ("jornal/main append", DurableCallStatus::Waiting, ""),
        ("journal/main append", DurableCallStatus::Refused, "only a job has a queue"),
        ("journal/main append_later", DurableCallStatus::Failing, "nummer"),
        ("journal/main set_text", DurableCallStatus::Failing, "cannot decode the call `set_text`"),
        ("journal/main unknown", DurableCallStatus::Failing, "do not know the call `unknown`"),
        ("numbered/1 work", DurableCallStatus::Failing, "of a queue is not a valid"),
        ("numbered/one touch", DurableCallStatus::Waiting, ""),
    ];
    let calls = Wait::up_to(TIMEOUT)
        .value(list, |calls| {
            expected.iter().all(|(name, status, error)| {
                let call = calls.get(*name);
                call.is_some_and(|call| call.status() == *status && call.last_error().unwrap_or("").contains(error))
            })
        })
        .await;
    for name in ["jornal/main append", "numbered/one touch"] {
        calls[name].remove().await.unwrap();
        assert!(!list().await.contains_key(name));
    }
}
