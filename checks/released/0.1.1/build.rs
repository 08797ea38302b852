//! Compiles `tests/depot.proto` with every option of `gristmill_build::Builder`.

use std::path::PathBuf;

use gristmill_build::{Builder, Error, prost_build};

pub fn compile() -> Result<(), Error> {
    let builder: Builder = Builder::new()
        .include("0.1.1/tests")
        .kind("depot.v1.Depot", "depot_v1")
        .turn("depot.v1.Depot.Store")
        .prost(|config: &mut prost_build::Config| config.bytes(["."]))
        .out_dir(PathBuf::from(std::env::var_os("OUT_DIR").unwrap()).join("0.1.1"));
    builder.compile(&["depot.proto"])
}
