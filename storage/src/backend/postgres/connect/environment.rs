//! The defaults that libpq takes from environment variables and the operating system.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// A snapshot of the environment. It has no `Debug`, because it holds `PGPASSWORD`.
pub(super) struct Environment {
    pub(super) variables: HashMap<OsString, OsString>,
    /// `%APPDATA%` on Windows.
    pub(super) home: Option<PathBuf>,
    /// The name of the operating system's user.
    pub(super) user: Option<String>,
    /// The host for an address without one.
    pub(super) default_host: String,
    /// The directory of the system-wide service file if `PGSYSCONFDIR` is not set.
    pub(super) system_directory: PathBuf,
}

impl Environment {
    pub(super) fn from_process() -> Self {
        // Both directories are compiled into libpq. Linux distributions choose this one, PostgreSQL itself /tmp.
        const SOCKETS: &str = "/var/run/postgresql";
        let sockets = if Path::new(SOCKETS).is_dir() { SOCKETS } else { "/tmp" };
        Self {
            variables: std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")).collect(),
            home: if cfg!(windows) { std::env::var_os("APPDATA").map(PathBuf::from) } else { std::env::home_dir() },
            user: whoami::username().ok(),
            default_host: if cfg!(unix) { sockets } else { "localhost" }.into(),
            system_directory: "/etc/postgresql-common".into(),
        }
    }

    /// Returns an environment without variables or files.
    #[cfg(test)]
    pub(super) fn empty() -> Self {
        Self {
            variables: HashMap::new(),
            home: None,
            user: Some("me".into()),
            default_host: "/sockets".into(),
            system_directory: "/nonexistent".into(),
        }
    }

    /// A file in `~/.postgresql`, which may not exist.
    pub(super) fn tls_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.in_home(".postgresql", "postgresql")?.join(name))
    }

    pub(super) fn password_file(&self) -> Option<PathBuf> {
        self.in_home(".pgpass", "postgresql/pgpass.conf")
    }

    /// The files to search for a service, in order. One that `PGSERVICEFILE` names must exist.
    pub(super) fn service_files(&self) -> Vec<PathBuf> {
        let default = || self.in_home(".pg_service.conf", "postgresql/.pg_service.conf").filter(|file| file.exists());
        let user = self.variable("PGSERVICEFILE").map(PathBuf::from).or_else(default);
        let system = self.variable("PGSYSCONFDIR").map_or(self.system_directory.as_path(), Path::new);
        user.into_iter().chain(Some(system.join("pg_service.conf")).filter(|file| file.exists())).collect()
    }

    /// The server settings that have an environment variable, with their values.
    pub(super) fn session_settings(&self) -> Result<Vec<(&'static str, String)>, String> {
        let mut settings = Vec::new();
        for (variable, setting) in [("PGDATESTYLE", "datestyle"), ("PGTZ", "timezone"), ("PGGEQO", "geqo")] {
            if let Some(value) = self.variable(variable).filter(|value| !value.eq_ignore_ascii_case("default")) {
                settings.push((setting, value.to_str().ok_or_else(|| format!("{variable} is not UTF-8"))?.into()));
            }
        }
        Ok(settings)
    }

    pub(super) fn variable(&self, name: &str) -> Option<&OsString> {
        self.variables.get(&OsString::from(name))
    }

    fn in_home(&self, unix: &str, windows: &str) -> Option<PathBuf> {
        Some(self.home.as_ref()?.join(if cfg!(windows) { windows } else { unix }))
    }
}
