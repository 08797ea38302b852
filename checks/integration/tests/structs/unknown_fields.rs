//! A version is deployed, withdrawn and deployed again. What the other version does not know is kept or reported.

mod histories;
mod one_version;
mod programs;

use gristmill::Kind;
use gristmill_support::log::{capture_log, count_logged, take_log};
use gristmill_testkit::TestCluster;
use serde_json::{Value, json};

use self::programs::{new, old};
use crate::{becomes, builder, deploy_all, store, stored};

/// The kind; the state that the new version stores; where the old version then sets which value; the fields after the
/// second deployment; and the loss that is reported. `N` is a new field.
const CASES: &str = r#"
shop | {"item":{"id":1,N}} | /count | 1 | {"count":1,"item":{"id":1,N}} |
shop | {"item":{"id":1,N}} | /item/id | 2 | {"item":{"id":2}} | the field `$.item.note`
shop | {"list":[{"id":1,N},{"id":2}]} | /list | [{"id":3},{"id":1},{"id":2}] | {"list":[{"id":3},{"id":1,N},{"id":2}]} |
shop | {"list":[{"id":1},{"id":2,N}]} | /list | [{"id":2}] | {"list":[{"id":2,N}]} |
shop | {"list":[{"id":1,N},{"id":2,N}]} | /list/0/id | 3 | {"list":[{"id":3},{"id":2,N}]} | the field `$.list[*].note`
shop | {"list":[{"id":1},{"id":1,N}]} | /count | 1 | {"list":[{"id":1},{"id":1,N}]} |
shop | {"list":[{"id":1,N},{"id":1}]} | /list | [{"id":1}] | {"list":[{"id":1}]} | the field `$.list[*].note`
shop | {"map":{"a":{"id":1,N},"b":{"id":1}}} | /map/b/id | 2 | {"map":{"a":{"id":1,N},"b":{"id":2}}} |
shop | {"map":{"hidden":{"id":1,N}}} | /map | {"b":{"id":1}} | {"map":{"b":{"id":1}}} | the field `$.map[*].note`
shop | {"result":{"Ok":{"id":1,N}}} | /count | 1 | {"result":{"Ok":{"id":1,N}}} |
shop | {"result":{"Ok":{"id":1,N}}} | /result/Ok/id | 2 | {"result":{"Ok":{"id":2}}} | the field `$.result.Ok.note`
shop | {"order":{"type":"Open","id":1,N}} | /count | 1 | {"order":{"type":"Open","id":1,N}} |
shop | {"plan":"Gold"} | /count | 1 | {"plan":"Other"} | a variant at `$.plan`
shop | {"limits":{"Gold":1}} | /count | 1 | {"limits":{"Other":1}} | a variant at `$.limits[*]`
shop | {"address":{"town":"hidden"}} | /count | 1 | {"address":{"town":""}} | the field `$.address.town`
shop | {"card":{"pin":1,"code":"07"},"tags":["a","b","c","d"]} | /count | 1 | {"card":{"pin":null,"code":"7"}} |
shop | {"guests":[{A,"name":"a"},{A,"name":"b"}]} | /guests/1/nick | "c" | {"guests":[{A,"name":"a"},{A,"name":"c"}]} |
shop | {} | /item | {"id":1,"removed":2} | {"item":{"id":1,"removed":2}} |
flat | {"count":0,"id":1,N} | /id | 2 | {"id":2,N} |
flat | {"count":0,"id":1,N} | | {"count":0,"id":1,"removed":2} | {"removed":2,"note":null} | the field `$.note`
order | {"type":"Open","id":1,N} | /id | 2 | {"type":"Open","id":2,N} |
order | {"type":"Open","id":1,N} | /type | "Paid" | {"type":"Paid","note":null} | the field `$.note`
"#;

