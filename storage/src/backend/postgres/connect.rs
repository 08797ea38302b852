//! Opens connections to the primary: the host in the connection string that accepts writes.

mod address;
pub(super) mod direct;
mod endpoint;
mod environment;
mod parameters;
pub(super) mod password;
mod syntax;
mod tls;

use std::error::Error as _;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Once};

use gristmill_messages::logging;
use rand::seq::SliceRandom as _;
use tokio::net::lookup_host;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, Config, Error};

use self::address::Address;
use self::endpoint::{Endpoint, Route};
use self::environment::Environment;
use self::password::PasswordSource;
use self::tls::{Handshake, HandshakeOutcome, TlsMode};
use super::failure::error_chain;
use super::timer::timeout;
use crate::caller::budget::Budget;

/// Finds the primary among the hosts of an address. The primary changes with a failover.
pub(super) struct Connector {
    address: Arc<Address>,
    /// Replaces the hosts of the address.
    worker: Option<Endpoint>,
    /// Overrides the password of the address.
    password: Option<Arc<PasswordSource>>,
    /// The runtime that created the backend.
    application: Handle,
    /// The index of the host that was last reached, which the next connection tries first.
    last: AtomicUsize,
    /// Logs the first fallback to an unencrypted connection.
    fallback: Once,
}

/// An open connection. It closes once it has been dropped and all its statements have completed.
pub(super) struct OpenConnection {
    pub(super) client: Client,
    task: AbortHandle,
    /// Set when the server has acknowledged a commit without waiting for its synchronous standbys.
    pub(super) is_unreplicated: Arc<AtomicBool>,
}

impl OpenConnection {
    /// Closes the connection immediately.
    pub(super) fn close(self) {
        self.task.abort();
    }
}

/// A failure to connect.
#[derive(Debug, Clone)]
pub(super) struct ConnectError {
    pub(super) kind: ConnectErrorKind,
    pub(super) text: String,
}

/// The cause of a failure to connect, ordered from the most to the least transient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectErrorKind {
    /// The server has reached its connection limit.
    TooManyConnections,
    /// The server may become reachable later.
    Unreachable,
    /// A retry would fail too, for example because the password is wrong.
    Rejected,
}

impl ConnectErrorKind {
    /// Returns whether an operation with this budget tries to connect again.
    pub(super) fn is_retried(self, budget: &Budget) -> bool {
        self == Self::TooManyConnections || self == Self::Unreachable && Instant::now() < budget.outage_deadline
    }

    pub(super) fn of(error: &Error) -> Self {
        match error.code().map(|code| code.code().get(..2).unwrap_or_default()) {
            Some("53") => Self::TooManyConnections,
            // Authentication failed, the database does not exist, or a privilege is missing.
            Some("28" | "3D" | "42") => Self::Rejected,
            // pgbouncer has one code for all its errors.
            Some("08") if error_chain(error).contains("authentication failed") => Self::Rejected,
            _ => Self::Unreachable,
        }
    }
}

impl ConnectError {
    fn of(error: &Error) -> Self {
        let local_cause = if error.code().is_none() { error.source() } else { None };
        let kind = match local_cause.map(|cause| cause.downcast_ref::<io::Error>()) {
            Some(Some(cause)) if !tls::is_rejection(cause) => ConnectErrorKind::Unreachable,
            // The driver or TLS failed, for example on a missing password or an untrusted certificate.
            Some(_) => ConnectErrorKind::Rejected,
            None => ConnectErrorKind::of(error),
        };
        let mut text = error_chain(error);
        if text.contains("unsupported authentication method") {
            text += ": GSSAPI and SSPI are not supported";
        } else if text.contains("unsupported SASL mechanism") {
            text += ": OAuth is not supported";
        } else if text.contains("password missing") {
            text += ": put it into the address, PGPASSWORD, or a password file with permissions 0600";
        }
        Self { kind, text }
    }

    fn unreachable(text: impl Into<String>) -> Self {
        Self { kind: ConnectErrorKind::Unreachable, text: text.into() }
    }

    const fn rejected(text: String) -> Self {
        Self { kind: ConnectErrorKind::Rejected, text }
    }

    /// Names the attempt that has failed.
    fn context(self, attempt: &str) -> Self {
        Self { kind: self.kind, text: format!("{attempt}: {}", self.text) }
    }

