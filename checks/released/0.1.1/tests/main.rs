//! Programs written against version 0.1.1. They import every public path, use the items that 0.1.1 added with their
//! exact types, and open the data that it stored.

mod admin;
mod backend;
mod codegen;
#[path = "../stored/grains.rs"]
mod grains;
mod keys;
#[cfg(unix)]
mod nodes;
mod paths;
mod queries;
mod reports;
mod stored;
mod turns;
#[path = "../stored/write.rs"]
mod write;

use std::path::PathBuf;
use std::time::Duration;

use gristmill_support::postgres;

/// Asserts the type of a value at compile time. The reference prevents deref coercion.
macro_rules! typed {
    ($($value:expr => $type:ty),+ $(,)?) => {$({
        let found = $crate::type_of(&$value);
        let _: ::std::marker::PhantomData<$type> = found;
    })+};
}
pub(crate) use typed;

fn type_of<T>(_: &T) -> std::marker::PhantomData<T> {
    std::marker::PhantomData
}

/// Polls a condition until it holds. Panics after a minute.
async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !condition().await {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A temporary directory, removed on drop.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("gristmill-0.1.1-{name}-{}", std::process::id()));
        drop(std::fs::remove_dir_all(&folder));
        std::fs::create_dir_all(&folder).unwrap();
        Self(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}
