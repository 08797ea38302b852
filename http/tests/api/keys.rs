//! Which requests with the same idempotency key are duplicates.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use gristmill::storage::{Commit, GrainStorage as _, Order, RowChange};
use gristmill::{TransportConfig, Turn};
use serde::{Deserializer, Serializer};
use serde_json::json;

use super::*;
use crate::values::Cents;

const USER: MetadataKey<Option<String>> = MetadataKey::new("user").idempotency_scope();
const SHOP: MetadataKey<String> = MetadataKey::new("shop").idempotency_scope();

const FRAME_LIMIT: usize = 1 << 20;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Sale {
    amount: Option<Cents>,
    #[serde(alias = "kg")]
    weight: f64,
    #[serde(skip_serializing_if = "String::is_empty")]
    note: String,
    customer: Option<uuid::Uuid>,
    tags: HashSet<u8>,
    logins: Vec<Login>,
    random: Option<Random>,
    timed: Option<Timed>,
    patch: Option<Patch>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Login {
    #[serde(skip_serializing)]
    #[expect(dead_code, reason = "it only has to be compared")]
    password: Option<String>,
    token: Option<Secret>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(extend("writeOnly" = true))]
struct Secret(#[serde(serialize_with = "redacted")] String);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Random {
    #[serde(default = "unique")]
    id: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Timed {
    #[serde(default = "now")]
    at: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Patch {
    #[serde(default, deserialize_with = "present")]
    email: Option<Option<String>>,
}

fn redacted<S: Serializer>(_: &str, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str("***")
}

fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Time is paused, so decoding a request twice does not reveal that this changes.
fn now() -> String {
    format!("{:?}", tokio::time::Instant::now())
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(from).map(Some)
}

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Till {
    sales: u64,
}

#[gristmill::grain(contract)]
impl Till {
    pub(crate) fn sell(&mut self, _sale: Option<Sale>) -> u64 {
        self.sales += 1;
        self.sales
    }

    pub(crate) fn open(&mut self, turn: &Turn<Self>) -> Result<String, Declined> {
        let is_owner = turn.metadata(USER).flatten().as_ref() == Some(turn.name());
        if is_owner { Ok(turn.id().to_string()) } else { Err(Declined::Unused) }
    }

    async fn forward(&mut self, turn: &Turn<Self>) -> Result<u64, CallError> {
        TillClient::new(turn, "next").sell(None).once("k").await
    }

    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().run());
    }

    async fn run(job: &Job<Self>) {
        let Ok(_) = job.call("sell", TillClient::new(job, "next").sell(None).with(SHOP, "a".into())).await;
    }
}

async fn start() -> (TestCluster, Router) {
    let builder = TestCluster::builder()
        .configure(|config| config.transport(TransportConfig { frame_limit: FRAME_LIMIT, ..TransportConfig::lan() }));
    let mut cluster = builder.kind(Kind::of::<Till>()).start().await;
    let client = cluster.add_client().await;
    let api = Api::new().grain::<Till>(["sell", "open"]).unwrap();
    let api = api.metadata(USER, |request| Some(Some(request.headers.get("user")?.to_str().ok()?.to_owned())));
    let router = api.router(cluster.member(client).context());
    (cluster, router)
}

async fn sell(router: &Router, key: usize, sale: &str) -> (u16, Value) {
    call(router, post("/till/a/sell").header("idempotency-key", key), &format!(r#"{{"sale": {sale}}}"#)).await
}

/// Sends each pair under a key of its own, in both orders, and checks the status of the second request.
async fn assert_second_status(expected: u16, pairs: &[(&str, &str)]) {
    let (_cluster, router) = start().await;
    let mut failures = Vec::new();
    for (key, (first, second)) in pairs.iter().flat_map(|(one, other)| [(one, other), (other, one)]).enumerate() {
        assert_eq!(sell(&router, key, first).await, (200, json!(key + 1)), "{first}");
        tokio::time::advance(Duration::from_millis(1)).await;
        let (status, reply) = sell(&router, key, second).await;
        if status != expected || status == 200 && reply != key + 1 {
            failures.push(format!("{first}, then {second}: {status} {reply}"));
        }
    }
    assert!(failures.is_empty(), "{} pairs failed:\n{}", failures.len(), failures.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn the_same_json_gets_the_first_reply() {
    let pairs = [
        (r#"{"random":{}}"#, r#"{"random":{}}"#),
        (r#"{"timed":{}}"#, r#"{"timed":{}}"#),
        (r#"{"tags":[1,2,3,4,5,6,7,8,9]}"#, r#"{"tags":[1,2,3,4,5,6,7,8,9]}"#),
        (r#"{"random":{},"amount":12}"#, r#"{ "amount": 12, "random": { } }"#),
        (r#"{"patch":{}}"#, r#"{"patch":{}}"#),
    ];
    assert_second_status(200, &pairs).await;
}

#[tokio::test(start_paused = true)]
async fn an_equal_value_gets_the_first_reply() {
    let id = uuid::Uuid::from_u128(u128::MAX);
    let pairs = [
        ("{}", r#"{"weight":0,"note":"","customer":null}"#),
        (r#"{"weight":10}"#, r#"{"kg":1.0e1}"#),
        (r#"{"note":"ä/"}"#, r#"{"note":"\u00e4\/"}"#),
        (r#"{"ignored":1}"#, r#"{"ignored":2}"#),
        (&format!(r#"{{"customer":"{id:x}"}}"#), &format!(r#"{{"customer":"{id:X}"}}"#)),
        (r#"{"amount":12}"#, r#"{"amount":12,"weight":0}"#),
        (r#"{"logins":[{"password":"a"}]}"#, r#"{"logins":[{"password":"\u0061","token":null}],"weight":0}"#),
    ];
    assert_second_status(200, &pairs).await;
}

#[tokio::test(start_paused = true)]
async fn different_arguments_are_rejected() {
    let pairs = [
        (r#"{"amount":12}"#, r#"{"amount":1200}"#),
        (r#"{"random":{},"amount":1}"#, r#"{"random":{},"amount":2}"#),
        (r#"{"random":{"id":1}}"#, r#"{"random":{"id":2}}"#),
        (r#"{"logins":[{"password":"a"}]}"#, r#"{"logins":[{"password":"b"}]}"#),
        (r#"{"logins":[{"password":"a"}]}"#, r#"{"logins":[{}]}"#),
        (r#"{"logins":[{"password":"a"},{}]}"#, r#"{"logins":[{},{"password":"a"}]}"#),
        (r#"{"logins":[{"token":"a"}]}"#, r#"{"logins":[{"token":"b"}]}"#),
        (r#"{"patch":{}}"#, r#"{"patch":{"email":null}}"#),
    ];
    assert_second_status(422, &pairs).await;
}

#[tokio::test(start_paused = true)]
async fn a_rust_call_matches_a_request_without_defaults() {
    let (cluster, router) = start().await;
    let till = TillClient::new(cluster.member(0).context(), "a");
    assert_eq!(sell(&router, 1, "{}").await, (200, json!(1)));
    assert_eq!(till.sell(Some(Sale::default())).once("1").await, Ok(1));
    assert_eq!(till.sell(Some(Sale::default())).once("2").await, Ok(2));
    assert_eq!(sell(&router, 2, "{}").await, (200, json!(2)));
}

#[tokio::test(start_paused = true)]
async fn only_its_own_caller_gets_a_stored_reply() {
    let (cluster, router) = start().await;
    let anonymous = || post("/till/alice/open").header("idempotency-key", "k");
    let (status, reply) = call(&router, anonymous().header("user", "alice"), "{}").await;
    assert_eq!(status, 200);
    assert_eq!(call(&router, anonymous().header("user", "bob"), "{}").await.0, 409);
    assert_eq!(call(&router, anonymous(), "{}").await.0, 409);
    assert_eq!(call(&router, anonymous().header("user", "alice"), "{}").await.1, reply);

    let till = TillClient::new(cluster.member(0).context(), "alice");
    assert_eq!(till.open().once("k").with(USER, Some("alice".into())).await.unwrap(), reply);
}

/// The key that is stored for `k` of the user `alice`. It never changes.
const ALICES_KEY: &str = "\u{1}gristmill/scoped/eac8c6b46da7132ce76c54f346eb3955";

#[tokio::test(start_paused = true)]
async fn each_scope_has_its_own_keys() {
    let (cluster, _) = start().await;
    let till = TillClient::new(cluster.member(0).context(), "a");
    let user = |name: &str| till.sell(None).with(USER, Some(name.into()));
    for _ in 0..2 {
        let calls = [
            user("alice").once("k"),
            user("alice").with(SHOP, "a".into()).once("k"),
            user("alic").once("ek"),
            user("bob").once(ALICES_KEY),
            user("").once("k"),
            user("null").once("k"),
            user(&"a".repeat(4_000)).once("k".repeat(990)),
            till.sell(None).with(USER, None).once("k"),
            till.sell(None).with(SHOP, "alice".into()).once("k"),
            till.sell(None).once("k"),
            till.sell(None).once(ALICES_KEY),
        ];
        for (number, call) in (1..).zip(calls) {
            assert_eq!(call.await, Ok(number));
        }
    }
    assert!(stored_replies(&cluster).await.iter().any(|(key, _)| key.ends_with(ALICES_KEY.as_bytes())));

    // Neither the order of the options, nor a replaced value, nor other metadata matters.
    let call = user("bob").once("k").with(SHOP, "a".into()).with(TENANT, "b".into());
    assert_eq!(call.with(USER, Some("alice".into())).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_scope_is_not_inherited() {
    let (cluster, _) = start().await;
    let till = TillClient::new(cluster.member(0).context(), "a");
    for shop in ["a", "b"] {
        assert_eq!(till.forward().with(SHOP, shop.into()).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_of_a_step_has_no_scope() {
    let (cluster, _) = start().await;
    TillClient::new(cluster.member(0).context(), "a").start().await.unwrap();
    let stored = async {
        loop {
            if let Some((key, _)) = stored_replies(&cluster).await.pop() {
                return key;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let key = tokio::time::timeout(Duration::from_secs(10), stored).await.unwrap();
    assert!(key.rsplit(|byte| *byte == 0).next().unwrap().iter().all(u8::is_ascii_hexdigit), "{key:?}");
}

#[tokio::test(start_paused = true)]
async fn a_request_may_fill_more_than_half_a_frame() {
    let (_cluster, router) = start().await;
    let sale = format!(r#"{{"note":"{}"}}"#, "a".repeat(FRAME_LIMIT / 2));
    for _ in 0..2 {
        assert_eq!(sell(&router, 0, &sale).await, (200, json!(1)));
    }
}

/// Sales, and the rows that the code of version 0.1.2 has stored for them, without the time.
const RELEASED: [(&str, &[u8]); 5] = [
    ("null", b"\x11\xec\xad\xc5\xd1\xc5TA\x15\"\x011"),
    (r#"{"kg":1e25,"note":"\u00e4"}"#, b"\x11\xce\xc7\xabv\xc7Q\xa1\x01\"\x012"),
    (r#"{"amount":12}"#, b"\x11\xa0\xc2O\xc2\xf1W\x82\x0f\"\x013"),
    (r#"{"logins":[{"password":"a","token":"b"}]}"#, b"\x11m\xda\x10\x04F\x91PS\"\x014"),
    (r#"{"patch":{}}"#, b"\x11\x0eG\xbfp\xf2\xc5\xfbr\"\x015"),
];

/// The start of the year 2200 as field 1 of a row, which therefore does not expire.
const ANSWERED: &[u8] = b"\x08\x80\xd0\xc6\xcc\x9e\xd3\x01";

fn row_key(key: usize) -> Bytes {
    format!("A\x04till\0a\0sell\0{key}").into()
}

async fn stored_replies(cluster: &TestCluster) -> Vec<(Bytes, Bytes)> {
    cluster.storage().scan(b"A"..b"B", Order::Ascending, 100).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn keys_that_0_1_2_has_answered_still_match() {
    let (cluster, router) = start().await;
    let rows = RELEASED.iter().map(|(_, row)| RowChange::Add([ANSWERED, row].concat().into()));
    cluster.storage().commit(&Commit::new(None, (0..).map(row_key).zip(rows).collect())).await.unwrap();
    for (key, (sale, _)) in RELEASED.iter().enumerate() {
        assert_eq!(sell(&router, key, sale).await, (200, json!(key + 1)), "{sale}");
        assert_eq!(sell(&router, key, r#"{"amount":1200}"#).await.0, 422, "{sale}");
    }
    assert_eq!(sell(&router, RELEASED.len(), "null").await, (200, json!(1)), "no duplicate has run");
}

#[tokio::test(start_paused = true)]
async fn a_row_only_adds_a_field_to_that_of_0_1_2() {
    const LOGIN_HASHES: &[u8] = b"\x42\x12\x09\x3a\x69\xdb\x21\xf2\x0a\x38\x92\x11\x33\x92\x40\xb8\x26\x15\x40\xa8";

    let (cluster, router) = start().await;
    for (key, (sale, released)) in RELEASED.iter().enumerate() {
        sell(&router, key, sale).await;
        let (stored_key, row) = stored_replies(&cluster).await.pop().unwrap();
        assert_eq!(stored_key, row_key(key));
        assert!(row[..row.len() - LOGIN_HASHES.len()].ends_with(released), "{sale}: {row:?}");
    }
    assert!(stored_replies(&cluster).await[3].1.ends_with(LOGIN_HASHES));
}

/// The next version of [`Till`].
#[derive(Default, Clone)]
struct NewerTill;

#[gristmill::grain(contract, memory, kind = "till")]
impl NewerTill {
    pub(crate) fn sell(&mut self, _coupon: Option<u8>) {}
}

#[tokio::test(start_paused = true)]
async fn an_older_program_accepts_a_new_argument_that_is_null() {
    let (cluster, _) = start().await;
    let router = Api::new().grain::<NewerTill>(["sell"]).unwrap().router(cluster.member(0).context());
    assert_eq!(call(&router, post("/till/a/sell"), r#"{"coupon": null}"#).await, (200, json!(1)));
}
