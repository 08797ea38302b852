//! Compiles `tests/feed.proto` with the option that 0.1.2 added.

use std::path::PathBuf;

use gristmill_build::{Builder, Error};

pub fn compile() -> Result<(), Error> {
    let folder = PathBuf::from(std::env::var_os("OUT_DIR").unwrap()).join("0.1.2");
    Builder::new().include("0.1.2/tests").stream("feed.Feed.Watch").out_dir(folder).compile(&["feed.proto"])
}
