//! Opens a connection to the host of a database that can be written to.

use std::error::Error as _;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Once};

use rand::seq::SliceRandom as _;
use tokio::net::lookup_host;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, Config, Error};

use super::address::{Address, Endpoint, Route};
use super::causes;
use super::tls::{self, Handshake, Mode, Outcome};

/// The hosts of an address. One of them has the database that can be written to; after a failover it is another one.
pub(super) struct Hosts {
    address: Address,
    /// The last one that was reached: the next connection is tried there first.
    last: AtomicUsize,
    /// Logs the first fallback to an unencrypted connection.
    fallback: Once,
}

/// A connection. It ends when this is dropped and all statements are answered.
pub(super) struct Open {
    pub(super) client: Client,
    task: AbortHandle,
    /// Set when the server has confirmed a commit without waiting for its synchronous standbys.
    pub(super) is_unreplicated: Arc<AtomicBool>,
}

impl Open {
    /// Ends it at once.
    pub(super) fn close(self) {
        self.task.abort();
    }
}

/// Why there is no connection.
#[derive(Debug, Clone)]
pub(super) struct Refused {
    pub(super) why: Why,
    pub(super) text: String,
}

/// What helps sooner comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Why {
    /// The server has as many as it allows.
    Full,
    /// It may answer later.
    Down,
    /// It will refuse the next one, too: the password is wrong, for example.
    Wrong,
}

impl Why {
    pub(super) fn of(error: &Error) -> Self {
        match error.code().map(|code| code.code().get(..2).unwrap_or_default()) {
            Some("53") => Self::Full,
            // The user or the password, the database, and the rights to it.
            Some("28" | "3D" | "42") => Self::Wrong,
            _ => Self::Down,
        }
    }
}

impl Refused {
    fn of(error: &Error) -> Self {
        let why = match error.source().filter(|_| error.code().is_none()).map(|cause| cause.downcast_ref::<io::Error>())
        {
            Some(Some(cause)) if !tls::is_rejection(cause) => Why::Down,
            // The driver or TLS has refused: there is no password, or the certificate is not trusted, for example.
            Some(_) => Why::Wrong,
            None => Why::of(error),
        };
        let mut text = causes(error);
        if text.contains("unsupported authentication method") {
            text += ": GSSAPI and SSPI are not supported";
        } else if text.contains("unsupported SASL mechanism") {
            text += ": OAuth is not supported";
        } else if text.contains("password missing") {
            text += ": put it into the address, PGPASSWORD, or a password file with permissions 0600";
        }
        Self { why, text }
    }

    fn and(self, next: Self) -> Self {
        Self { why: self.why.min(next.why), text: format!("{}; {}", self.text, next.text) }
    }
}

impl Hosts {
    pub(super) const fn new(address: Address) -> Self {
        Self { address, last: AtomicUsize::new(0), fallback: Once::new() }
    }

