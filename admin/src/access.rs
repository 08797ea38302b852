//! Authentication, authorization and CSRF protection.
//!
//! A browser also attaches credentials to cross-site requests. A command therefore needs a token in both a header and a
//! cookie (double-submit cookie): other sites can neither read the token nor set the header. The scheme is stateless,
//! so a load balancer may send each request to a different node.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, COOKIE, HOST, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use gristmill_messages::text_file;
use sha2::{Digest as _, Sha256};

use crate::error::ApiError;

/// The name of both the header and the cookie that carry the CSRF token.
pub(crate) const TOKEN: &str = "gristmill-token";

/// The user of a localhost port without authentication.
const LOCAL_USER: &str = "localhost";

/// A user's permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Has read access to the state of the cluster, including grain names and error messages.
    Viewer,
    /// Can also drain members, deactivate grains, retry durable calls, and end the sleep of a job. With
    /// [data access](User::with_data_access), can also discard durable calls and erase grains.
    Operator,
}

/// The authenticated user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) has_data_access: bool,
}

impl User {
    /// Creates a user. The name is recorded in the event log with each command that the user issues.
    pub fn new(name: impl Into<String>, role: Role) -> Self {
        Self { name: name.into(), role, has_data_access: false }
    }

    /// Lets this user see stored data: states, collections, the arguments of durable calls, the results of steps, and
    /// the names of all grains. No role includes this right.
    /// [`Admin::data_access`](crate::Admin::data_access) grants it by name.
    #[must_use]
    pub fn with_data_access(self) -> Self {
        Self { has_data_access: true, ..self }
    }

    pub(crate) fn check_data_access(&self) -> Result<(), ApiError> {
        if self.has_data_access {
            return Ok(());
        }
        let name = &self.name;
        let why = format!("this needs data access, which the application grants with Admin::data_access({name:?})");
        Err(ApiError::new(StatusCode::FORBIDDEN, why))
    }
}

/// Marks the response to an authenticated request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Authenticated;

/// A user of HTTP basic authentication.
struct BasicUser {
    user: User,
    /// The hash of `name:password`. Comparing hashes leaks nothing about a password through timing.
    hash: [u8; 32],
}

type Login = dyn Fn(&Parts) -> Option<User> + Send + Sync;

#[derive(Default)]
pub(crate) struct Access {
    users: Vec<BasicUser>,
    pub(crate) invalid_user: Option<String>,
    pub(crate) login: Option<Box<Login>>,
    /// The names of the users that have data access.
    pub(crate) data_users: Vec<String>,
    /// True if the server listens on a loopback address.
    pub(crate) is_local: bool,
}

impl Access {
    pub(crate) fn add_user(&mut self, user: User, password: &str) {
        let name = &user.name;
        let password = bare(password.as_bytes()).unwrap_or_default();
        if name.is_empty() || name.contains(':') || password.is_empty() {
            self.invalid_user = Some(name.clone());
        }
        let hash = Sha256::digest(format!("{name}:{password}")).into();
        self.users.push(BasicUser { user, hash });
    }

    pub(crate) fn has_login(&self) -> bool {
        self.login.is_some() || !self.users.is_empty()
    }

    /// Returns a name that was granted data access, but that no request can have.
    pub(crate) fn unknown_data_user(&self) -> Option<&String> {
        self.data_users.iter().find(|name| !self.may_authenticate(name))
    }

    fn may_authenticate(&self, name: &str) -> bool {
        if !self.has_login() {
            return name == LOCAL_USER;
        }
        self.login.is_some() || self.users.iter().any(|known| known.user.name == name)
    }

    fn user(&self, request: &Parts) -> Option<User> {
        let user = self.authenticate(request)?;
        Some(if self.data_users.contains(&user.name) { user.with_data_access() } else { user })
    }

    fn authenticate(&self, request: &Parts) -> Option<User> {
        if !self.has_login() {
            return (self.is_local && host_is_localhost(request)).then(|| User::new(LOCAL_USER, Role::Operator));
        }
        self.login.as_ref().and_then(|login| login(request)).or_else(|| self.basic(&request.headers))
    }

    fn basic(&self, headers: &HeaderMap) -> Option<User> {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let credentials = BASE64_STANDARD.decode(encoded.trim()).ok()?;
        let mut parts = credentials.splitn(2, |byte| *byte == b':');
        let name = str::from_utf8(parts.next()?).ok()?;
        let password = bare(parts.next()?)?;

        let hash: [u8; 32] = Sha256::digest(format!("{name}:{password}")).into();
        self.users.iter().find(|known| known.hash == hash).map(|known| known.user.clone())
    }

    fn unauthorized(&self) -> Response {
        // RFC 9110 requires a challenge. With `Basic`, a browser would ask for a password even if there is none.
        let challenge = if self.users.is_empty() {
            r#"Bearer realm="Gristmill""#
        } else {
            r#"Basic realm="Gristmill", charset="UTF-8""#
        };
        let why = if self.has_login() {
            "missing or invalid credentials"
        } else {
            "no authentication is configured, so the request's host must be localhost"
        };
        ([(WWW_AUTHENTICATE, challenge)], ApiError::new(StatusCode::UNAUTHORIZED, why)).into_response()
    }
}

/// The password without what an editor adds to a file. A client such as Prometheus sends a file's bytes as they are.
fn bare(password: &[u8]) -> Option<String> {
    Some(str::from_utf8(&text_file::decode(password)).ok()?.trim().into())
}

/// Rejects an unauthorized request, or forwards it with its [`User`] as an extension.
pub(crate) async fn guard(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let (mut request, body) = request.into_parts();
    let Some(user) = access.user(&request) else { return access.unauthorized() };
    if !request.method.is_safe()
        && let Err(why) = authorize_command(&user, &request.headers)
    {
        return ApiError::new(StatusCode::FORBIDDEN, why).into_response();
    }

    request.extensions.insert(user);
    let response = next.run(Request::from_parts(request, body)).await;
    (Extension(Authenticated), response).into_response()
}

fn authorize_command(user: &User, headers: &HeaderMap) -> Result<(), &'static str> {
    if user.role != Role::Operator {
        return Err("this user has read-only access");
    }
    // This check applies even if the enclosing server has a permissive CORS policy.
    if headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin") {
        return Err("cross-site commands are not allowed");
    }
    match (headers.get(TOKEN), token(headers)) {
        (Some(header), Some(cookie)) if header == cookie => Ok(()),
        _ => Err("invalid CSRF token: send the token from api/session as the gristmill-token header and cookie"),
    }
}

/// Returns the CSRF token in the request's cookie.
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
    let mut tokens = cookies.filter_map(|it| str::from_utf8(it).ok()?.trim().strip_prefix(TOKEN)?.strip_prefix('='));
    tokens.find(|token| token.len() == 32 && token.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

pub(crate) fn random_token() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Guards against DNS rebinding: another site can point its own name at 127.0.0.1, but the request then carries that
/// name. A host in the request target takes precedence over the header (RFC 9112, 3.2.2).
fn host_is_localhost(request: &Parts) -> bool {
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
