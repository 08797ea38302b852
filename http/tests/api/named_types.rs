//! A constraint on a field is published and enforced, also if the field's type has a schema of its own.

use std::collections::BTreeMap;

use gristmill_support::log::{capture_log, count_logged};
use serde_json::json;

use super::*;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Cents(i64);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Price(#[schemars(range(min = 1))] Cents);

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
struct Transparent(#[schemars(range(min = 1))] i64);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Percent(#[schemars(range(max = 100))] u8);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Text(String);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Amounts(Vec<Cents>);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Decimal(#[schemars(extend("type" = ["string", "number"]))] Value);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Part {
    #[serde(alias = "amount")]
    #[schemars(range(min = 1))]
    cents: Cents,
    next: Option<Box<Part>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Payment {
    Cash(#[schemars(range(min = 1))] Cents),
    Split(Cents, #[schemars(range(min = 1))] Cents),
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Invoice {
    #[schemars(range(min = 1))]
    total: Cents,
    balance: Cents,
    #[validate(range(max = 9))]
    tip: Option<Cents>,
    transparent: Option<Transparent>,
    #[schemars(range(max = 200))]
    discount: Option<Percent>,
    #[schemars(length(min = 2), pattern("^[a-z]*$"))]
    code: Option<Text>,
    #[schemars(email)]
    email: Option<Text>,
    #[schemars(ip)]
    address: String,
    #[schemars(inner(range(min = 1)))]
    fees: Vec<Cents>,
    #[schemars(length(max = 2), inner(range(min = 1)))]
    rates: Option<Amounts>,
    corrections: Option<Amounts>,
    #[schemars(range(min = 1))]
    decimal: Option<Decimal>,
    parts: Vec<Part>,
    payment: Option<Payment>,
    #[schemars(extend("maxProperties" = 1))]
    prices: BTreeMap<String, Price>,
    #[schemars(extend("propertyNames" = { "maxLength": 3 }))]
    taxes: BTreeMap<String, Cents>,
    #[schemars(extend("exclusiveMinimum" = 0))]
    weight: Cents,
    #[schemars(extend("format" = "phone"))]
    phone: String,
    scan: Option<gristmill::calls::Blob>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Wide<T>(Vec<T>, Vec<T>, Vec<T>, Vec<T>, Vec<T>, Vec<T>, Vec<T>, Vec<T>, Vec<T>, Vec<T>);

/// Its inlined schema has a thousand copies of that of `T`.
type Thousand<T> = Wide<Wide<Wide<T>>>;

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Till {}

#[gristmill::grain(contract)]
impl Till {
    pub(crate) fn check(&self, invoice: Invoice) -> Invoice {
        invoice
    }

    pub(crate) fn echo(&self, part: Option<Part>, price: Option<Price>) -> (Option<Part>, Option<Price>) {
        (part, price)
    }

    pub(crate) fn nest(&self, _levels: Thousand<Thousand<Cents>>) {}
}

/// A field of an `Invoice`, a valid value and an invalid one.
const CASES: &[(&str, &str, &str)] = &[
    ("total", "1", "-5"),
    ("tip", "9", "10"),
    ("tip", "null", "10"),
    ("transparent", "1", "-5"),
    ("discount", "100", "101"),
    ("code", r#""ab""#, r#""a""#),
    ("code", r#""ab""#, r#""AB""#),
    ("email", r#""a@shop.example""#, r#""nobody""#),
    ("address", r#""2001:db8::1""#, r#""nowhere""#),
    ("address", r#""192.0.2.1""#, r#""192.0.2""#),
    ("fees", "[1]", "[1,0]"),
    ("rates", "[1,1]", "[1,1,1]"),
    ("rates", "[1]", "[0]"),
    ("decimal", r#""1.50""#, r#""-5.00""#),
    ("parts", r#"[{"amount":1}]"#, r#"[{"amount":0}]"#),
    ("parts", r#"[{"cents":1,"next":{"cents":1}}]"#, r#"[{"cents":1,"next":{"cents":0}}]"#),
    ("payment", r#"{"Cash":1}"#, r#"{"Cash":0}"#),
    ("payment", r#"{"Split":[0,1]}"#, r#"{"Split":[1,0]}"#),
    ("prices", r#"{"a":1}"#, r#"{"a":0}"#),
    ("prices", "{}", r#"{"a":1,"b":1}"#),
    ("taxes", r#"{"vat":1}"#, r#"{"duty":1}"#),
    ("weight", "1", "0"),
];

#[tokio::test(start_paused = true)]
async fn constraint_applies_to_its_field_only() {
    let cluster = TestCluster::builder().kind(Kind::of::<Till>()).start().await;
    let router = Api::new().grain::<Till>(["check", "echo"]).unwrap().router(cluster.member(0).context());
    let mut wrong = Vec::new();
    for (field, valid, invalid) in CASES {
        for (value, expected) in [(valid, 200), (invalid, 400)] {
            let body = format!(r#"{{"invoice":{{"balance":-5,"corrections":[0,0,0],"{field}":{value}}}}}"#);
            let (status, _) = call(&router, post("/till/a/check"), &body).await;
            if status != expected {
                wrong.push(format!("{field}: {value}: {status}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(call(&router, get("/till/a/echo?price=1"), "").await, (200, json!([null, 1])));
    assert_error(call(&router, get("/till/a/echo?price=-5"), "").await, 400, "less than the minimum of 1");
}

#[test]
fn constraint_is_published_next_to_the_reference() {
    let document = Api::new().grain::<Till>(["echo"]).unwrap().openapi("Till", "1");
    let expected = json!({ "$ref": "#/components/schemas/Cents", "type": "integer", "minimum": 1 });
    for name in ["Part", "Part-Input"] {
        assert_eq!(document["components"]["schemas"][name]["properties"]["cents"], expected);
    }
}

#[test]
fn type_that_is_too_large_to_inline_is_reported() {
    capture_log();
    let document = Api::new().grain::<Till>(["nest"]).unwrap().openapi("Till", "1");
    assert!(document["components"]["schemas"]["Cents"].is_object());
    assert_eq!(count_logged("put such constraints inside the newtype"), 1);
}

#[test]
fn only_an_unknown_format_is_reported() {
    capture_log();
    drop(Api::new().grain::<Till>(["check"]).unwrap());
    assert_eq!(count_logged("the format `phone`"), 1);
    assert_eq!(count_logged("WARN"), 1);
}
