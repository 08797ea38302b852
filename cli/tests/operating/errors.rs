//! Exit codes, and what errors advise.

use axum::http::StatusCode;
use axum::response::Redirect;
use axum::routing::get;
use axum::{Json, Router};
use gristmill_admin::Admin;
use serde_json::json;

use crate::node::{Node, member};
use crate::site::{Site, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_usage_exits_with_two() {
    let site = Site::of_router(Router::new()).await;
    site.run(&["--help"]).says(0, "2  wrong usage");
    site.run(&["grain", "alice"]).fails(2, "account/alice");
    site.run(&["status", "--header", "secret"]).fails(2, "NAME: VALUE");
    run(site.command(&["status", "--user", "oncall"]).env_clear()).fails(2, "GRISTMILL_PASSWORD");
    Site(site.0.replace("http", "ftp")).run(&["status"]).fails(2, "--url");
    Site(site.0.replace("//", "//oncall:secret@")).run(&["status"]).fails(2, "--user");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_exits_with_three() {
    let starting = Site::serve(Admin::new(&member().build().unwrap())).await;
    starting.run(&["status"]).fails(3, "Try again");
    Site(starting.0.replace("http", "https")).run(&["status"]).fails(3, "no answer from https://");
    Site(format!("{}/wrong", starting.0)).run(&["events", "--follow"]).fails(3, "Check --url");
    Site::of_router(Router::new().fallback("{}")).await.run(&["status"]).fails(3, "Check --url");
    Site::of_router(Router::new().fallback(Redirect::to("/in"))).await.run(&["status"]).fails(3, "redirects to /in");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unanswered_change_may_have_begun() {
    let proxy = get(Json(json!({ "text": "A plan.", "token": "0" }))).post(StatusCode::GATEWAY_TIMEOUT);
    let site = Site::of_router(Router::new().fallback_service(proxy)).await;
    site.run(&["drain", "a:1", "--yes"]).fails(3, "may have begun");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_login_exits_with_four() {
    let node = Node::start(member()).await;
    let site = node.guarded_site().await;
    site.run(&["members"]).fails(4, "GRISTMILL_PASSWORD");
    run(site.command(&["members", "--user", "guest"]).env("GRISTMILL_PASSWORD", "wrong")).fails(4, "--user");
    site.run(&["end", "account/alice", "--yes", "--user", "guest"]).fails(4, "not operate");
    run(site.command(&["members"]).env("GRISTMILL_USER", "guest")).says(0, &node.address);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_name_exits_with_five() {
    let node = Node::start(member()).await;
    node.site.run(&["drain", "nobody", "--yes"]).fails(5, "gristmill members");
    node.site.run(&["grain", "nothing/alice"]).fails(5, "gristmill status");
}
