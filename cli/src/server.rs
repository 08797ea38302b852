//! Requests to the admin server, and what their status codes mean.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::Value;
use tokio_rustls::rustls::crypto::ring;
use ureq::http::header::{AUTHORIZATION, COOKIE, LOCATION};
use ureq::http::{HeaderName, HeaderValue, Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body, RequestBuilder};

use crate::arguments::Connection;
use crate::error::CommandError;
use crate::words::{list, text};

/// The name of the header and of the cookie that a change needs.
const TOKEN: &str = "gristmill-token";

/// For a request that only reads. The server itself waits some seconds for silent members.
const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct Server {
    agent: Agent,
    /// With a scheme, and without a slash at its end.
    url: String,
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// Any text as one part of a path.
pub(crate) fn segment(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

impl Server {
    pub(crate) fn new(Connection { url, user, mut headers }: Connection) -> Result<Self, CommandError> {
        let url = parse_url(url.trim())?;
        if let Some(user) = user.filter(|user| !user.is_empty()) {
            let missing = |_| CommandError::Usage("set GRISTMILL_PASSWORD to the password of the user");
            let login = format!("{user}:{}", std::env::var("GRISTMILL_PASSWORD").map_err(missing)?.trim());
            headers.push(format!("{AUTHORIZATION}: Basic {}", BASE64_STANDARD.encode(login)));
        }
        let headers: Option<_> = headers.iter().map(|header| parse_header(header)).collect();
        let headers = headers.ok_or(CommandError::Usage("write a header as --header 'NAME: VALUE'"))?;
        Ok(Self { agent: agent(&url), url: url.to_string().trim_end_matches('/').into(), headers })
    }

    /// A document below `api/`. One without the field `expected` is from some other server.
    pub(crate) fn get(&self, path: &str, expected: &str) -> Result<Value, CommandError> {
        self.read(self.log_in(self.agent.get(format!("{}/api/{path}", self.url)), None).call(), expected)
    }

    /// Oldest first.
    pub(crate) fn events(&self) -> Result<Vec<Value>, CommandError> {
        Ok(list(&self.get("events", "events")?["events"]).iter().rev().cloned().collect())
    }

    /// What a change needs, if this user may make one.
    pub(crate) fn token(&self) -> Result<String, CommandError> {
        let session = self.get("session", "token")?;
        if session["may_operate"] == false {
            return Err(CommandError::Login(format!("{} may look, but not operate", text(&session["user"]))));
        }
        Ok(text(&session["token"]))
    }

    pub(crate) fn post(&self, path: &str, token: &str, body: &Value, wait: Duration) -> Result<Value, CommandError> {
        let request = self.agent.post(format!("{}/api/{path}", self.url)).config().timeout_global(Some(wait)).build();
        let request = self.log_in(request, Some(format!("{TOKEN}={token}"))).header(TOKEN, token);
        self.read(request.content_type("application/json").send(body.to_string()), "text").map_err(
            |error| match error {
                CommandError::NoAnswer { why, .. } | CommandError::Unavailable(why) => CommandError::MayHaveBegun(why),
                error => error,
            },
        )
    }

    /// All cookies go into one header, since proxies may drop a second one.
    fn log_in<B>(&self, mut request: RequestBuilder<B>, cookie: Option<String>) -> RequestBuilder<B> {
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
        let no_answer = |why| CommandError::NoAnswer { url: self.url.clone(), why };
        let broken = |error: ureq::Error| no_answer(error.into_io().to_string());
        let (head, mut body) = response.map_err(broken)?.into_parts();
        let document: Value = serde_json::from_slice(&body.read_to_vec().map_err(broken)?).unwrap_or_default();
        let location = head.headers.get(LOCATION).and_then(|it| it.to_str().ok()).unwrap_or("another address");
        Err(match (head.status.as_u16(), document["error"].as_str().map(str::to_owned)) {
            (200, _) if document.get(expected).is_some() => return Ok(document),
            (300..400, _) => no_answer(format!("it redirects to {location}")),
            (401 | 403, why) => CommandError::Login(why.unwrap_or_else(|| head.status.to_string())),
            (404, Some(why)) => CommandError::NotFound(why),
            (400..500, Some(why)) => CommandError::Refused(why),
            (500.., Some(why)) => CommandError::Unavailable(why),
            _ => no_answer(format!("it sends {} without a document of Gristmill", head.status)),
        })
    }
}

/// Errors do not repeat the text, which may hold a password.
fn parse_url(text: &str) -> Result<Uri, CommandError> {
    let url = if text.contains("://") { text.parse() } else { format!("http://{text}").parse() };
    let is_usable = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.query().is_none();
    let url = url.ok().filter(is_usable).filter(|url| {
        // A port that is no number would silently become the default port.
        url.authority()
            .is_some_and(|it| !it.host().is_empty() && (it.port().is_some() || it.as_str().ends_with(it.host())))
    });
    match url {
        None => Err(CommandError::Usage("write --url or GRISTMILL_URL as HOST:PORT, or as https://HOST/PATH")),
        Some(url) if url.authority().is_some_and(|it| it.as_str().contains('@')) => {
            Err(CommandError::Usage("take the login out of the URL, and use --user and GRISTMILL_PASSWORD"))
        }
        Some(url) => Ok(url),
    }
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
        // A redirect would take the login to another host, or turn a change into the request for its plan.
        .max_redirects(0)
        // A kept connection may be closed while the user reads the plan, which would leave the change in doubt.
        .max_idle_connections(0)
        .timeout_global(Some(PATIENCE));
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
