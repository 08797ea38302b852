use std::fmt;

/// Why the files were not compiled. Another attempt helps only after the change that the text asks for.
///
/// `Debug` prints the same text as `Display`, since that is how the `main` of a build script reports its error.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file is missing or malformed.
    #[error("{}", explain(.0))]
    Malformed(#[from] protox::Error),
    /// Every method in the files given to [`compile`](crate::compile) streams, so that there is nothing to call.
    #[error("{service}.{method} streams, which grains cannot do: use a topic, or several calls")]
    Streams {
        /// The service.
        service: String,
        /// Its method.
        method: String,
    },
    /// A file may be valid, but cannot be turned into Rust.
    #[error("{problem}: {remedy}")]
    Unsupported {
        /// What is in the way.
        problem: String,
        /// What to change.
        remedy: &'static str,
    },
    /// An option of the [`Builder`](crate::Builder) names something that is in none of the files.
    #[error("build.rs names `{name}`, which the files do not have: use one of [{}]", known.join(", "))]
    Unknown {
        /// What the option names.
        name: String,
        /// What it could name.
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
            "{file}: {error}: correct the path, or add the folder where it starts with \
             `gristmill_build::Builder::new().include(\"folder\")`, relative to Cargo.toml"
        ),
        // Only `Debug` has the line and the column.
        Some(_) => format!("{error:?}: correct the file"),
        None => error.to_string(),
    }
}
