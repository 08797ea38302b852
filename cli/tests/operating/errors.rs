//! Exit codes and the advice in error messages.

use axum::http::StatusCode;
use axum::response::Redirect;
use axum::routing::get;
use axum::{Json, Router};
use gristmill_admin::Admin;
use serde_json::json;

use crate::node::{Node, member};
use crate::server::{TestServer, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_error_exits_with_two() {
    let server = TestServer::from_router(Router::new()).await;
    server.run(&["--help"]).assert_text(0, "2  usage error");
    server.run(&["grain", "alice"]).assert_error(2, "account/alice");
    server.run(&["status", "--header", "secret"]).assert_error(2, "NAME: VALUE");
    run(server.command(&["status", "--user", "oncall"]).env_clear()).assert_error(2, "GRISTMILL_PASSWORD");
    TestServer(server.0.replace("http", "ftp")).run(&["status"]).assert_error(2, "--url");
    TestServer(server.0.replace("//", "//oncall:secret@")).run(&["status"]).assert_error(2, "--user");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_response_exits_with_three() {
    let starting = TestServer::serve(Admin::new(&member().build().unwrap())).await;
    starting.run(&["status"]).assert_error(3, "Try again");
    TestServer(starting.0.replace("http", "https")).run(&["status"]).assert_error(3, "no response from https://");
    TestServer(format!("{}/wrong", starting.0)).run(&["events", "--follow"]).assert_error(3, "Check --url");
    TestServer::from_router(Router::new().fallback("{}")).await.run(&["status"]).assert_error(3, "Check --url");
    TestServer::from_router(Router::new().fallback(Redirect::to("/in")))
        .await
        .run(&["status"])
        .assert_error(3, "redirects to /in");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_out_operation_has_an_unknown_outcome() {
    let proxy = get(Json(json!({ "text": "A plan.", "token": "0" }))).post(StatusCode::GATEWAY_TIMEOUT);
    let server = TestServer::from_router(Router::new().fallback_service(proxy)).await;
    server.run(&["drain", "a:1", "--yes"]).assert_error(3, "may have started");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_access_exits_with_four() {
    let node = Node::start(member()).await;
    let server = node.server_with_users().await;
    server.run(&["members"]).assert_error(4, "GRISTMILL_PASSWORD");
    run(server.command(&["members", "--user", "guest"]).env("GRISTMILL_PASSWORD", "wrong")).assert_error(4, "--user");
    server.run(&["end", "account/alice", "--yes", "--user", "guest"]).assert_error(4, "read-only access");
    run(server.command(&["members"]).env("GRISTMILL_USER", "guest")).assert_text(0, &node.address);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_name_exits_with_five() {
    let node = Node::start(member()).await;
    node.server.run(&["drain", "nobody", "--yes"]).assert_error(5, "gristmill members");
    node.server.run(&["grain", "nothing/alice"]).assert_error(5, "gristmill status");
}
