//! The OpenAPI document. `.ci/http` tests it with other tools.

use serde_json::json;

use super::*;

fn keys(object: &Value) -> Vec<&str> {
    let mut keys: Vec<_> = object.as_object().unwrap().keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

#[test]
fn the_document_reveals_only_what_is_mounted() {
    let document = Api::new().grain::<Account>(["withdraw"]).unwrap().openapi("Bank", "1");
    assert_eq!(keys(&document["paths"]), ["/account/{name}/withdraw"]);
    assert_eq!(keys(&document["paths"]["/account/{name}/withdraw"]), ["post"]);
    assert_eq!(
        keys(&document["components"]["schemas"]),
        ["Declined", "Declined.TooLittle", "gristmill.Error", "gristmill.Problem"]
    );
}

#[test]
fn an_operation_has_the_docs_and_types_of_its_method() {
    let paths = &api().openapi("Bank", "1")["paths"];
    let deposit = &paths["/account/{name}/deposit"]["post"];
    assert_eq!(deposit["summary"], "Adds money to the account.");
    assert_eq!(deposit["description"], "Returns the new balance.");
    let arguments = &deposit["requestBody"]["content"]["application/json"]["schema"];
    assert_eq!(arguments["required"], json!(["cents"]));
    assert_eq!(arguments["properties"]["cents"]["maximum"], u32::MAX);
    assert!(deposit["responses"]["409"].is_null());

    let statement = &paths["/account/{name}/statement"]["get"]["responses"];
    let message = &statement["200"]["content"]["text/event-stream"]["schema"]["anyOf"][0];
    assert_eq!(message["properties"]["data"]["contentSchema"], reference("Entry"));
    let refused = &statement["409"]["content"]["application/json"]["schema"]["allOf"][1];
    assert_eq!(refused["properties"]["refusal"], reference("Declined"));

    let sum = &paths["/probe/{name}/sum"]["get"];
    assert_eq!(sum["deprecated"], true);
    assert_eq!(sum["parameters"][1]["content"]["application/json"]["schema"]["type"], "array");
    assert_eq!(paths["/card/{name1}/{name2}/{name3}/owner"]["get"]["parameters"][1]["schema"]["format"], "uuid");
}

#[test]
fn a_type_that_is_read_differently_has_two_schemas() {
    #[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
    struct Echo {}

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Outer(Vec<grains::Note>, grains::Order);

    #[gristmill::grain(contract)]
    impl Echo {
        pub(crate) fn echo(&self, value: Outer) -> Outer {
            value
        }
    }

    let document = Api::new().grain::<Echo>(["echo"]).unwrap().openapi("Echo", "1");
    let schemas = &document["components"]["schemas"];
    assert_eq!(
        keys(schemas),
        ["Note", "Note-Input", "Order", "Outer", "Outer-Input", "gristmill.Error", "gristmill.Problem"]
    );
    assert_eq!(schemas["Note"]["required"], json!(["text", "labels"]));
    assert_eq!(schemas["Note-Input"]["required"], json!(["text"]));
    assert_eq!(schemas["Outer-Input"]["prefixItems"][0]["items"], reference("Note-Input"));
    assert_eq!(schemas["Outer-Input"]["prefixItems"][1], reference("Order"));
}
