//! Edge cases for generated code. The main test is that this crate passes rustc, clippy, rustdoc and its doctests.

pub mod declared;

/// From the files in `proto/`.
#[allow(missing_docs)]
pub mod packages {
    include!(concat!(env!("OUT_DIR"), "/all-packages.rs"));
}

/// Two packages again, without the lints that `all-packages.rs` allows.
#[allow(missing_docs)]
pub mod linted {
    include!(concat!(env!("OUT_DIR"), "/comments.rs"));
    include!(concat!(env!("OUT_DIR"), "/names.r#type.rs"));
}

/// Streaming methods, without those lints either.
#[allow(missing_docs)]
pub mod linted_streams {
    include!(concat!(env!("OUT_DIR"), "/streams.rs"));
}

#[cfg(test)]
mod tests;
