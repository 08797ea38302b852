//! Compiles `tests/echo.proto`.

use std::path::PathBuf;

use gristmill_build::{Builder, Error};

pub fn compile() -> Result<(), Error> {
    let folder = PathBuf::from(std::env::var_os("OUT_DIR").unwrap()).join("0.1.3");
    Builder::new().include("0.1.3/tests").out_dir(folder).compile(&["echo.proto"])
}
