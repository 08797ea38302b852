//! Compiles the messages and the service of the example `client`, as the guide shows.

fn main() -> Result<(), gristmill_build::Error> {
    gristmill_build::compile(&["tally.proto"])
}
