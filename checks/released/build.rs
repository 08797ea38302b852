//! Compiles the messages of the examples and of the tests.

#[path = "0.1.1/build.rs"]
mod v0_1_1;
#[path = "0.1.2/build.rs"]
mod v0_1_2;
#[path = "0.1.3/build.rs"]
mod v0_1_3;

fn main() -> Result<(), gristmill_build::Error> {
    gristmill_build::compile(&["examples/tally.proto", "tests/released/warehouse.proto"])?;
    v0_1_1::compile()?;
    v0_1_2::compile()?;
    v0_1_3::compile()
}