fn parse(json: &str) -> Value {
    json.replace('N', r#""note":"hidden""#).replace('A', r#""kind":"Adult""#).parse().unwrap()
}

async fn set(cluster: &TestCluster, kind: &str, pointer: &str, value: Value) -> bool {
    let context = cluster.member(0).context();
    let change = match kind {
        "shop" => new::ShopClient::new(context, "a").set(pointer.into(), value),
        "flat" => new::FlatClient::new(context, "a").set(pointer.into(), value),
        _ => new::OrderClient::new(context, "a").set(pointer.into(), value),
    };
    change.await.is_ok()
}

/// Returns what has gone wrong, if anything.
async fn run(case: &str) -> Option<String> {
    let columns = Vec::from_iter(case.split('|').map(str::trim));
    let [kind, state, pointer, value, expected, loss] = columns.try_into().unwrap();
    let mut cluster = builder().start().await;
    // A change without an effect still stores a state that this version would write differently.
    let deployments = [
        (old::kinds(), "/nothing", Value::Null),
        (new::kinds(), "", parse(state)),
        (old::kinds(), pointer, parse(value)),
        (new::kinds(), "/nothing", Value::Null),
    ];
    for (kinds, pointer, value) in deployments {
        deploy_all(&mut cluster, kinds).await;
        if !set(&cluster, kind, pointer, value).await {
            return Some(format!("{case}\n    a change has failed"));
        }
    }

    let found: Value = stored(&cluster, kind, "a").await.unwrap().parse().unwrap();
    let is_stored = parse(expected).as_object().unwrap().iter().all(|(key, value)| found[key] == *value);
    let log = take_log();
    let losses = log.lines().filter_map(|line| Some(line.split_once(" loses ")?.1.split_once(", which")?.0));
    let reported = Vec::from_iter(losses).join(", ");
    let is_right = is_stored && reported == loss && !log.contains("hidden");
    (!is_right).then(|| format!("{case}\n    {found} | {reported}"))
}

#[tokio::test(start_paused = true)]
async fn unknown_parts_of_states_are_kept_or_reported() {
    capture_log();
    let mut wrong = Vec::new();
    for case in CASES.trim().lines() {
        wrong.extend(run(case).await);
    }
    assert!(wrong.is_empty(), "{} cases are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn kept_fields_give_way_to_the_size_limit() {
    capture_log();
    let mut cluster = builder().start().await;
    deploy_all(&mut cluster, new::kinds()).await;
    assert!(set(&cluster, "shop", "/item", json!({"id": 1, "note": "n".repeat(600)})).await);
    cluster.add_member_with(|config| config.kind(Kind::of::<old::Shop>()).max_state_size(1_000)).await;
    cluster.shutdown(1).await.unwrap();
    assert!(set(&cluster, "shop", "/tags", json!(["t".repeat(600)])).await);
    assert_eq!(count_logged("old::Shop` loses the field `$.item.note`"), 1);
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_of_rows_and_messages_are_reported() {
    capture_log();
    let mut cluster = builder().start().await;
    let context = cluster.member(0).context().clone();
    let shop = new::ShopClient::new(&context, "a");
    let item = new::Item { id: 1, note: Some("hidden".into()) };
    deploy_all(&mut cluster, new::kinds()).await;
    shop.begin(item.clone()).await.unwrap();
    shop.rewrite_row().await.unwrap();
    becomes(|| shop.received(), Ok(1)).await;
    assert_eq!(count_logged(" loses "), 0);

    deploy_all(&mut cluster, old::kinds()).await;
    shop.rewrite_row().await.unwrap();
    new::ITEMS.publish(&context, &item).await.unwrap();
    becomes(|| shop.received(), Ok(4)).await;
    let expected = [
        "old::Item` of `rows` loses the field `$.note`",
        "a call of `scheduled` loses the field `$.item.note`",
        "a call of `published` loses the field `$.item.note`",
        "a call of `work` loses the field `$.item.note`",
        "old::Item` of `work` loses the field `$.note`",
    ];
    assert_eq!(expected.map(|text| count_logged(text) > 0), [true; 5]);
    assert_eq!(count_logged(" loses "), count_logged("uses it kind=shop"));
    assert_eq!(count_logged("hidden"), 0);
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Versioned {
    #[serde(default)]
    v1: u8,
}

#[gristmill::grain]
impl Versioned {
    fn set(&mut self, v1: u8) {
        self.v1 = v1;
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_with_the_bytes_of_a_default_is_kept() {
    let cluster = builder().kind(Kind::of::<Versioned>()).start().await;
    store(&cluster, "versioned", "a", r#"{"v0":1}"#).await;
    VersionedClient::new(cluster.member(0).context(), "a").set(2).await.unwrap();
    assert_eq!(stored(&cluster, "versioned", "a").await.unwrap(), r#"{"v1":2,"v0":1}"#);
}
