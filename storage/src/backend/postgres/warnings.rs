//! Adds failing logins to the warnings about the configuration, even if no connection is free to check the others.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::sleep;

use super::pool::ConnectionPool;
use crate::error::StorageError;
use crate::sync::lock;

/// How long the check may take while logins fail. A member waits 3 s for the warnings.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of the last check that has completed.
#[derive(Default)]
pub(super) struct Warnings(Mutex<Vec<String>>);

impl Warnings {
    pub(super) async fn refresh(
        &self,
        connections: &ConnectionPool,
        check: impl Future<Output = Result<Vec<String>, StorageError>>,
    ) -> Result<Vec<String>, StorageError> {
        let starved = async {
            sleep(CHECK_TIMEOUT).await;
            connections.login_warning()
        };
        let checked = tokio::select! {
            biased;
            checked = check => checked,
            Some(warning) = starved => Err(StorageError::Unavailable(warning)),
        };

        let login_warning = connections.login_warning();
        let mut last = lock(&self.0);
        match checked {
            Ok(warnings) => *last = warnings,
            Err(StorageError::Unavailable(_)) if login_warning.is_some() => {}
            Err(error) => return Err(error),
        }
        Ok(last.iter().cloned().chain(login_warning).collect())
    }
}
