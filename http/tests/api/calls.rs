//! Changes and reads.

use axum::Extension;
use gristmill_http::MountError;
use serde_json::json;

use super::*;
use crate::grains::{AccountClient, CardClient};

const DEPOSIT: &str = "/account/alice/deposit";

#[tokio::test(start_paused = true)]
async fn a_change_is_posted_and_a_read_also_has_get() {
    let (_cluster, router) = start(api()).await;
    assert_eq!(call(&router, post(DEPOSIT), "\n { \"cents\": 5 }").await, (200, json!(5)));
    assert_eq!(call(&router, post("/account/alice/balance"), "{}").await, (200, json!(5)));
    assert_eq!(call(&router, get("/account/alice/balance"), "").await, (200, json!(5)));
    assert_eq!(send(&router, get("/account/alice/balance"), "").await.headers()["cache-control"], "no-store");
    assert_error(call(&router, get("/account/alice/deposit?cents=5"), "").await, 405, "use POST");
    assert_eq!(send(&router, get(DEPOSIT), "").await.headers()["allow"], "POST");
}

#[tokio::test(start_paused = true)]
async fn only_mounted_methods_are_served() {
    let (_cluster, router) = start(api()).await;
    for path in ["/account/alice/close", "/probe/a/private", "/probe/a/own", "/probe/a/work", "/other/a/deposit"] {
        assert_eq!(send(&router, post(path), "{}").await.status(), 404, "{path}");
    }
}