    /// Tries one server after the other. As in libpq, one that rejects the client ends the search.
    pub(super) async fn open(&self) -> Result<Open, Refused> {
        let mut endpoints: Vec<_> = self.address.endpoints.iter().enumerate().collect();
        endpoints.rotate_left(self.last.load(Ordering::Relaxed));
        if self.address.shuffle {
            endpoints.shuffle(&mut rand::rng());
        }
        let mut failures = Vec::new();
        'search: for (index, endpoint) in endpoints {
            let servers = self.servers(endpoint).await.unwrap_or_else(|error| {
                failures.push(Refused { why: Why::Down, text: format!("{}: {error}", name(endpoint)) });
                Vec::new()
            });
            for (config, mode) in servers {
                let limit = self.address.timeout;
                let late = |_| Err(Refused { why: Why::Down, text: format!("no answer within {limit:?}") });
                match timeout(limit, self.negotiate(endpoint, &config, mode)).await.unwrap_or_else(late) {
                    Ok(open) => {
                        self.last.store(index, Ordering::Relaxed);
                        return Ok(open);
                    }
                    Err(Refused { why, text }) => {
                        failures.push(Refused { why, text: format!("{}: {text}", name(endpoint)) });
                        if why == Why::Wrong {
                            break 'search;
                        }
                    }
                }
            }
        }
        let nowhere = || Refused { why: Why::Down, text: "no host has an IP address".into() };
        Err(failures.into_iter().reduce(Refused::and).unwrap_or_else(nowhere))
    }

    /// The settings for each IP address of an endpoint, or for its socket.
    async fn servers(&self, endpoint: &Endpoint) -> io::Result<Vec<(Config, Mode)>> {
        let mut config = self.address.config(endpoint);
        let mut ips: Vec<IpAddr> = match &endpoint.route {
            Route::Socket(directory) => {
                // A Unix-domain socket is never encrypted, whatever `sslmode` says.
                config.host(directory);
                return Ok(vec![(config, Mode::Disable)]);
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
    async fn negotiate(&self, endpoint: &Endpoint, config: &Config, mode: Mode) -> Result<Open, Refused> {
        let handshake = self.address.tls.handshake(&endpoint.host, config.get_ssl_negotiation());
        let first = match mode {
            Mode::Disable | Mode::Allow => SslMode::Disable,
            Mode::Prefer => SslMode::Prefer,
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => SslMode::Require,
        };
        let error = match self.log_in(config, first, &handshake).await {
            Ok(open) => return Ok(open),
            Err(error) => error,
        };
        let mut refused = Refused::of(&error);
        // An invalid setting, a missing database or right, and a busy or starting server have nothing to do with TLS.
        let class = error.code().and_then(|code| code.code().get(..2));
        let is_rejected = class.is_some_and(|class| !matches!(class, "22" | "3D" | "42" | "53" | "57"));
        let (second, label) = match (mode, handshake.outcome()) {
            (Mode::Allow, _) if is_rejected => (SslMode::Require, "with TLS"),
            (Mode::Prefer, Some(Outcome::Encrypted)) if is_rejected => (SslMode::Disable, "without TLS"),
            // libpq, which supports more algorithms, might encrypt this connection.
            (Mode::Prefer, Some(Outcome::Failed)) => {
                refused.text +=
                    ". Falling back to plain text after this is not supported: fix it, or set sslmode=disable";
                return Err(refused);
            }
            _ => return Err(refused),
        };
        match self.log_in(config, second, &handshake).await {
            Ok(open) if second == SslMode::Disable => {
                let (host, error) = (name(endpoint), refused.text);
                self.fallback
                    .call_once(|| tracing::warn!(host, error, "TLS failed: connected to PostgreSQL without it"));
                Ok(open)
            }
            Ok(open) => Ok(open),
            Err(error) => {
                let Refused { why, text } = Refused::of(&error);
                Err(refused.and(Refused { why, text: format!("{label}: {text}") }))
            }
        }
    }

    /// Starts a session with the settings of the environment.
    async fn log_in(&self, config: &Config, mode: SslMode, handshake: &Handshake) -> Result<Open, Error> {
        let (mut config, settings) = (config.clone(), &self.address.settings);
        if config.ssl_mode(mode).get_ssl_mode() == SslMode::Disable {
            config.ssl_negotiation(SslNegotiation::Postgres);
        }
        if settings.is_empty() {
            return connect(&config, handshake).await;
        }
        // libpq sends each as a startup parameter of its own, which the driver cannot do.
        let mut options = config.get_options().unwrap_or_default().to_owned();
        for (setting, value) in settings {
            options += &format!(" -c {setting}={}", value.replace('\\', "\\\\").replace(' ', "\\ "));
        }
        match connect(config.clone().options(options), handshake).await {
            // pgbouncer refuses options, but restores the date style and time zone that each client has set.
            Err(error) if error.code() == Some(&SqlState::PROTOCOL_VIOLATION) => {
                let open = connect(&config, handshake).await?;
                for (setting, value) in settings {
                    let value = value.replace('\\', "\\\\").replace('\'', "''");
                    open.client.batch_execute(&format!("SET {setting} = E'{value}'")).await?;
                }
                Ok(open)
            }
            result => result,
        }
    }
}

async fn connect(config: &Config, handshake: &Handshake) -> Result<Open, Error> {
    let (client, mut connection) = config.connect(handshake.clone()).await?;
    let is_unreplicated = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_unreplicated);
    // An error of the connection also fails the statements in flight, which report it.
    let task = tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            let AsyncMessage::Notice(notice) = message else { continue };
            // This warning precedes the answer if the wait was cancelled. Its text depends on the server's language.
            flag.fetch_or(notice.routine() == Some("SyncRepWaitForLSN"), Ordering::SeqCst);
            tracing::debug!(%notice, "a notice from PostgreSQL");
        }
    });
    Ok(Open { client, task: task.abort_handle(), is_unreplicated })
}

fn name(endpoint: &Endpoint) -> String {
    match &endpoint.route {
        Route::Name(name) | Route::Socket(name) => format!("{name} port {}", endpoint.port),
        Route::Ip(ip) => format!("{ip} port {}", endpoint.port),
    }
}
