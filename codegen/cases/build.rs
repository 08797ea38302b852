//! Compiles twice into one folder. Cases that warn are in the tests of `gristmill-build`, to keep this build quiet.

use gristmill_build::{Builder, Error};

fn main() -> Result<(), Error> {
    Builder::new()
        .include("proto")
        .kind("hello.v2.Greeter", "greeter_v2")
        .turn("hello.v2.Guests.Add")
        .stream("streams.Feed")
        .stream("streams.Odd")
        .prost(|config| config.bytes(["."]))
        .compile(&["proto/hello/v1/greeter.proto", "hello/v2/greeter.proto", "streams.proto"])?;
    gristmill_build::compile(&["names", "comments", "no_package", "edition"].map(|name| format!("proto/{name}.proto")))
}
