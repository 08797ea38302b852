//! A method receives what a plain axum handler would, and its caller gets the same response.

use axum::extract::{Path, Query};
use axum::{Json, routing};
use gristmill_support::serde_cases::{self, Case};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserializer;

use super::*;

/// Cases that a client can send, although `Serialize` would not write them.
const WRITTEN_BY_CLIENTS: [&str; 10] = [
    r#"{"Names": {"nick": 2, "firstName": 1}}"#,
    r#"{"OneSidedName": {"due_at": 1}}"#,
    r#"{"OneSidedVariant": "OneSided"}"#,
    r#"{"UnwrittenVariant": "Unwritten"}"#,
    r#"{"Defaults": {}}"#,
    r#"{"OmittedZero": {"retries": 0}}"#,
    r#"{"OmittedRequired": {"size": 0}}"#,
    r#"{"Skipped": {"unwritten": 7, "kept": {"cents": 5}}}"#,
    r#"{"InternalOther": {"type": "Later"}}"#,
    r#"{"Numbers": [0, 0, 1.0000000000000002e-7, 1e39]}"#,
];

/// It is read in euros, and written in cents.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Cents(#[serde(deserialize_with = "from_euros")] pub(crate) u64);

fn from_euros<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    u64::deserialize(from).map(|euros| euros * 100)
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all(deserialize = "lowercase"))]
enum Side {
    Debit,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String")]
struct Lowercase(String);

impl From<String> for Lowercase {
    fn from(text: String) -> Self {
        Self(text.to_lowercase())
    }
}

/// Shows the fields that are not serialized, too. The order of a hash table differs between equal values.
fn shown(case: &Case) -> String {
    let mut text: Vec<_> = format!("{case:?}").chars().collect();
    if matches!(case, Case::HashOrder(_) | Case::NormalizedSet(_)) {
        text.sort_unstable();
    }
    String::from_iter(text)
}

#[derive(Default, Clone)]
struct Echo;

#[gristmill::grain(contract, memory)]
impl Echo {
    pub(crate) fn read(&self, case: Case) -> String {
        shown(&case)
    }

    pub(crate) fn change(&mut self, case: Case) -> String {
        shown(&case)
    }

    pub(crate) fn stream(&self, case: Case) -> impl Stream<Item = String> {
        stream::iter([shown(&case)])
    }

    pub(crate) fn search(&self, above: Option<Cents>, side: Option<Side>, text: Option<Lowercase>) -> String {
        format!("{above:?} {side:?} {text:?}")
    }

    pub(crate) fn respond(&self, index: usize) -> Case {
        CASES[index].1.clone()
    }
}

/// Clones of a hash table have the same order.
static CASES: std::sync::LazyLock<Vec<(&str, Case, serde_cases::Expected)>> =
    std::sync::LazyLock::new(serde_cases::all);

#[derive(Default, Clone)]
struct Price;

#[gristmill::grain(contract, memory, name_type = (Lowercase, Cents))]
impl Price {
    pub(crate) fn show(&self, view: &View<Self>) -> String {
        format!("{:?}", view.name())
    }
}

fn plain_axum() -> Router {
    #[derive(Deserialize)]
    struct Arguments {
        case: Case,
    }
    #[derive(Deserialize)]
    struct Search {
        above: Option<Cents>,
        side: Option<Side>,
        text: Option<Lowercase>,
    }
    let read = async |Json(Arguments { case })| Json(shown(&case));
    let search = async |Query(Search { above, side, text })| Json(format!("{above:?} {side:?} {text:?}"));
    let show = async |Path(name): Path<(Lowercase, Cents)>| Json(format!("{name:?}"));
    let respond = async |Path(index): Path<usize>| Json(CASES[index].1.clone());
    Router::new()
        .route("/echo/a/read", routing::post(read))
        .route("/echo/a/search", routing::get(search))
        .route("/price/{shop}/{euros}/show", routing::get(show))
        .route("/respond/{index}", routing::get(respond))
}

async fn start() -> (TestCluster, Router) {
    let mut cluster = TestCluster::builder().kind(Kind::of::<Echo>()).kind(Kind::of::<Price>()).start().await;
    let client = cluster.add_client().await;
    let api = Api::new().grain::<Echo>(["read", "change", "stream", "search", "respond"]).unwrap();
    let router = api.grain::<Price>(["show"]).unwrap().router(cluster.member(client).context());
    (cluster, router)
}

/// Returns the body or the first event of a success, and otherwise the first digit of the status.
async fn outcome(router: &Router, request: request::Builder, body: &str) -> Result<String, u16> {
    let (head, body) = send(router, request, body).await.into_parts();
    if !head.status.is_success() {
        return Err(head.status.as_u16() / 100);
    }
    let text = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
    Ok(text.lines().find_map(|line| line.strip_prefix("data: ")).unwrap_or(&text).to_owned())
}

#[tokio::test(start_paused = true)]
async fn each_case_arrives_as_in_axum() {
    let (_cluster, router) = start().await;
    let axum = plain_axum();
    let serialized = CASES.iter().filter_map(|(_, case, _)| serde_json::to_string(case).ok());
    let mut failures = Vec::new();
    let mut cells = 0;
    for (key, json) in serialized.chain(WRITTEN_BY_CLIENTS.map(String::from)).enumerate() {
        let body = format!(r#"{{"case": {json}}}"#);
        // axum's `Query` has no nested values, so its `Json` decides for JSON in a query too.
        let query = utf8_percent_encode(&json, NON_ALPHANUMERIC);
        let expected = outcome(&axum, post("/echo/a/read"), &body).await;
        for (way, request, body) in [
            ("body", post("/echo/a/change"), &*body),
            ("body with a key", post("/echo/a/change").header("idempotency-key", key), &body),
            ("retry", post("/echo/a/change").header("idempotency-key", key), &body),
            ("body of a stream", post("/echo/a/stream"), &body),
            ("query", get(&format!("/echo/a/read?case={query}")), ""),
            ("query of a stream", get(&format!("/echo/a/stream?case={query}")), ""),
        ] {
            let found = outcome(&router, request, body).await;
            cells += 1;
            if found != expected {
                failures.push(format!("{way}: {json}: {found:?} instead of {expected:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{} of {cells} cells failed:\n{}", failures.len(), failures.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn each_case_is_returned_as_in_axum() {
    let (_cluster, router) = start().await;
    let axum = plain_axum();
    for (index, (name, ..)) in CASES.iter().enumerate() {
        let expected = match *name {
            // axum silently sends `null`.
            "NotFinite" | "NestedNone" => Err(5),
            _ => outcome(&axum, get(&format!("/respond/{index}")), "").await,
        };
        let body = format!("{{\"index\": {index}}}\t");
        assert_eq!(outcome(&router, post("/echo/a/respond"), &body).await, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn plain_query_values_arrive_as_in_axum() {
    let (_cluster, router) = start().await;
    let axum = plain_axum();
    for query in ["", "above=12", "above=-1", "side=debit", "side=Debit", "text=A+%22b", "text=null", "text="] {
        let path = format!("/echo/a/search?{query}");
        assert_eq!(outcome(&router, get(&path), "").await, outcome(&axum, get(&path), "").await, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_arrives_as_in_axum_or_is_rejected() {
    let (_cluster, router) = start().await;
    let expected = outcome(&plain_axum(), get("/price/Acme/0/show"), "").await.unwrap();
    assert_eq!(outcome(&router, get("/price/Acme/0/show"), "").await, Ok(expected));
    assert_error(call(&router, get("/price/Acme/12/show"), "").await, 400, "every round trip");
}
