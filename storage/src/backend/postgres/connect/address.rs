//! The address of a database: a connection string, completed from the environment as libpq does for `psql`.
//!
//! This follows "Database Connection Control Functions" in the PostgreSQL 18 manual. A parameter either has the effect
//! documented there, or causes an error that names it. No error includes a value that could be part of a password.

mod passwords;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslNegotiation, TargetSessionAttrs};

use super::endpoint::{Endpoint, endpoints};
use super::environment::Environment;
use super::parameters::Parameters;
use super::syntax;
use super::tls::{Tls, TlsMode};

/// The default timeout for connecting to one server. Unlike libpq, there is always one, because failover depends on it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Everything that is needed to open connections.
pub(super) struct Address {
    pub(super) endpoints: Vec<Endpoint>,
    /// Set if the endpoints are tried in random order.
    pub(super) shuffle: bool,
    pub(super) timeout: Duration,
    pub(super) tls: Tls,
    /// Session settings from environment variables such as `PGTZ`.
    pub(super) settings: Vec<(&'static str, String)>,
    /// The settings that all endpoints share.
    config: Config,
    /// `None` if a password is given explicitly.
    password_file: Option<PathBuf>,
}

impl Address {
    /// Parses a connection string and completes it from the environment.
    ///
    /// # Errors
    /// Fails if the address is invalid or requests an unsupported feature.
    pub(super) fn read(address: &str, environment: &Environment) -> Result<Self, String> {
        // The address may be the text of a file.
        let address = address.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        let mut parameters = syntax::parse(address)?;
        parameters.complete(environment)?;
        // An empty address usually comes from an unset variable, and must not create tables on an unintended server.
        if address.trim().is_empty() && parameters.text("host").or(parameters.text("hostaddr")).is_none() {
            return Err("an empty address is not supported without PGHOST: write postgres:// for the defaults".into());
        }
        reject_unsupported(&parameters)?;
        let tls = Tls::new(&parameters, environment)?;
        let password_file = parameters.text("passfile").map(PathBuf::from).or_else(|| environment.password_file());
        let shuffle = parameters.choice("load_balance_hosts", &[("disable", false), ("random", true)])?;
        Ok(Self {
            endpoints: endpoints(&parameters, &environment.default_host)?,
            shuffle: shuffle.unwrap_or(false),
            timeout: parameters.positive("connect_timeout")?.map_or(CONNECT_TIMEOUT, seconds),
            settings: environment.session_settings()?,
            config: config(&parameters, environment, tls.mode)?,
            password_file: password_file.filter(|_| parameters.password().is_none()),
            tls,
        })
    }

    /// Returns the settings for a new connection, without its route. The password file is reread to support rotation.
    pub(super) fn config(&self, endpoint: &Endpoint) -> Config {
        let mut config = self.config.clone();
        let port = endpoint.port.to_string();
        let database = self.config.get_dbname();
        let user = self.config.get_user();
        let key = [&endpoint.password_host, &port, database.unwrap_or_default(), user.unwrap_or_default()];
        if let Some(password) = self.password_file.as_deref().and_then(|file| passwords::find(file, key)) {
            config.password(password);
        }
        config.port(endpoint.port);
        config
    }
}

fn reject_unsupported(parameters: &Parameters) -> Result<(), String> {
    const OAUTH: [&str; 4] = ["oauth_issuer", "oauth_client_id", "oauth_client_secret", "oauth_scope"];
    for keyword in OAUTH.into_iter().chain(["scram_client_key", "scram_server_key", "sslkeylogfile"]) {
        if parameters.text(keyword).is_some() {
            return Err(format!("{} is not supported: remove it", parameters.name(keyword)));
        }
    }
    parameters.restrict("gssencmode", &["disable", "prefer"])?;
    parameters.restrict("min_protocol_version", &["3.0"])?;
    parameters.restrict("max_protocol_version", &["3.0", "3.2", "latest"])?;
    let writable = parameters.restrict("target_session_attrs", &["any", "read-write", "primary"]);
    writable.map_err(|error| format!("{error}, because the server must accept writes"))?;
    let is_other = |keyword, values: &[&str]| {
        parameters.text(keyword).is_some_and(|given| !values.iter().any(|value| given.eq_ignore_ascii_case(value)))
    };
    if is_other("replication", &["0", "false", "off", "no"]) {
        return Err("replication connections are not supported: remove replication".into());
    }
    if is_other("client_encoding", &["utf8", "utf-8", "unicode", "auto"]) {
        return Err("only client_encoding=UTF8 is supported".into());
    }
    // Channel binding is possible only with SCRAM, so requiring it enforces that method.
    if let Some(methods) = parameters.text("require_auth")
        && (methods != "scram-sha-256" || parameters.text("channel_binding") != Some("require"))
    {
        let name = parameters.name("require_auth");
        return Err(format!("{name} is supported only as scram-sha-256, together with channel_binding=require"));
    }
    Ok(())
}

fn config(parameters: &Parameters, environment: &Environment, mode: TlsMode) -> Result<Config, String> {
    let mut config = Config::new();
    let user = parameters.text("user").or(environment.user.as_deref());
    let user = user.ok_or("the user of this process has no name: add a user to the address")?;
    config.user(user).dbname(parameters.text("dbname").unwrap_or(user));
    config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    if let Some(password) = parameters.password() {
        config.password(password);
    }
    if let Some(options) = parameters.text("options") {
        config.options(options);
    }
    if let Some(name) = parameters.get("application_name").or(parameters.text("fallback_application_name")) {
        config.application_name(name);
    }

    let bindings = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    if let Some(binding) = parameters.choice("channel_binding", &bindings)? {
        config.channel_binding(binding);
    }
    if parameters.choice("sslnegotiation", &[("postgres", false), ("direct", true)])? == Some(true) {
        if mode < TlsMode::Require {
            return Err("sslnegotiation=direct needs sslmode=require, verify-ca or verify-full".into());
        }
        config.ssl_negotiation(SslNegotiation::Direct);
    }

    configure_tcp(&mut config, parameters)?;
    Ok(config)
}

fn configure_tcp(config: &mut Config, parameters: &Parameters) -> Result<(), String> {
    config.keepalives(parameters.integer("keepalives")? != Some(0));
    // The system's defaults would take two hours to notice a server that vanishes during a response.
    config.keepalives_idle(seconds(parameters.positive("keepalives_idle")?.unwrap_or(5)));
    config.keepalives_interval(seconds(parameters.positive("keepalives_interval")?.unwrap_or(1)));
    config.keepalives_retries(parameters.positive("keepalives_count")?.unwrap_or(5));
    if let Some(limit) = parameters.positive("tcp_user_timeout")? {
        config.tcp_user_timeout(Duration::from_millis(limit.into()));
    }
    Ok(())
}

fn seconds(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into())
}
