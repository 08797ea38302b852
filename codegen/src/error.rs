use std::fmt;

/// An error in compiling the files. Its message says what to change.
///
/// `Debug` prints the same text as `Display`, since that is how the `main` of a build script reports its error.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file is missing or malformed.
    #[error("{}", explain(.0))]
    Malformed(#[from] protox::Error),
    /// Every method in the files given to [`compile`](crate::compile) is a streaming method, so there is nothing to
    /// call. [`Builder::stream`](crate::Builder::stream) generates server-streaming methods.
    #[error(
        "{service}.{method} is a streaming method: enable server streaming with `gristmill_build::Builder::stream`, \
         and replace client streaming with several calls"
    )]
    Streams {
        /// The service.
        service: String,
        /// Its method.
        method: String,
    },
    /// A file may be valid, but cannot be converted to Rust.
    #[error("{problem}: {remedy}")]
    Unsupported {
        /// A description of the problem.
        problem: String,
        /// The suggested fix.
        remedy: &'static str,
    },
    /// An option of the [`Builder`](crate::Builder) names something that is in none of the files.
    #[error("build.rs names `{name}`, which the files do not define: use one of [{}]", known.join(", "))]
    Unknown {
        /// The name in the option.
        name: String,
        /// The valid names.
        known: Vec<String>,
    },
    /// The generated code was not written.
    #[error("the generated code was not written: {0}")]
    NotWritten(#[from] std::io::Error),
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn explain(error: &protox::Error) -> String {
    match error.file() {
        Some(file) if error.is_file_not_found() => format!(
            "{file}: {error}: correct the path, or add its import root with \
             `gristmill_build::Builder::new().include(\"folder\")`, relative to Cargo.toml"
        ),
        // Only `Debug` has the line and the column.
        Some(_) => format!("{error:?}: correct the file"),
        None => error.to_string(),
    }
}
