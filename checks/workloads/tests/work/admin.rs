//! The admin API of the test's client.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, request};
use gristmill_admin::{Admin, Role, User};
use gristmill_testkit::World;
use gristmill_testkit::internal::Internals as _;
use serde_json::Value;
use tokio::time::sleep;
use tower::ServiceExt as _;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct AdminApi {
    world: World,
    router: Router,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Value,
}

impl AdminApi {
    pub(crate) fn new(world: &World) -> Self {
        Self::of_user(world, User::new("oncall", Role::Operator).with_data_access())
    }

    pub(crate) fn of_user(world: &World, user: User) -> Self {
        let admin = Admin::new(&world.client_config().unwrap());
        let router = admin.login(move |_| Some(user.clone())).router().unwrap();
        Self { world: world.clone(), router }
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.send(Request::get(format!("/api/{path}"))).await.body
    }

    pub(crate) async fn post(&self, path: &str) -> Response {
        let session = self.get("session").await;
        let token = session["token"].as_str().unwrap();
        let request = Request::post(format!("/api/{path}"))
            .header("gristmill-token", token)
            .header("cookie", format!("gristmill-token={token}"));
        self.send(request).await
    }

    /// Polls a document until it meets a condition.
    pub(crate) async fn wait_for(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let end = self.world.elapsed() + TIMEOUT;
        loop {
            let document = self.get(path).await;
            if condition(&document) {
                return document;
            }
            assert!(self.world.elapsed() < end, "{path} is still {:#}", document.get("problems").unwrap_or(&document));
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the problems mention all of these texts, and checks that they have only one cause.
    pub(crate) async fn only_problem(&self, texts: &[&str]) -> Value {
        let has_texts = |cluster: &Value| texts.iter().all(|text| cluster["problems"].to_string().contains(text));
        let problems = self.wait_for("cluster", has_texts).await["problems"].take();
        let causes: Vec<_> = problems.as_array().unwrap().iter().filter(|it| it["is_consequence"] == false).collect();
        let [cause] = causes[..] else { panic!("{problems:#}") };
        cause.clone()
    }

    /// Waits for a call that matches a filter.
    pub(crate) async fn call(&self, filter: &str) -> Value {
        self.wait_for(&format!("calls?{filter}"), |page| page["calls"][0].is_object()).await["calls"][0].take()
    }

    async fn send(&self, request: request::Builder) -> Response {
        let response = self.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        Response { status, body: serde_json::from_slice(&body).unwrap() }
    }
}
