//! Exit codes and the advice in error messages.

use axum::http::StatusCode;
use axum::response::Redirect;
use axum::routing::get;
use axum::{Json, Router};
use gristmill_admin::Admin;
use serde_json::json;

use crate::node::{Node, PASSWORD, member};
use crate::server::{TestServer, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_error_exits_with_two() {
    let server = TestServer::from_router(Router::new()).await;
    server.run(&["--help"]).assert_text(0, "2  usage error");
    server.run(&["grain", "alice"]).assert_error(2, "account/alice");
    for grain in [&[][..], &["--kind", "a"], &["--name", "b"], &["a/b", "--kind", "c"], &["a/b", "--name", "c"]] {
        server.run(&[&["erase", "--yes"], grain].concat()).assert_error(2, "Usage");
    }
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
async fn credentials_may_have_a_bom_and_a_line_end() {
    let node = Node::start(member()).await;
    let mut command = node.server_with_users().await.command(&["members"]);
    command.env("GRISTMILL_USER", "\u{feff}guest\r").env("GRISTMILL_PASSWORD", format!("\u{feff}{PASSWORD}\r\n"));
    run(&mut command).assert_text(0, &node.address);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_server_is_named_for_what_it_lacks() {
    let problem = json!({ "level": "warn", "about": "member", "who": "a:1", "text": "is dead" });
    let cluster = json!({ "level": "warn", "problems": [problem], "members": [{ "name": "a:1" }], "kinds": [] });
    let routes = Router::new().route("/api/cluster", get(Json(cluster)));
    let server = TestServer::from_router(routes.route("/api/session", get(Json(json!({ "token": "0" }))))).await;
    server.run(&["status"]).assert_text(1, "a:1 is dead");
    server.run(&["members"]).assert_text(0, "a:1");
    for command in ["top", "storage", "calls", "calls a/b", "grains a", "data a/b", "erase a/b", "retry --id 1"] {
        server.run(&command.split(' ').collect::<Vec<_>>()).assert_error(5, "too old for this command");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_name_exits_with_five() {
    let node = Node::start(member()).await;
    node.server.run(&["drain", "nobody", "--yes"]).assert_error(5, "gristmill members");
    node.server.run(&["grain", "nothing/alice"]).assert_error(5, "gristmill status");
}