    fn and(self, next: Self) -> Self {
        Self { kind: self.kind.min(next.kind), text: format!("{}; {}", self.text, next.text) }
    }
}

impl Connector {
    /// Parses a connection string and completes it from the environment of the process.
    pub(super) fn new(address: &str, password: Option<Arc<PasswordSource>>) -> Result<Self, String> {
        Ok(Self {
            address: Arc::new(Address::read(address, &Environment::from_process())?),
            worker: None,
            password,
            application: Handle::current(),
            last: AtomicUsize::new(0),
            fallback: Once::new(),
        })
    }

    /// Returns a connector with the same settings for a worker of Citus.
    pub(super) fn for_worker(&self, host: &str, port: u16) -> Self {
        let worker = Endpoint { route: Route::Name(host.into()), port, host: host.into(), password_host: host.into() };
        Self { worker: Some(worker), ..self.duplicate() }
    }

    /// Returns a connector with the same settings, which has not connected yet.
    pub(super) fn duplicate(&self) -> Self {
        Self {
            address: Arc::clone(&self.address),
            worker: None,
            password: self.password.clone(),
            application: self.application.clone(),
            last: AtomicUsize::new(0),
            fallback: Once::new(),
        }
    }

    pub(super) const fn is_worker(&self) -> bool {
        self.worker.is_some()
    }

    /// Tries each server in turn. Unlike in libpq, a standby that rejects the client does not hide the primary.
    pub(super) async fn open(&self) -> Result<OpenConnection, ConnectError> {
        let password = match &self.password {
            Some(source) => Some(source.password(&self.application).await.map_err(ConnectError::rejected)?),
            None => None,
        };
        let endpoints = if self.is_worker() { self.worker.as_slice() } else { &self.address.endpoints };
        let mut endpoints: Vec<_> = endpoints.iter().enumerate().collect();
        endpoints.rotate_left(self.last.load(Ordering::Relaxed));
        if self.address.shuffle {
            endpoints.shuffle(&mut rand::rng());
        }

        let mut failures = Vec::new();
        for (index, endpoint) in endpoints {
            let servers = match self.servers(endpoint).await {
                Ok(servers) => servers,
                Err(error) => {
                    failures.push(ConnectError::unreachable(error.to_string()).context(&name(endpoint)));
                    continue;
                }
            };
            for (mut config, mode) in servers {
                if let Some(password) = &password {
                    config.password(password);
                }
                let limit = self.address.timeout;
                let failure = match timeout(limit, self.negotiate(endpoint, &config, mode)).await {
                    Ok(Ok(open)) => {
                        self.last.store(index, Ordering::Relaxed);
                        return Ok(open);
                    }
                    Ok(Err(failure)) => failure,
                    Err(_) => ConnectError::unreachable(format!("no answer within {limit:?}")),
                };
                failures.push(failure.context(&name(endpoint)));
            }
        }

        let failure = failures.into_iter().reduce(ConnectError::and);
        Err(failure.unwrap_or_else(|| ConnectError::unreachable("no host has an IP address")))
    }

    /// Returns the settings for each IP address of an endpoint, or for its socket.
    async fn servers(&self, endpoint: &Endpoint) -> io::Result<Vec<(Config, TlsMode)>> {
        let mut config = self.address.config(endpoint);
        let mut ips: Vec<IpAddr> = match &endpoint.route {
            Route::Socket(directory) => {
                // A Unix-domain socket is never encrypted, whatever `sslmode` says.
                config.host(directory);
                return Ok(vec![(config, TlsMode::Disable)]);
            }
            Route::Ip(ip) => vec![*ip],
            Route::Name(name) => {
                let found = timeout(self.address.timeout, lookup_host((name.as_str(), endpoint.port))).await??;
                found.map(|address| address.ip()).collect()
            }
        };
        if self.address.shuffle {
            ips.shuffle(&mut rand::rng());
        }
        let server = |ip: IpAddr| {
            let mut config = config.clone();
            config.host(ip.to_string());
            (config, self.address.tls.mode)
        };
        Ok(ips.into_iter().map(server).collect())
    }

