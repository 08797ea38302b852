//! Coverage-guided fuzzing of what a peer can send, and of Gristmill's own parsers. `.ci/fuzz` builds and runs it.
//!
//! All targets are in one binary, which builds faster than several. `FUZZ_TARGET` selects one, and its seeds are first
//! written to the folder `FUZZ_SEEDS`. The arguments are passed to libFuzzer.
//!
//! Code outside `core` and `messages` is included by its path, because it is private and its crates take long to build.
#![no_main]

mod address;
mod certificate;
mod frames;
mod gossip;
mod handshake;
mod health;
mod json;
mod membership;
mod request;
mod rows;
mod script;
mod sqlite;

#[path = "../../../actors/src/call"]
#[allow(dead_code, unused_imports, unexpected_cfgs, reason = "the rest of its crate is missing")]
#[rustfmt::skip]
mod call {
    pub mod blob;
    pub mod json;
}

#[path = "../../../transport/src"]
#[allow(dead_code, reason = "not all of the encoder is used")]
#[rustfmt::skip]
mod transport {
    pub mod frame;
}

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};

struct Target {
    run: fn(&[u8]),
    seeds: fn() -> Vec<Vec<u8>>,
}

static TARGET: LazyLock<Target> = LazyLock::new(|| match env::var("FUZZ_TARGET").as_deref() {
    Ok("frames") => Target { run: frames::run, seeds: frames::seeds },
    Ok("handshake") => Target { run: handshake::run, seeds: handshake::seeds },
    Ok("membership") => Target { run: membership::run, seeds: membership::seeds },
    Ok("gossip") => Target { run: gossip::run, seeds: gossip::seeds },
    Ok("address") => Target { run: address::run, seeds: address::seeds },
    Ok("certificate") => Target { run: certificate::run, seeds: certificate::seeds },
    Ok("sqlite") => Target { run: sqlite::run, seeds: sqlite::seeds },
    Ok("json") => Target { run: json::run, seeds: json::seeds },
    Ok("health") => Target { run: health::run, seeds: health::seeds },
    Ok("rows") => Target { run: rows::run, seeds: rows::seeds },
    _ => panic!("set FUZZ_TARGET to one of the targets in .ci/fuzz"),
});

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| (TARGET.run)(input));

fn write_seeds() {
    let Some(folder) = env::var_os("FUZZ_SEEDS") else { return };
    for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
        fs::write(Path::new(&folder).join(format!("seed-{number}")), seed).expect("FUZZ_SEEDS is a folder to write to");
    }
}
