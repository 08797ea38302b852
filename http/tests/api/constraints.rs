//! The constraints in the document are enforced, and the spellings that only serde knows are accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserializer, Serializer};
use uuid::Uuid;

use super::*;

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
struct Line {
    #[serde(alias = "qty")]
    #[schemars(range(min = 1))]
    count: i32,
    #[serde(alias = "memo")]
    #[schemars(length(max = 3))]
    note: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
struct Code(#[schemars(pattern("^[a-z]+$"))] String);

#[derive(Serialize, Deserialize, JsonSchema)]
enum Color {
    #[serde(alias = "Gray")]
    Grey,
    #[serde(rename(serialize = "red"), alias = "red")]
    Red,
    #[schemars(skip)]
    Hidden,
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum External {
    Nothing,
    #[serde(alias = "Single")]
    One(Line),
    Two(Code, Line),
    #[serde(rename(serialize = "three"), alias = "three")]
    Three(Line),
    #[schemars(skip)]
    Hidden(u8),
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type")]
enum Tagged {
    #[serde(alias = "Single")]
    One(Line),
    Free {
        count: i32,
    },
    Agree {
        #[schemars(extend("const" = true))]
        terms: bool,
    },
    Not {
        of: Box<Tagged>,
    },
    Twice {
        of: Box<Tagged>,
    },
    #[schemars(skip)]
    Hidden,
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Untagged {
    One(Line),
    Text { count: String },
    Whole(u8),
    Share(#[schemars(range(max = 1))] f64),
    Boxed(Box<Untagged>),
}

/// The schema of `Group` also describes the JSON of a `Named`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Tree {
    Leaf(Code),
    Named { name: Code, children: Vec<Tree> },
    Group { children: Vec<Tree> },
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Page {
    Number(u8),
    End(grains::Order),
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "t", content = "c")]
enum Adjacent {
    #[serde(alias = "Single")]
    One(Line),
    #[serde(other)]
    Unknown,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
struct Renamed {
    #[serde(rename(serialize = "n"), alias = "n")]
    #[schemars(range(min = 1))]
    number: u8,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Flat {
    #[serde(flatten)]
    line: Line,
    #[serde(flatten)]
    variant: External,
    #[serde(flatten)]
    rest: BTreeMap<String, Code>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Login {
    #[serde(skip_serializing, alias = "pin")]
    #[schemars(length(min = 4))]
    _secret: String,
    #[schemars(required)]
    user: Option<u8>,
    #[schemars(skip)]
    hidden: Option<u8>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Currency(#[schemars(extend("enum" = ["EUR"]))] String);

/// Like a date in a custom format, it is published with a format that it does not write.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Simple(#[serde(serialize_with = "uuid::serde::simple::serialize")] Uuid);

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Form {
    /// Its default is out of range.
    #[serde(deserialize_with = "lenient", alias = "sz")]
    #[schemars(range(min = 1))]
    size: i64,
    #[serde(deserialize_with = "lenient", serialize_with = "as_text")]
    #[schemars(range(min = 1))]
    id: i64,
    #[serde(deserialize_with = "to_cents", alias = "eur")]
    #[schemars(range(min = 5, max = 100))]
    euros: Option<u32>,
    #[schemars(length(max = 2))]
    lines: Vec<Line>,
    #[schemars(length(min = 2))]
    set: BTreeSet<Line>,
    #[schemars(extend("uniqueItems" = true, "contains" = { "const": 1 }))]
    distinct: Vec<u8>,
    #[schemars(inner(range(min = 1)))]
    big: BTreeSet<u128>,
    #[schemars(extend("enum" = ["kg"]))]
    unit: String,
    #[schemars(email)]
    email: String,
    #[schemars(url)]
    url: String,
    #[schemars(pattern(r"(?i)\Aab\z"))]
    rust: String,
    #[schemars(pattern(r"^(?=.*\d)"))]
    ahead: String,
    uuid: Uuid,
    #[serde(alias = "ids")]
    simple: Vec<Simple>,
    #[schemars(with = "Uuid")]
    text_id: String,
    currency: Option<Currency>,
    /// schemars publishes this pattern for `Decimal` and `BigDecimal`.
    #[schemars(pattern(r"^-?\d+(\.\d+)?([eE]\d+)?$"))]
    decimal: String,
    #[schemars(extend("type" = ["string", "number"], "minimum" = 1))]
    decimal_price: String,
    by_id: BTreeMap<Uuid, Line>,
    by_code: BTreeMap<Code, u8>,
    color: Option<Color>,
    #[schemars(extend("enum" = ["Red"]))]
    warm: Option<Color>,
    external: Option<External>,
    tagged: Option<Tagged>,
    untagged: Option<Untagged>,
    tree: Option<Tree>,
    adjacent: Option<Adjacent>,
    renamed: Option<Renamed>,
    blobs: Vec<gristmill::calls::Blob>,
    flat: Option<Flat>,
    login: Option<Login>,
    any: Value,
    #[schemars(extend("uniqueItems" = true))]
    unique: Vec<Value>,
    #[schemars(extend("not" = { "const": { "a": [1] } }, "propertyNames" = { "maxLength": 1 }, "maxProperties" = 2))]
    short: BTreeMap<String, Value>,
}

fn lenient<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    Value::deserialize(from)?.to_string().trim_matches('"').parse().map_err(serde::de::Error::custom)
}

fn as_text<S: Serializer>(number: &i64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(number)
}

fn to_cents<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    Ok(Option::<u32>::deserialize(from)?.map(|euros| euros * 100))
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Broken(#[schemars(pattern("(unclosed"), length(max = 3))] String);

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Desk {}

#[gristmill::grain(contract, name_type = (u8, Code))]
impl Desk {
    pub(crate) fn submit(&self, form: Form) {
        drop(form);
    }

    pub(crate) fn find(&self, code: Option<Code>, page: Option<Page>) -> (Option<Code>, Option<Page>) {
        (code, page)
    }

    pub(crate) fn broken(&self, text: Broken) {
        drop(text);
    }
}

/// Members of a `Form`.
const ACCEPTED: &[&str] = &[
    "",
    r#""ignored":0"#,
    r#""ignored":[1e999,"\ud800"]"#,
    r#""size":"7""#,
    r#""sz":7,"ignored":0"#,
    r#""id":"7""#,
    r#""euros":12,"ignored":0"#,
    r#""eur":12"#,
    r#""lines":[{"qty":1,"memo":"äöü"},[1,null]]"#,
    r#""set":[{"count":2},{"count":1},{"count":2}]"#,
    r#""set":[{"qty":2},{"count":1}]"#,
    r#""distinct":[1,2],"unit":"kg","rust":"AB","ahead":"a1""#,
    r#""big":[340282366920938463463374607431768211455,340282366920938463463374607431768211454]"#,
    r#""email":"a@shop.example","url":"https://shop.example/?a[]=1""#,
    r#""uuid":"0123456789abcdef0123456789abcdef""#,
    r#""by_id":{"0123456789abcdef0123456789abcdef":{"qty":1}},"by_code":{"a":1}"#,
    r#""simple":["0123456789abcdef0123456789abcdef"]"#,
    r#""ids":["0123456789abcdef0123456789abcdef"]"#,
    r#""decimal":"1E-8""#,
    r#""decimal_price":"1.00""#,
    r#""color":"Hidden""#,
    r#""tagged":{"type":"Hidden"}"#,
    r#""external":{"Hidden":1}"#,
    r#""external":{"three":{"count":1}}"#,
    r#""login":{"_secret":"1234","user":1,"hidden":1}"#,
    r#""color":null"#,
    r#""color":"Gray""#,
    r#""color":"Red""#,
    r#""color":"red""#,
    r#""color":"Pink""#,
    r#""external":{"Nothing":null}"#,
    r#""external":{"Single":{"qty":1}}"#,
    r#""tagged":{"type":"Single","qty":1}"#,
    r#""tagged":{"type":"Free","count":0}"#,
    r#""tagged":{"type":"New","count":0}"#,
    r#""untagged":{"qty":1}"#,
    r#""untagged":{"count":"0"}"#,
    r#""untagged":7"#,
    r#""tree":{"name":7,"children":[{"name":"a","children":[]}]}"#,
    r#""adjacent":{"t":"Single","c":{"qty":1}}"#,
    r#""adjacent":{"t":"New"}"#,
    r#""renamed":{"number":1}"#,
    r#""renamed":{"n":1}"#,
    r#""blobs":["AQ==",[1]]"#,
    r#""flat":{"qty":1,"memo":"A","Single":{"qty":1},"more":"a"}"#,
    r#""flat":{"count":1,"Nothing":null}"#,
    r#""login":{"pin":"1234","user":1}"#,
    r#""unique":[9007199254740992,9007199254740993,"1",1,[[],1],[[1]],{"a":1},{"a":2},{},[],null,false]"#,
    r#""short" : { "\u0061" : [ 1 , 1 ] } , "unit" : "k\u0067" , "size" : 1 "#,
];

/// Members of a `Form` that serde accepts, and the path of the violation.
const REJECTED: &[(&str, &str)] = &[
    (r#""size":-5"#, "size"),
    (r#""size":0"#, "size"),
    (r#""size":"-5""#, "size"),
    (r#""sz":-5"#, "size"),
    (r#""id":"-5""#, "id"),
    (r#""euros":1,"ignored":0"#, "euros"),
    (r#""eur":1"#, "euros"),
    (r#""lines":[{"count":1},{"count":0}]"#, "lines[1].count"),
    (r#""lines":[{"count":1},{"count":1},{"count":1}]"#, "lines"),
    (r#""lines":[{"qty":0,"ignored":1}]"#, "lines[0].count"),
    (r#""lines":[{"count":1,"note":"long"}]"#, "lines[0].note"),
    (r#""lines":[{"count":1,"memo":"long"}]"#, "lines[0].note"),
    (r#""lines":[[0,null]]"#, "lines[0].count"),
    (r#""set":[{"count":1},{"count":1}]"#, "set"),
    (r#""set":[{"count":2,"memo":"long"},{"count":1}]"#, "set[1].note"),
    (r#""distinct":[1,1]"#, "distinct"),
    (r#""distinct":[2]"#, "distinct"),
    (r#""big":[0]"#, "big[0]"),
    (r#""unit":"lb""#, "unit"),
    (r#""email":"nobody""#, "email"),
    (r#""url":"nowhere""#, "url"),
    (r#""rust":"abc""#, "rust"),
    (r#""ahead":"a""#, "ahead"),
    (r#""by_id":{"00000000000000000000000000000000":{"qty":0}}"#, "by_id.00000000-0000-0000-0000-000000000000.count"),
    (r#""by_code":{"A":1}"#, "by_code.A"),
    (r#""by_code":{"a":1,"\u0061":2}"#, "by_code.a"),
    (r#""any":[{"a":1,"a":1}]"#, "any[0].a"),
    (r#""ignored":1,"ignored":2"#, "ignored"),
    (r#""warm":"Gray""#, "warm"),
    (r#""warm":"Hidden""#, "warm"),
    (r#""tagged":{"type":"Agree","terms":false}"#, "tagged.terms"),
    (r#""tree":{"name":"A","children":[]}"#, "tree.name"),
    (r#""currency":"USD""#, "currency"),
    (r#""decimal_price":"-5.00""#, "decimal_price"),
    (r#""decimal":"many""#, "decimal"),
    (r#""simple":["0123456789abcdef0123456789abcdef"],"text_id":"0123456789abcdef0123456789abcdef""#, "text_id"),
    (r#""big":[340282366920938463463374607431768211455],"text_id":"a""#, "text_id"),
    (r#""external":{"three":{"count":0}}"#, "external.three.count"),
    (r#""external":{"Hidden":1},"login":{"_secret":"1","user":1}"#, "login._secret"),
    (r#""external":{"three":{"count":1}},"login":{"_secret":"1","user":1}"#, "login._secret"),
    (r#""external":{"One":{"count":0}}"#, "external.One.count"),
    (r#""external":{"Single":{"qty":0}}"#, "external.One.count"),
    (r#""external":{"Two":["A",{"count":1}]}"#, "external.Two[0]"),
    (r#""tagged":{"type":"One","count":0}"#, "tagged.count"),
    (r#""tagged":{"type":"Not","of":{"type":"Single","qty":0}}"#, "tagged.of.count"),
    (r#""tagged":["One",0,null]"#, "tagged.count"),
    (r#""tagged":{"type":"Hidden"},"unit":"lb""#, "unit"),
    (r#""untagged":{"count":0}"#, "untagged.count"),
    (r#""untagged":{"qty":0}"#, "untagged.count"),
    (r#""untagged":1.5"#, "untagged"),
    (r#""adjacent":{"t":"Single","c":{"qty":0}}"#, "adjacent.c.count"),
    (r#""renamed":{"number":0}"#, "renamed.number"),
    (r#""renamed":{"n":0}"#, "renamed.n"),
    (r#""flat":{"qty":0,"Nothing":null}"#, "flat.count"),
    (r#""flat":{"count":1,"Single":{"count":0}}"#, "flat.One.count"),
    (r#""flat":{"count":1,"Nothing":null,"more":"A"}"#, "flat.more"),
    (r#""login":{"_secret":"1","user":1}"#, "login._secret"),
    (r#""login":{"pin":"1","user":1}"#, "login._secret"),
    (r#""login":{"_secret":"1234"}"#, "login.user"),
    (r#""login":{"_secret":"1234","user":null}"#, "login.user"),
    (r#""unique":[1,1.0]"#, "unique"),
    (r#""unique":[0,-0.0]"#, "unique"),
    (r#""unique":[{"a":"b","b":[1]},0,{"b":[1e0],"a":"\u0062"}]"#, "unique"),
    (r#""short":{"a":[1.0]}"#, "short"),
    (r#""short":{"ab":1}"#, "short"),
    (r#""short":{"a":1,"b":1,"c":1}"#, "short"),
    (r#""any":{"a":1,"b":1,"b":{"c":1,"c":1},"a":1}"#, "any.b"),
    (r#""any":{"a":{"c":1,"c":1},"a":1}"#, "any.a.c"),
];

const SUBMIT: &str = "/desk/1/a/submit";

async fn start(method: &str) -> (TestCluster, Router) {
    let cluster = TestCluster::builder().kind(Kind::of::<Desk>()).start().await;
    let router = Api::new().grain::<Desk>([method]).unwrap().router(cluster.member(0).context());
    (cluster, router)
}

/// Sends a form that plain axum accepts, in a body and in a query.
async fn submit(router: &Router, members: &str) -> (u16, Value) {
    let form = format!("{{{members}}}");
    assert!(axum::Json::<Form>::from_bytes(form.as_bytes()).is_ok(), "{form}");
    let response = call(router, post(SUBMIT), &format!(r#"{{"form":{form}}}"#)).await;
    let query = format!("{SUBMIT}?form={}", utf8_percent_encode(&form, NON_ALPHANUMERIC));
    assert_eq!(call(router, get(&query), "").await.0, response.0, "{form}");
    response
}

#[tokio::test(start_paused = true)]
async fn spellings_that_only_serde_knows_are_accepted() {
    let (_cluster, router) = start("submit").await;
    let mut wrong = Vec::new();
    for members in ACCEPTED {
        let (status, body) = submit(&router, members).await;
        if status != 200 {
            wrong.push(format!("{members}: {body}"));
        }
    }
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), ACCEPTED.len(), wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_violation_is_rejected_with_its_path() {
    let (_cluster, router) = start("submit").await;
    let mut wrong = Vec::new();
    for (members, path) in REJECTED {
        let (status, body) = submit(&router, members).await;
        if status != 400 || !body["message"].as_str().unwrap().contains(&format!("`form.{path}`")) {
            wrong.push(format!("{members}: {body}"));
        }
    }
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), REJECTED.len(), wrong.join("\n"));
    for (body, words) in [
        (r#"{"form":{"lines":[{"count":0}]}}"#, "`form.lines[0].count`: the value is less than the minimum of 1"),
        (r#"{"form":{"lines":[{"count":true}]}}"#, "`form.lines[0].count`: invalid type"),
        (r#"{"form":{},"form":{}}"#, "`form`"),
    ] {
        assert_error(call(&router, post(SUBMIT), body).await, 400, words);
    }
}

/// A check that enters every variant at every level would not end.
#[tokio::test(start_paused = true)]
async fn deeply_nested_values_are_checked() {
    let (_cluster, router) = start("submit").await;
    for (count, status) in [(1, 200), (0, 400)] {
        let open = r#"{"type":"Twice","of":"#.repeat(120);
        let members = format!(r#""tagged":{open}{{"type":"One","qty":{count}}}{}"#, "}".repeat(120));
        assert_eq!(submit(&router, &members).await.0, status);
    }
    for (leaf, status) in [("a", 200), ("A", 400)] {
        let open = r#"{"name":"a","children":["#.repeat(50);
        assert_eq!(submit(&router, &format!(r#""tree":{open}"{leaf}"{}"#, "]}".repeat(50))).await.0, status);
    }
    assert_eq!(submit(&router, &format!(r#""ignored":{}{}"#, "[".repeat(5_000), "]".repeat(5_000))).await.0, 200);
}

#[tokio::test(start_paused = true)]
async fn the_name_and_plain_query_parameters_are_checked() {
    let (_cluster, router) = start("find").await;
    assert_error(call(&router, get("/desk/1/A/find"), "").await, 400, "invalid name: `name[1]`");
    assert_error(call(&router, get("/desk/1/a/find?code=7"), "").await, 400, "`code`: the value does not match");
    assert_eq!(call(&router, get("/desk/1/a/find?code=true"), "").await.1[0], "true");
    assert_eq!(call(&router, get("/desk/1/a/find?page=Newest"), "").await.1[1], "Newest");
    assert_eq!(call(&router, get("/desk/1/a/find?page=7"), "").await.1[1], 7);
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl<S: tracing::Subscriber> tracing_subscriber::Layer<S> for Log {
    fn on_event(&self, event: &tracing::Event<'_>, _: tracing_subscriber::layer::Context<'_, S>) {
        if *event.metadata().level() == tracing::Level::ERROR {
            self.0.lock().unwrap().push_str(&format!("{event:?}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_pattern_is_logged_and_the_rest_enforced() {
    use tracing_subscriber::layer::SubscriberExt as _;

    let log = Log::default();
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(log.clone()));
    let (_cluster, router) = start("broken").await;
    let log = log.0.lock().unwrap().clone();
    assert!(log.contains("Broken") && log.contains("(unclosed"), "{log}");
    assert_eq!(call(&router, get("/desk/1/a/broken?text=abc"), "").await.0, 200);
    assert_error(call(&router, get("/desk/1/a/broken?text=abcd"), "").await, 400, "`text`");
}
