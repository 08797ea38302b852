//! A password that is obtained again for each connection.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gristmill_messages::text_file;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::backend::postgres::failure::error_chain;
use crate::backend::postgres::timer::timeout;

/// Longer than the timeout of a login, because the function may need several requests to other services.
const FUNCTION_TIMEOUT: Duration = Duration::from_secs(10);

type Function = Arc<dyn Fn() -> BoxFuture<'static, Result<String, Box<dyn Error + Send + Sync>>> + Send + Sync>;

pub(in crate::backend::postgres) enum PasswordSource {
    File(PathBuf),
    /// The wrapper keeps the public builder unwind-safe.
    Function(AssertUnwindSafe<Function>),
}

impl PasswordSource {
    pub(in crate::backend::postgres) fn function(function: Function) -> Self {
        Self::Function(AssertUnwindSafe(function))
    }

    /// A function runs on the application's runtime, because the caller may be on the control thread.
    pub(super) async fn password(&self, application: &Handle) -> Result<Vec<u8>, String> {
        match self {
            Self::File(file) => read(file).map_err(|error| format!("the password file {} {error}", file.display())),
            Self::Function(function) => {
                let password = call(Arc::clone(&function.0), application).await;
                password.map_err(|error| format!("the password function {error}"))
            }
        }
    }
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    // A pipe could block the thread, and has its content only once.
    if file.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err("is not a regular file".into());
    }
    let content = std::fs::read(file).map_err(|error| format!("cannot be read: {error}"))?;
    let text = text_file::decode(&content);
    let mut lines = text.split(|byte| matches!(byte, b'\r' | b'\n')).filter(|line| !line.is_empty());
    let password = lines.next().ok_or("is empty")?;
    if lines.next().is_some() || password.contains(&0) {
        return Err("must contain only the password, as one line of text".into());
    }
    Ok(password.to_vec())
}

async fn call(function: Function, application: &Handle) -> Result<Vec<u8>, String> {
    // The set aborts the task when it is dropped.
    let mut task = JoinSet::new();
    task.spawn_on(async move { function().await.map_err(|error| error_chain(&*error)) }, application);
    match timeout(FUNCTION_TIMEOUT, task.join_next()).await {
        Ok(Some(Ok(Ok(password)))) if password.is_empty() => Err("returned an empty password".into()),
        Ok(Some(Ok(Ok(password)))) => Ok(password.into()),
        Ok(Some(Ok(Err(error)))) => Err(format!("failed: {error}")),
        // The message of a panic may quote a secret.
        Ok(Some(Err(error))) if error.is_panic() => Err("panicked".into()),
        Ok(_) => Err("cannot run, because its runtime has shut down".into()),
        Err(_) => Err(format!("did not return within {FUNCTION_TIMEOUT:?}")),
    }
}
