//! Recognises other database engines that speak PostgreSQL's protocol, and a setting that breaks the order of calls.

use std::sync::Arc;

use super::database::Database;
use super::schema::read_one;
use crate::error::StorageError;

/// Engines whose version is otherwise that of PostgreSQL.
const FORKS: [&str; 4] = ["-YB-", "Greenplum", "Cloudberry", "Postgres-XL"];

const SEQUENCE_CACHE: &str =
    "SELECT (SELECT seqcache::bigint FROM pg_sequence WHERE seqrelid = to_regclass('gristmill_appended'))";

/// The version that the server reports, if it is not PostgreSQL.
#[derive(Debug, Clone)]
pub(super) struct Engine(Option<Arc<str>>);

impl Engine {
    pub(super) async fn of(database: &Arc<Database>) -> Result<Self, StorageError> {
        let row = read_one(database, "SELECT version()").await?;
        Ok(Self::named(row.try_get(0).unwrap_or("an unknown engine")))
    }

    fn named(version: &str) -> Self {
        let is_postgres = version.starts_with("PostgreSQL ")
            && version.contains(", compiled by ")
            && version.ends_with("-bit")
            && !FORKS.iter().any(|name| version.contains(name));
        Self((!is_postgres).then(|| version.split([',', '\n']).next().unwrap_or_default().into()))
    }

    /// Another engine may lack a catalog that a check reads. That is a warning, which must not hide the other checks.
    pub(super) fn tolerate(
        &self,
        subject: &str,
        warnings: Result<Vec<String>, StorageError>,
    ) -> Result<Vec<String>, StorageError> {
        match warnings {
            Err(StorageError::Unavailable(why)) if self.0.is_some() => {
                Ok(vec![format!("the database engine could not be checked for {subject}: {why}")])
            }
            warnings => warnings,
        }
    }

    /// Adds the likely cause to the error of a setup that has failed.
    pub(super) fn explain(&self, error: StorageError) -> StorageError {
        let (Some(version), StorageError::Failed(error)) = (&self.0, &error) else { return error };
        StorageError::Failed(format!("the database is not PostgreSQL but \"{version}\", and the setup failed: {error}"))
    }

    pub(super) fn warning(&self) -> Option<String> {
        let version = self.0.as_ref()?;
        Some(format!(
            "the database is not PostgreSQL but \"{version}\", on which Gristmill has not been tested, so calls may be \
             lost, repeated or reordered: qualify it with .ci/qualify in Gristmill's repository, and then call \
             without_engine_warning()"
        ))
    }

    /// Fails with [`StorageError::Invalid`] if each connection draws numbers from a cache of its own.
    pub(super) async fn check_sequence(&self, database: &Arc<Database>) -> Result<Vec<String>, StorageError> {
        let cache = read_one(database, SEQUENCE_CACHE).await?.try_get(0).ok().flatten();
        let Some(cache @ 2_i64..) = cache else { return Ok(Vec::new()) };
        let is_yugabyte = self.0.as_ref().is_some_and(|version| version.contains("-YB-"));
        let first = if is_yugabyte { "start all YB-TServers with ysql_sequence_cache_minval=1, and " } else { "" };
        Err(StorageError::Invalid(format!(
            "each connection caches {cache} numbers of the sequence gristmill_appended, which reorders durable calls: \
             {first}run ALTER SEQUENCE gristmill_appended CACHE 1"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_builds_of_postgres_count_as_postgres() {
        let build = "on x86_64-pc-linux-gnu, compiled by gcc (GCC) 12.2.0, 64-bit";
        for (version, is_postgres) in [
            (format!("PostgreSQL 15.14 (Debian 15.14-0+deb12u1) {build}"), true),
            (format!("PostgreSQL 18beta1 {build}"), true),
            ("PostgreSQL 16.1, compiled by Visual C++ build 1937, 64-bit".into(), true),
            (format!("PostgreSQL 15.2-YB-2.25.0.0-b0 {build}"), false),
            (format!("PostgreSQL 12.12 (Greenplum Database 7.0.0) {build}"), false),
            (format!("PostgreSQL 8.0.2 {build}, Redshift 1.0.1"), false),
            ("CockroachDB CCL v24.1.0 (x86_64-pc-linux-gnu, built 2024/05/15, go1.22.2)".into(), false),
            ("PostgreSQL 16".into(), false),
        ] {
            assert_eq!(Engine::named(&version).0.is_none(), is_postgres, "{version}");
        }
    }
}
