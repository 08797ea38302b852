//! Compiles `.proto` files for `gristmill` in a `build.rs`, without `protoc`.
//!
//! ```no_run
//! fn main() -> Result<(), gristmill_build::Error> {
//!     gristmill_build::compile(&["proto/shop.proto"])
//! }
//! ```
//!
//! Each package becomes a file: with `package shop;`, `include!(concat!(env!("OUT_DIR"), "/shop.rs"));` brings it into
//! your code. Messages become structs, and a service becomes a trait with `#[gristmill::grain]`:
//!
//! ```proto
//! // An account of the shop.
//! service Account {
//!   // Adds to the balance and returns it.
//!   rpc Deposit(Amount) returns (Balance);
//!   rpc Read(google.protobuf.Empty) returns (Balance) { option idempotency_level = IDEMPOTENT; }
//! }
//! ```
//! ```ignore
//! /// An account of the shop.
//! #[::gristmill::grain]
//! pub trait Account {
//!     /// Adds to the balance and returns it.
//!     async fn deposit(&mut self, message: Amount, context: &GrainContext) -> Result<Balance, GrainError>;
//!     #[call(idempotent)]
//!     async fn read(&mut self, context: &GrainContext) -> Result<Balance, GrainError>;
//! }
//! ```
//!
//! `all-packages.rs` has a module for each package, for packages that refer to each other. [`Builder`] takes import
//! roots, kind names and other options, and enables server-streaming methods.

mod builder;
mod cargo;
mod comments;
mod editions;
mod error;
mod grains;
mod output;
mod sources;
mod traits;

use std::path::Path;

pub use builder::Builder;
pub use error::Error;
pub use prost_build;

/// Compiles these files and their imports into `OUT_DIR`. An import is resolved in the folders of the given files, and
/// then in the ancestors of the importing file.
///
/// Cargo reruns the build script when one of these files, or any other file of the package, changes.
///
/// # Errors
/// See [`Error`]. Nothing was written, unless it is [`Error::NotWritten`].
pub fn compile(files: &[impl AsRef<Path>]) -> Result<(), Error> {
    let sources = sources::Sources::read(files, &[])?;
    grains::reject_streaming_only(&sources)?;
    let warnings = Builder::new().generate(&sources)?;
    cargo::report(&[sources.paths, cargo::package_entries()].concat(), &warnings);
    Ok(())
}

#[cfg(test)]
mod tests;
