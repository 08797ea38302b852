//! Authentication, roles and CSRF protection.

use axum::Router;
use gristmill_admin::{Admin, AdminError, Role, User};

use crate::node::{Node, PASSWORD, WAIT, member};
use crate::server::{TestServer, basic};

const READ_PATHS: [&str; 7] =
    ["/", "/metrics", "/api/session", "/api/cluster", "/api/events", "/api/history", "/api/grains/account/alice"];
const END: &str = "/api/grains/account/alice/end";
const COMMAND_PATHS: [&str; 3] = [END, "/api/members/nobody/drain", "/api/members/nobody/host"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_health_checks_need_no_login() {
    let node = Node::start(member()).await;
    let server = node.server_with_users().await;
    for path in ["/livez", "/readyz"] {
        WAIT.value_blocking(|| server.get(path), |it| it.code == 200);
    }
    for path in READ_PATHS {
        server.get(path).assert_text(401, "invalid credentials");
        server.request("GET", path, &[("authorization", &basic("stranger"))]).assert_text(401, "invalid credentials");
        assert_eq!(server.request("GET", path, &[("authorization", &basic("guest"))]).code, 200, "{path}");
    }
    for path in COMMAND_PATHS {
        server.get(path).assert_text(401, "invalid credentials");
        server.request("POST", path, &[]).assert_text(401, "invalid credentials");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_requires_operator_role_token_and_same_origin() {
    let node = Node::start(member()).await;
    let server = node.server_with_users().await;
    let oncall = ("authorization", &*basic("oncall"));
    let guest = ("authorization", &*basic("guest"));
    let session = server.request("GET", "/api/session", &[oncall]).json();
    let token = ("gristmill-token", session["token"].as_str().unwrap());
    let cookie = ("cookie", &*format!("gristmill-token={}", token.1));
    let wrong = (token.0, &*"0".repeat(32));
    for path in COMMAND_PATHS {
        server.request("POST", path, &[guest, token, cookie]).assert_text(403, "read-only access");
        for headers in [&[oncall][..], &[oncall, token], &[oncall, cookie], &[oncall, wrong, cookie]] {
            server.request("POST", path, headers).assert_text(403, "token");
        }
        for origin in ["cross-site", "same-site"] {
            server
                .request("POST", path, &[oncall, token, cookie, ("sec-fetch-site", origin)])
                .assert_text(403, "cross-site");
        }
    }
    server
        .request("POST", END, &[oncall, token, cookie, ("sec-fetch-site", "same-origin")])
        .assert_text(200, "Requested deactivation");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_host_is_rejected_without_authentication() {
    let server = TestServer::serve(Admin::new(&member().build().unwrap())).await;
    for (host, code) in [("shop.example", 401), ("localhost.example", 401), ("localhost:1", 200), ("[::1]", 200)] {
        assert_eq!(server.request("GET", "/api/session", &[("host", host)]).code, code, "{host}");
    }
}

#[tokio::test]
async fn server_does_not_start_without_valid_authentication() {
    let config = member().build().unwrap();
    assert!(matches!(Admin::new(&config).router::<()>(), Err(AdminError::NoLogin)));
    for (name, password) in [("", PASSWORD), ("on:call", PASSWORD), ("oncall", " \n")] {
        let served = Admin::new(&config).user(name, password, Role::Viewer).serve("127.0.0.1:0").await;
        assert!(matches!(served, Err(AdminError::InvalidUser(user)) if user == name));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nested_router_uses_the_login_function() {
    let node = Node::start(member()).await;
    let admin = Admin::new(&node.config).login(|request| {
        let header = |name| request.headers.get(name)?.to_str().ok();
        header("cookie")?.contains("session=1").then_some(User::new(header("x-user")?, Role::Operator))
    });
    let server =
        TestServer(TestServer::from_router(Router::new().nest("/admin", admin.router().unwrap())).await.0 + "/admin");
    let login = [("cookie", "session=1"), ("x-user", "carol")];
    assert_eq!(
        [server.get("/livez").code, server.get("").code, server.request("GET", "", &login).code],
        [200, 401, 200]
    );
    server
        .run(&["end", "account/alice", "--yes", "--header", "Cookie: session=1", "--header", "X-User: carol"])
        .assert_text(0, "Requested deactivation");
    WAIT.value_blocking(|| server.request("GET", "/api/events", &login), |it| it.text.contains("carol"));
}
