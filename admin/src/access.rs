//! The user of a request, and whether that user may change something.
//!
//! A browser sends the login with the requests of other sites, too. So a change also needs a token, in a header and in
//! a cookie: other sites can neither read it nor set the header. No server has to remember it, so that a load balancer
//! may choose another node for each request.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, COOKIE, HOST, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest as _, Sha256};

use crate::refusal::Refusal;

/// The name of the header and of the cookie.
pub(crate) const TOKEN: &str = "gristmill-token";

/// What a user may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Sees everything, the names of grains and the texts of errors included.
    Viewer,
    /// Also drains members and ends grains.
    Operator,
}

/// The user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
}

impl User {
    /// The name stands in the event of each change that this user makes.
    pub fn new(name: impl Into<String>, role: Role) -> Self {
        Self { name: name.into(), role }
    }
}

type Login = dyn Fn(&Parts) -> Option<User> + Send + Sync;

#[derive(Default)]
pub(crate) struct Access {
    /// With the hash of `name:password`: the time that a comparison of hashes takes tells nothing of a password.
    users: Vec<(User, [u8; 32])>,
    pub(crate) invalid_user: Option<String>,
    pub(crate) login: Option<Box<Login>>,
    /// Whether it listens on localhost.
    pub(crate) is_local: bool,
}

impl Access {
    pub(crate) fn add_user(&mut self, user: User, password: &str) {
        let (name, password) = (&user.name, password.trim());
        if name.is_empty() || name.contains(':') || password.is_empty() {
            self.invalid_user = Some(name.clone());
        }
        let hash = Sha256::digest(format!("{name}:{password}")).into();
        self.users.push((user, hash));
    }

    pub(crate) fn has_login(&self) -> bool {
        self.login.is_some() || !self.users.is_empty()
    }

    fn user(&self, request: &Parts) -> Option<User> {
        if !self.has_login() {
            return (self.is_local && names_localhost(request)).then(|| User::new("localhost", Role::Operator));
        }
        self.login.as_ref().and_then(|login| login(request)).or_else(|| self.basic(&request.headers))
    }

    fn basic(&self, headers: &HeaderMap) -> Option<User> {
        let given = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ');
        let (_, encoded) = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
        let hash: [u8; 32] = Sha256::digest(BASE64_STANDARD.decode(encoded.trim()).ok()?.trim_ascii_end()).into();
        self.users.iter().find(|(_, known)| *known == hash).map(|(user, _)| user.clone())
    }
}

/// Lets a request pass with its [`User`] as an extension, or refuses it.
pub(crate) async fn guard(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let (mut request, body) = request.into_parts();
    let Some(user) = access.user(&request) else {
        let challenge = [(WWW_AUTHENTICATE, r#"Basic realm="Gristmill", charset="UTF-8""#)];
        let why = if access.has_login() {
            "the login is missing or wrong"
        } else {
            "without a login it has to be called as localhost"
        };
        return (access.users.first().map(|_| challenge), Refusal::new(StatusCode::UNAUTHORIZED, why)).into_response();
    };
    if !request.method.is_safe()
        && let Err(why) = may_change(&user, &request.headers)
    {
        return Refusal::new(StatusCode::FORBIDDEN, why).into_response();
    }
    request.extensions.insert(user);
    next.run(Request::from_parts(request, body)).await
}

fn may_change(user: &User, headers: &HeaderMap) -> Result<(), &'static str> {
    if user.role != Role::Operator {
        return Err("this user may look, but not operate");
    }
    // This holds even in a server that allows other sites everything with CORS.
    if headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin") {
        return Err("another site may change nothing");
    }
    match (headers.get(TOKEN), token(headers)) {
        (Some(header), Some(cookie)) if header == cookie => Ok(()),
        _ => Err("send the token of api/session as the header and the cookie gristmill-token"),
    }
}

/// The one in the cookie.
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
    let mut tokens = cookies.filter_map(|it| str::from_utf8(it).ok()?.trim().strip_prefix(TOKEN)?.strip_prefix('='));
    tokens.find(|token| token.len() == 32 && token.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

pub(crate) fn random_token() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Another site can let its own name stand for 127.0.0.1 (DNS rebinding), but that name is then in the request.
/// A host in the request target takes precedence over the header (RFC 9112, 3.2.2).
fn names_localhost(request: &Parts) -> bool {
    let host = request.headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    request.uri.authority().or(host.as_ref()).map(Authority::host).is_some_and(|host| {
        host.eq_ignore_ascii_case("localhost")
            || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("users", &self.users.len()).finish_non_exhaustive()
    }
}
