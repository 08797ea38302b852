//! Who may look, and who may change something.

use axum::Router;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use gristmill_admin::{Admin, AdminError, Role, User};

use crate::node::{Node, PASSWORD, member, until};
use crate::site::Site;

const LOOKS: [&str; 7] =
    ["/", "/metrics", "/api/session", "/api/cluster", "/api/events", "/api/history", "/api/grains/account/alice"];
const END: &str = "/api/grains/account/alice/end";
const CHANGES: [&str; 3] = [END, "/api/members/nobody/drain", "/api/members/nobody/host"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_health_checks_need_no_login() {
    let node = Node::start(member()).await;
    let site = node.guarded_site().await;
    for path in ["/livez", "/readyz"] {
        until(|| site.get(path), |it| it.code == 200);
    }
    for path in LOOKS {
        site.get(path).says(401, "the login is missing");
        site.ask("GET", path, &[("authorization", &basic("stranger"))]).says(401, "the login is missing");
        assert_eq!(site.ask("GET", path, &[("authorization", &basic("guest"))]).code, 200, "{path}");
    }
    for path in CHANGES {
        site.get(path).says(401, "the login is missing");
        site.ask("POST", path, &[]).says(401, "the login is missing");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_needs_role_token_and_origin() {
    let node = Node::start(member()).await;
    let site = node.guarded_site().await;
    let (oncall, guest) = (("authorization", &*basic("oncall")), ("authorization", &*basic("guest")));
    let session = site.ask("GET", "/api/session", &[oncall]).json();
    let token = ("gristmill-token", session["token"].as_str().unwrap());
    let (cookie, wrong) = (("cookie", &*format!("gristmill-token={}", token.1)), (token.0, &*"0".repeat(32)));
    for path in CHANGES {
        site.ask("POST", path, &[guest, token, cookie]).says(403, "not operate");
        for headers in [&[oncall][..], &[oncall, token], &[oncall, cookie], &[oncall, wrong, cookie]] {
            site.ask("POST", path, headers).says(403, "token");
        }
        for origin in ["cross-site", "same-site"] {
            site.ask("POST", path, &[oncall, token, cookie, ("sec-fetch-site", origin)]).says(403, "another site");
        }
    }
    site.ask("POST", END, &[oncall, token, cookie, ("sec-fetch-site", "same-origin")]).says(200, "told to end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_login_a_foreign_host_is_refused() {
    let site = Site::serve(Admin::new(&member().build().unwrap())).await;
    for (host, code) in [("shop.example", 401), ("localhost.example", 401), ("localhost:1", 200), ("[::1]", 200)] {
        assert_eq!(site.ask("GET", "/api/session", &[("host", host)]).code, code, "{host}");
    }
}

#[tokio::test]
async fn nothing_is_served_without_a_usable_login() {
    let config = member().build().unwrap();
    assert!(matches!(Admin::new(&config).router::<()>(), Err(AdminError::NoLogin)));
    for (name, password) in [("", PASSWORD), ("on:call", PASSWORD), ("oncall", " \n")] {
        let served = Admin::new(&config).user(name, password, Role::Viewer).serve("127.0.0.1:0").await;
        assert!(matches!(served, Err(AdminError::InvalidUser(user)) if user == name));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nested_router_uses_the_login_function() {
    let node = Node::start(member()).await;
    let admin = Admin::new(&node.config).login(|request| {
        let header = |name| request.headers.get(name)?.to_str().ok();
        header("cookie")?.contains("session=1").then_some(User::new(header("x-user")?, Role::Operator))
    });
    let site = Site(Site::of_router(Router::new().nest("/admin", admin.router().unwrap())).await.0 + "/admin");
    let login = [("cookie", "session=1"), ("x-user", "carol")];
    assert_eq!([site.get("/livez").code, site.get("").code, site.ask("GET", "", &login).code], [200, 401, 200]);
    site.run(&["end", "account/alice", "--yes", "--header", "Cookie: session=1", "--header", "X-User: carol"])
        .says(0, "told to end");
    until(|| site.ask("GET", "/api/events", &login), |it| it.text.contains("carol"));
}

fn basic(user: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{PASSWORD}")))
}