#[test]
fn internal_and_unknown_methods_cannot_be_mounted() {
    let mount = |name| Api::new().grain::<Probe>([name]).unwrap_err();
    for name in ["private", "own", "heard", "work"] {
        assert!(matches!(mount(name), MountError::Internal { .. }), "{name}");
    }
    for name in ["old", "tenant", "typo"] {
        assert!(matches!(mount(name), MountError::Unknown { .. }), "{name}");
    }
    assert!(matches!(api().grain::<Probe>(["fail"]), Err(MountError::Duplicate { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_key_is_shared_by_all_spellings_and_by_rust() {
    let (cluster, router) = start(api()).await;
    let keyed = || post(DEPOSIT).header("idempotency-key", "k");
    assert_eq!(call(&router, keyed(), r#"{"cents":5}"#).await, (200, json!(5)));
    assert_eq!(call(&router, keyed(), r#"{ "note": null, "cents": 5 }"#).await, (200, json!(5)));
    assert_eq!(AccountClient::new(cluster.member(0).context(), "alice").deposit(5, None).once("k").await.unwrap(), 5);
    assert_error(call(&router, keyed(), r#"{"cents":6}"#).await, 422, "different message");
    assert_error(call(&router, keyed().header("idempotency-key", "l"), r#"{"cents":5}"#).await, 400, "at most one");
    assert_error(call(&router, post(DEPOSIT).header("idempotency-key", ""), r#"{"cents":5}"#).await, 400, "non-empty");
    assert_eq!(call(&router, post(DEPOSIT), r#"{"cents":5}"#).await, (200, json!(10)));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_has_its_json_also_when_it_was_stored() {
    let (_cluster, router) = start(api()).await;
    let refused = json!({
        "code": "REFUSED",
        "message": "30 cents are missing",
        "may_have_committed": false,
        "refusal": { "TooLittle": { "missing": 30 } },
    });
    for _ in 0..2 {
        let withdraw = post("/account/alice/withdraw").header("idempotency-key", "k");
        assert_eq!(call(&router, withdraw, r#"{"cents":30}"#).await, (409, refused.clone()));
        call(&router, post(DEPOSIT), r#"{"cents":100}"#).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_body_never_reaches_the_grain() {
    let (_cluster, router) = start(api().body_limit(32)).await;
    for (body, words) in [
        ("", "`{}`"),
        ("[5]", "an object"),
        ("{}", "`cents` is missing"),
        (r#"{"cents":-1}"#, "`cents`: invalid value"),
        (r#"{"cents":1,"fee":1}"#, "unknown argument `fee`"),
        (r#"{"cents":1"#, "EOF"),
    ] {
        assert_error(call(&router, post(DEPOSIT), body).await, 400, words);
    }
    let body = r#"{"cents":1}"#;
    assert_error(call(&router, post("/account/alice/deposit?note=a"), body).await, 400, "query");
    assert_error(call(&router, post(DEPOSIT), &format!("{body:33}")).await, 413, "32 bytes");
    assert_error(call(&router, Request::post(DEPOSIT), body).await, 415, "application/json");
    for form in ["text/plain", "text/plain; application/json", "application/x-www-form-urlencoded"] {
        assert_error(call(&router, Request::post(DEPOSIT).header("content-type", form), body).await, 415, "json");
    }
    let with_charset = Request::post(DEPOSIT).header("content-type", "Application/JSON; charset=utf-8");
    assert_eq!(call(&router, with_charset, &format!("{body:32}")).await, (200, json!(1)));
}

#[tokio::test(start_paused = true)]
async fn a_query_has_strings_without_quotes_and_json() {
    let (_cluster, router) = start(api()).await;
    for (cents, text) in [(1, "7 \"a\""), (2, "7 \"a\"!"), (3, "b")] {
        call(&router, post(DEPOSIT), &json!({ "cents": cents, "note": { "text": text } }).to_string()).await;
    }
    let (_, found) = call(&router, get("/account/alice/search?text=7+%22a%22&limit=1&order=Newest"), "").await;
    assert_eq!(found, json!([{ "cents": 2, "note": { "text": "7 \"a\"!", "labels": {} } }]));
    assert_eq!(call(&router, get("/account/alice/search?text=7"), "").await.1.as_array().unwrap().len(), 2);
    assert_eq!(call(&router, get("/probe/a/sum?terms=%5B1,2%5D&factor=2"), "").await, (200, json!(6)));
    for (query, words) in [
        ("", "`terms` is missing"),
        ("terms=%5B%5D&terms=%5B%5D", "repeated"),
        ("terms=%5B%5D&factor=null", "leave `factor` out"),
        ("terms=%5B%5D&typo=1", "`typo` is unknown"),
        ("terms=%5B1%5D,%22factor%22:2", "not valid JSON"),
    ] {
        assert_error(call(&router, get(&format!("/probe/a/sum?{query}")), "").await, 400, words);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tuple_name_has_a_segment_for_each_element() {
    let (cluster, router) = start(api()).await;
    let router = Router::new().nest("/{version}", router);
    let id = uuid::Uuid::from_u128(u128::MAX);
    let path = format!("/v1/card/a%2Fb/{}/7/block", id.to_string().to_uppercase());
    assert_eq!(call(&router, post(&path), "{}").await, (200, json!(false)));
    assert!(CardClient::new(cluster.member(0).context(), ("a/b".to_owned(), id, 7)).block().await.unwrap());
    assert_eq!(call(&router, get(&format!("/v1/card/7/{id}/7/owner")), "").await, (200, json!("7")));
    for path in [
        "/v1/card/a/b/7/owner".to_owned(),
        format!("/v1/card/a/{id}/256/owner"),
        format!("/v1/card/a/{id}/seven/owner"),
        "/v1/account/%FF/balance".to_owned(),
        "/v1/account/%00/balance".to_owned(),
        format!("/v1/account/{}/watch", "a".repeat(2_000)),
    ] {
        assert_error(call(&router, get(&path), "").await, 400, "invalid name");
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_comes_only_from_the_given_function() {
    #[derive(Clone)]
    struct Session(&'static str);

    let api = api().metadata(TENANT, |request| Some(request.extensions.get::<Session>()?.0.to_owned()));
    let (_cluster, router) = start(api).await;
    assert_eq!(call(&router, get("/probe/a/who%20am%20i").header("tenant", "a"), "").await, (200, Value::Null));
    let router = router.layer(Extension(Session("a")));
    assert_eq!(call(&router, get("/probe/a/who%20am%20i"), "").await, (200, json!("a")));
    assert_error(call(&router, post("/probe/b/fail"), "{}").await, 403, "not yours");
    assert_error(call(&router, get("/probe/b/refuse_later?first=1"), "").await, 403, "not yours");
}

#[tokio::test(start_paused = true)]
async fn a_failure_tells_only_whether_it_may_have_committed() {
    let (mut cluster, router) = start(api()).await;
    let internal = json!({ "code": "INTERNAL", "message": "internal error", "may_have_committed": false });
    assert_eq!(call(&router, post("/probe/a/fail"), "{}").await, (500, internal));
    let (status, error) = call(&router, post("/probe/b/hang"), "{}").await;
    assert_eq!((status, &error["code"], &error["may_have_committed"]), (504, &json!("UNKNOWN"), &json!(true)));
    assert_error(call(&router, get("/probe/c/wait"), "").await, 503, "try again");
    cluster.shutdown(1).await.unwrap();
    assert_error(call(&router, post(DEPOSIT), r#"{"cents":1}"#).await, 503, "try again");
    assert_eq!(send(&router, post(DEPOSIT), r#"{"cents":1}"#).await.headers()["retry-after"], "1");
}
