//! The keywords of libpq and their values. The address overrides the service file, which overrides the environment.

use std::collections::BTreeMap;

use gristmill_messages::{logging, text_file};

use super::environment::Environment;

/// The keywords of PostgreSQL 18, each with its environment variable if it has one.
const KEYWORDS: &[(&str, Option<&str>)] = &[
    ("application_name", Some("PGAPPNAME")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    // PGCLIENTENCODING describes a terminal or a file. It is ignored because Rust strings are always UTF-8.
    ("client_encoding", None),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("dbname", Some("PGDATABASE")),
    ("fallback_application_name", None),
    ("gssdelegation", Some("PGGSSDELEGATION")),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("gsslib", Some("PGGSSLIB")),
    ("host", Some("PGHOST")),
    ("hostaddr", Some("PGHOSTADDR")),
    ("keepalives", None),
    ("keepalives_count", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("krbsrvname", Some("PGKRBSRVNAME")),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    ("max_protocol_version", Some("PGMAXPROTOCOLVERSION")),
    ("min_protocol_version", Some("PGMINPROTOCOLVERSION")),
    ("oauth_client_id", None),
    ("oauth_client_secret", None),
    ("oauth_issuer", None),
    ("oauth_scope", None),
    ("options", Some("PGOPTIONS")),
    ("passfile", Some("PGPASSFILE")),
    ("password", Some("PGPASSWORD")),
    ("port", Some("PGPORT")),
    ("replication", None),
    ("require_auth", Some("PGREQUIREAUTH")),
    ("requirepeer", Some("PGREQUIREPEER")),
    ("scram_client_key", None),
    ("scram_server_key", None),
    ("service", Some("PGSERVICE")),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("sslcert", Some("PGSSLCERT")),
    ("sslcertmode", Some("PGSSLCERTMODE")),
    ("sslcompression", Some("PGSSLCOMPRESSION")),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcrldir", Some("PGSSLCRLDIR")),
    ("sslkey", Some("PGSSLKEY")),
    ("sslkeylogfile", None),
    ("sslmode", Some("PGSSLMODE")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("sslpassword", None),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslsni", Some("PGSSLSNI")),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("tcp_user_timeout", None),
    ("user", Some("PGUSER")),
];

/// Values by keyword. It has no `Debug`, because it holds the password.
#[derive(Default)]
pub(super) struct Parameters {
    values: BTreeMap<&'static str, ParameterValue>,
    /// Set if the previous value may be a secret, whose unquoted remainder may look like a keyword.
    follows_secret: bool,
}

struct ParameterValue {
    /// UTF-8, except in a password.
    bytes: Vec<u8>,
    /// The variable or file that the value came from, or `None` if it came from the address.
    origin: Option<String>,
}

impl Parameters {
    /// The value, which may be empty.
    pub(super) fn get(&self, keyword: &str) -> Option<&str> {
        str::from_utf8(&self.values.get(keyword)?.bytes).ok()
    }

    /// Returns the value of a parameter for which an empty value selects the default.
    pub(super) fn text(&self, keyword: &str) -> Option<&str> {
        self.get(keyword).filter(|value| !value.is_empty())
    }

    /// Returns the keyword and its origin, for an error message.
    pub(super) fn name(&self, keyword: &str) -> String {
        match self.values.get(keyword).and_then(|value| value.origin.as_ref()) {
            Some(origin) => format!("{keyword} (from {origin})"),
            None => keyword.into(),
        }
    }

    /// Maps the value through `choices`. Fails if it is not one of them.
    pub(super) fn choice<T: Copy>(&self, keyword: &str, choices: &[(&str, T)]) -> Result<Option<T>, String> {
        self.restrict(keyword, &choices.iter().map(|(value, _)| *value).collect::<Vec<_>>())?;
        Ok(choices.iter().find(|(value, _)| self.get(keyword) == Some(value)).map(|(_, meaning)| *meaning))
    }

    pub(super) fn restrict(&self, keyword: &str, supported: &[&str]) -> Result<(), String> {
        match self.get(keyword) {
            Some(value) if !supported.contains(&value) => {
                Err(format!("{}: {value:?} is not supported: use {}", self.name(keyword), supported.join(" or ")))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn password(&self) -> Option<&[u8]> {
        self.values.get("password").map(|value| value.bytes.as_slice()).filter(|password| !password.is_empty())
    }

    pub(super) fn integer(&self, keyword: &str) -> Result<Option<i32>, String> {
        let parsed = self.get(keyword).map(|value| value.trim_ascii().parse()).transpose();
        parsed.map_err(|_| format!("{} must be an integer", self.name(keyword)))
    }

    /// Returns an integer parameter for which zero or less selects the default.
    pub(super) fn positive(&self, keyword: &str) -> Result<Option<u32>, String> {
        Ok(self.integer(keyword)?.filter(|number| *number > 0).map(i32::cast_unsigned))
    }

    /// Sets a parameter of the address. The last value of a keyword applies.
    pub(super) fn set(&mut self, keyword: &str, value: Vec<u8>) -> Result<(), String> {
        if keyword == "requiressl" {
            return self.set("sslmode", if value.starts_with(b"1") { "require" } else { "prefer" }.into());
        }
        // The name in tokio-postgres, which earlier versions accepted.
        let keyword = if keyword == "keepalives_retries" { "keepalives_count" } else { keyword };
        let keyword = known(keyword).ok_or_else(|| self.describe_unknown(keyword))?;
        self.follows_secret = is_secret(keyword);
        self.insert(keyword, value, None)
    }

    /// Keeps the next keyword out of error messages, because it may be the remainder of a password.
    pub(super) const fn hide_next_keyword(&mut self) {
        self.follows_secret = true;
    }

    /// Quotes the keyword only if it cannot be part of a password.
    fn describe_unknown(&self, keyword: &str) -> String {
        if self.follows_secret {
            "the parameter after the password is unknown: quote or encode the password".into()
        } else if !keyword.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) {
            "the address is neither a postgres:// URI nor a list of keyword=value".into()
        } else {
            format!("unknown parameter {keyword:?}")
        }
    }

    /// Fills in the parameters that the address omits.
    pub(super) fn complete(&mut self, environment: &Environment) -> Result<(), String> {
        self.set_from_variable("service", "PGSERVICE", environment)?;
        if let Some(service) = self.get("service").map(str::to_owned) {
            self.add_service(&service, environment)?;
        }
        for &(keyword, variable) in KEYWORDS {
            if let Some(variable) = variable {
                self.set_from_variable(keyword, variable, environment)?;
            }
        }
        if environment.variable("PGREQUIRESSL").is_some_and(|value| value.as_encoded_bytes().starts_with(b"1")) {
            self.set_default("sslmode", b"require", "PGREQUIRESSL")?;
        }
        Ok(())
    }

    fn add_service(&mut self, service: &str, environment: &Environment) -> Result<(), String> {
        for file in environment.service_files() {
            let in_file = |error: String| format!("service file {}: {error}", file.display());
            let content = std::fs::read(&file).map_err(|error| in_file(error.to_string()))?;
            if self.add_section(service, &content, &file.to_string_lossy()).map_err(in_file)? {
                return Ok(());
            }
        }
        Err(format!("{}: {service:?} is not defined: name its file with PGSERVICEFILE", self.name("service")))
    }

    /// Takes defaults from the content of a service file. Returns whether it has the section.
    pub(super) fn add_section(&mut self, service: &str, content: &[u8], origin: &str) -> Result<bool, String> {
        let content = text_file::decode(content);
        let header = format!("[{service}]");
        let lines = (1..).zip(content.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#"));
        let mut lines = lines.skip_while(|(_, line)| !line.starts_with(header.as_bytes()));
        let is_found = lines.next().is_some();
        for (number, line) in lines.take_while(|(_, line)| !line.starts_with(b"[")) {
            if line.starts_with(b"ldap") {
                return Err(format!("line {number}: LDAP lookup is not supported"));
            }
            let mut parts = line.splitn(2, |byte| *byte == b'=');
            match (parts.next().and_then(|keyword| known(str::from_utf8(keyword).ok()?)), parts.next()) {
                (Some("service"), _) => return Err(format!("line {number}: nested services are not supported")),
                (Some(keyword), Some(value)) => self.set_default(keyword, value, origin)?,
                _ => return Err(format!("line {number}: expected keyword=value with a known keyword and no spaces")),
            }
        }
        Ok(is_found)
    }

    fn set_from_variable(
        &mut self,
        keyword: &'static str,
        name: &str,
        environment: &Environment,
    ) -> Result<(), String> {
        environment.variable(name).map_or(Ok(()), |value| self.set_default(keyword, value.as_encoded_bytes(), name))
    }

    fn set_default(&mut self, keyword: &'static str, value: &[u8], origin: &str) -> Result<(), String> {
        if self.values.contains_key(keyword) {
            return Ok(());
        }
        self.insert(keyword, value.into(), Some(origin.into()))
    }

    fn insert(&mut self, keyword: &'static str, bytes: Vec<u8>, origin: Option<String>) -> Result<(), String> {
        // Error messages, including the server's, quote non-secret values. `user= password=…` would leak a password.
        let problem = match str::from_utf8(&bytes) {
            _ if bytes.contains(&0) => Some("contains a zero byte"),
            _ if is_secret(keyword) => None,
            Err(_) => Some("is not UTF-8"),
            Ok(text) if text.split_once('=').is_some_and(|(start, _)| is_secret(start)) => {
                Some("has no value: write an empty one as ''")
            }
            Ok(text)
                if ["dbname", "host"].contains(&keyword) && (text.contains("://") || text.contains("password=")) =>
            {
                Some("contains a connection string, which is not supported")
            }
            Ok(_) => None,
        };
        let is_from_file = matches!(bytes[..], [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [.., b'\r' | b'\n']);
        self.values.insert(keyword, ParameterValue { bytes, origin });
        if is_from_file {
            logging::warn!("{} has a byte order mark or a trailing newline, which is part of it", self.name(keyword));
        }
        problem.map_or(Ok(()), |problem| Err(format!("{} {problem}", self.name(keyword))))
    }
}

fn known(keyword: &str) -> Option<&'static str> {
    KEYWORDS.iter().map(|(known, _)| *known).find(|known| *known == keyword)
}

fn is_secret(keyword: &str) -> bool {
    matches!(keyword, "password" | "sslpassword")
}
