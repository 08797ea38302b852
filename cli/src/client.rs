//! The HTTP client for the admin server. It maps status codes to errors.

use std::env::VarError;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tokio_rustls::rustls::crypto::ring;
use ureq::http::header::{AUTHORIZATION, COOKIE, LOCATION};
use ureq::http::{HeaderName, HeaderValue, Response, StatusCode, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body, RequestBuilder};

use crate::arguments::Connection;
use crate::error::CommandError;
use crate::format::{list, text};

/// The name of both the header and the cookie that carry the CSRF token.
const TOKEN: &str = "gristmill-token";

/// The timeout of read-only requests. The server itself waits a few seconds for unresponsive members.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// A page of large messages or rows exceeds the default limit of the HTTP client.
const MAX_RESPONSE_BYTES: u64 = 1 << 30;

/// The byte order mark, with which some editors begin a file.
const BOM: char = '\u{feff}';

/// How repeated events are listed.
#[derive(Clone, Copy)]
pub(crate) enum Repeats {
    Folded,
    Separate,
}

pub(crate) struct AdminClient {
    agent: Agent,
    /// The base URL, with a scheme and without a trailing slash.
    url: String,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl AdminClient {
    pub(crate) fn new(Connection { url, user, mut headers }: Connection) -> Result<Self, CommandError> {
        let url = parse_url(trim(&url))?;
        let user = user.as_deref().map(|user| user.trim_matches([BOM, '\r', '\n']));
        if let Some(user) = user.filter(|user| !user.is_empty()) {
            let login = format!("{user}:{}", trim(&password()?));
            headers.push(format!("{AUTHORIZATION}: Basic {}", BASE64_STANDARD.encode(login)));
        }
        let headers: Option<_> = headers.iter().map(|header| parse_header(header)).collect();
        let headers = headers.ok_or(CommandError::Usage("invalid header: use --header 'NAME: VALUE'"))?;
        Ok(Self { agent: agent(&url), url: url.to_string().trim_end_matches('/').into(), headers })
    }

    /// Fetches a document under `api/`. A response without the field `expected` is not from an admin server.
    pub(crate) fn get(&self, path: &str, expected: &str) -> Result<Value, CommandError> {
        let call = |path| self.authenticate(self.agent.get(format!("{}/api/{path}", self.url)), None).call();
        let response = call(path);
        let is_not_found = response.as_ref().is_ok_and(|it| it.status() == StatusCode::NOT_FOUND);
        match self.read(response, expected) {
            // Every version has the session route, which tells a missing route from a wrong URL.
            Err(CommandError::NoResponse { .. }) if is_not_found && self.read(call("session"), "token").is_ok() => {
                Err(CommandError::OldServer(self.url.clone()))
            }
            result => result,
        }
    }

    /// Fetches the cluster document, for a field that older servers lack.
    pub(crate) fn cluster_with(&self, field: &str) -> Result<Value, CommandError> {
        let cluster = self.get("cluster", "level")?;
        if cluster.get(field).is_some() { Ok(cluster) } else { Err(CommandError::OldServer(self.url.clone())) }
    }

    /// Fetches the events, oldest first.
    pub(crate) fn events(&self, repeats: Repeats) -> Result<Vec<Value>, CommandError> {
        let path = match repeats {
            Repeats::Folded => "events?fold=true",
            Repeats::Separate => "events",
        };
        let document = self.get(path, "events")?;
        Ok(list(&document["events"]).iter().rev().cloned().collect())
    }

    /// Fetches the CSRF token. Fails if the user lacks a right that the command needs.
    pub(crate) fn token(&self, needs_data_access: bool) -> Result<String, CommandError> {
        let session = self.get("session", "token")?;
        if session["may_operate"] == false {
            return Err(CommandError::AccessDenied(format!("{} has read-only access", text(&session["user"]))));
        }
        if needs_data_access && session["has_data_access"] == false {
            let user = text(&session["user"]);
            let why = format!("{user} has no data access, which the application grants with Admin::data_access");
            return Err(CommandError::AccessDenied(why));
        }
        Ok(text(&session["token"]))
    }

    pub(crate) fn post(&self, path: &str, token: &str, body: &Value, timeout: Duration) -> Result<Value, CommandError> {
        let request =
            self.agent.post(format!("{}/api/{path}", self.url)).config().timeout_global(Some(timeout)).build();
        let request = self.authenticate(request, Some(format!("{TOKEN}={token}"))).header(TOKEN, token);
        let response = request.content_type("application/json").send(body.to_string());

        match self.read(response, "text") {
            Err(CommandError::NoResponse { why, .. } | CommandError::Unavailable(why) | CommandError::Timeout(why)) => {
                Err(CommandError::UnknownOutcome(why))
            }
            result => result,
        }
    }

    /// Adds the configured headers. All cookies go into one header, because proxies may drop a second one.
    fn authenticate<B>(&self, mut request: RequestBuilder<B>, cookie: Option<String>) -> RequestBuilder<B> {
        let mut cookies: Vec<_> = cookie.iter().map(String::as_bytes).collect();
        for (name, value) in &self.headers {
            if name == COOKIE {
                cookies.push(value.as_bytes());
            } else {
                request = request.header(name, value);
            }
        }
        if cookies.is_empty() { request } else { request.header(COOKIE, cookies.join("; ".as_bytes())) }
    }

    fn read(&self, response: Result<Response<Body>, ureq::Error>, expected: &str) -> Result<Value, CommandError> {
        let no_response = |why| CommandError::NoResponse { url: self.url.clone(), why };
        let broken = |error: ureq::Error| no_response(error.into_io().to_string());
        let (head, mut body) = response.map_err(broken)?.into_parts();
        let body = body.with_config().limit(MAX_RESPONSE_BYTES).read_to_vec().map_err(broken)?;
        let document: Value = serde_json::from_slice(&body).unwrap_or_default();

        let location = head.headers.get(LOCATION).and_then(|it| it.to_str().ok()).unwrap_or("another address");
        Err(match (head.status.as_u16(), document["error"].as_str().map(str::to_owned)) {
            (200, _) if document.get(expected).is_some() => return Ok(document),
            (300..400, _) => no_response(format!("it redirects to {location}")),
            (401 | 403, why) => CommandError::AccessDenied(why.unwrap_or_else(|| head.status.to_string())),
            (404, Some(why)) => CommandError::NotFound(why),
            (400..500, Some(why)) => CommandError::Rejected(why),
            (504, Some(why)) => CommandError::Timeout(why),
            (500.., Some(why)) => CommandError::Unavailable(why),
            _ => no_response(format!("got {}, but not from a Gristmill admin server", head.status)),
        })
    }
}

fn password() -> Result<String, CommandError> {
    std::env::var("GRISTMILL_PASSWORD").map_err(|error| match error {
        VarError::NotPresent => CommandError::Usage("set GRISTMILL_PASSWORD to the user's password"),
        VarError::NotUnicode(_) => {
            CommandError::Usage("GRISTMILL_PASSWORD is not UTF-8: convert the file that holds it")
        }
    })
}

/// Removes what a value has around it when it is read from a file.
fn trim(text: &str) -> &str {
    text.trim_start_matches(BOM).trim()
}

/// Error messages omit the URL, which may contain a password.
fn parse_url(text: &str) -> Result<Uri, CommandError> {
    let url = if text.contains("://") { text.parse() } else { format!("http://{text}").parse() };
    let Some(url) = url.ok().filter(is_usable) else {
        return Err(CommandError::Usage("--url or GRISTMILL_URL must be HOST:PORT or https://HOST/PATH"));
    };
    if url.authority().is_some_and(|it| it.as_str().contains('@')) {
        return Err(CommandError::Usage("remove the credentials from the URL, and use --user and GRISTMILL_PASSWORD"));
    }
    Ok(url)
}

fn is_usable(url: &Uri) -> bool {
    let Some(authority) = url.authority() else { return false };
    let is_http = matches!(url.scheme_str(), Some("http" | "https"));
    // A non-numeric port would silently become the default port.
    let has_valid_port = authority.port().is_some() || authority.as_str().ends_with(authority.host());
    is_http && url.query().is_none() && !authority.host().is_empty() && has_valid_port
}

fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once(':')?;
    Some((name.trim().parse().ok()?, value.trim().parse().ok()?))
}

fn agent(url: &Uri) -> Agent {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let proxy = if is_local { None } else { ureq::Proxy::try_from_env() };
    let mut config = Agent::config_builder()
        .http_status_as_error(false)
        // A redirect could leak the credentials to another host, or turn a POST into a GET, which is a dry run.
        .max_redirects(0)
        // A pooled connection may close while the user reads the plan, which would make the outcome unknown.
        .max_idle_connections(0)
        .timeout_global(Some(READ_TIMEOUT));
    if url.scheme_str() == Some("https") || proxy.is_some() {
        config = config.tls_config(tls());
    }
    config.proxy(proxy).build().new_agent()
}

#[allow(deprecated, reason = "ring has no post-quantum algorithms, but it is the provider of the whole workspace")]
fn tls() -> TlsConfig {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<_> = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    let config = TlsConfig::builder().unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()));
    config.root_certs(RootCerts::new_with_certs(&roots)).build()
}