    /// Connects to one server, with and without TLS in the order of `mode`.
    async fn negotiate(
        &self,
        endpoint: &Endpoint,
        config: &Config,
        mode: TlsMode,
    ) -> Result<OpenConnection, ConnectError> {
        let handshake = self.address.tls.handshake(&endpoint.host, config.get_ssl_negotiation());
        let first = match mode {
            TlsMode::Disable | TlsMode::Allow => SslMode::Disable,
            TlsMode::Prefer => SslMode::Prefer,
            TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => SslMode::Require,
        };
        let error = match self.log_in(config, first, &handshake).await {
            Ok(open) => return Ok(open),
            Err(error) => error,
        };

        let mut failure = ConnectError::of(&error);
        // An invalid setting, a missing database or privilege, and a busy or starting server are unrelated to TLS.
        let class = error.code().and_then(|code| code.code().get(..2));
        let is_rejected = class.is_some_and(|class| !matches!(class, "22" | "3D" | "42" | "53" | "57"));
        let (second, label) = match (mode, handshake.outcome()) {
            (TlsMode::Allow, _) if is_rejected => (SslMode::Require, "with TLS"),
            (TlsMode::Prefer, Some(HandshakeOutcome::Encrypted)) if is_rejected => (SslMode::Disable, "without TLS"),
            // libpq, which supports more algorithms, might encrypt this connection.
            (TlsMode::Prefer, Some(HandshakeOutcome::Failed)) => {
                failure.text +=
                    ". Falling back to plain text after this is not supported: fix it, or set sslmode=disable";
                return Err(failure);
            }
            _ => return Err(failure),
        };

        match self.log_in(config, second, &handshake).await {
            Ok(open) if second == SslMode::Disable => {
                let host = name(endpoint);
                let error = failure.text;
                self.fallback
                    .call_once(|| logging::warn!(host, error, "TLS failed: connected to PostgreSQL without it"));
                Ok(open)
            }
            Ok(open) => Ok(open),
            Err(error) => Err(failure.and(ConnectError::of(&error).context(label))),
        }
    }

    /// Starts a session with the settings of the environment.
    async fn log_in(&self, config: &Config, mode: SslMode, handshake: &Handshake) -> Result<OpenConnection, Error> {
        let mut config = config.clone();
        config.ssl_mode(mode);
        if mode == SslMode::Disable {
            config.ssl_negotiation(SslNegotiation::Postgres);
        }

        let settings = &self.address.settings;
        if settings.is_empty() {
            return connect(&config, handshake).await;
        }
        // libpq sends each setting as a separate startup parameter, which the driver cannot do.
        let mut options = config.get_options().unwrap_or_default().to_owned();
        for (setting, value) in settings {
            options += &format!(" -c {setting}={}", value.replace('\\', "\\\\").replace(' ', "\\ "));
        }
        match connect(config.clone().options(options), handshake).await {
            // pgbouncer rejects options, but restores the date style and time zone that each client has set.
            Err(error) if error.code() == Some(&SqlState::PROTOCOL_VIOLATION) => {
                let open = connect(&config, handshake).await?;
                for (setting, value) in settings {
                    open.client.batch_execute(&format!("SET {setting} = {}", literal(value))).await?;
                }
                Ok(open)
            }
            result => result,
        }
    }
}

/// Quotes a string for SQL, whatever `standard_conforming_strings` is.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

async fn connect(config: &Config, handshake: &Handshake) -> Result<OpenConnection, Error> {
    let (client, mut connection) = config.connect(handshake.clone()).await?;
    let is_unreplicated = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_unreplicated);
    // A connection error also fails the statements in flight, which report it.
    let task = tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            let AsyncMessage::Notice(notice) = message else { continue };
            // This warning precedes the response if the wait was cancelled. Its text depends on the server's language.
            flag.fetch_or(notice.routine() == Some("SyncRepWaitForLSN"), Ordering::SeqCst);
            logging::debug!(%notice, "a notice from PostgreSQL");
        }
    });
    Ok(OpenConnection { client, task: task.abort_handle(), is_unreplicated })
}

fn name(endpoint: &Endpoint) -> String {
    match &endpoint.route {
        Route::Name(name) | Route::Socket(name) => format!("{name} port {}", endpoint.port),
        Route::Ip(ip) => format!("{ip} port {}", endpoint.port),
    }
}
