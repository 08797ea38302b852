//! Coverage-guided fuzzing of what a peer can send. `.ci/fuzz` builds and runs it.
//!
//! All targets are in one binary, which builds faster than four. `FUZZ_TARGET` selects one, and its seeds are first
//! written to the folder `FUZZ_SEEDS`. The arguments are passed to libFuzzer.
#![no_main]

mod frames;
mod gossip;
mod handshake;
mod membership;
mod request;
mod script;

/// Includes the decoder's source directly: the crate would add tokio and rustls to the build, and hides some of its
/// state.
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
    _ => panic!("set FUZZ_TARGET to frames, handshake, membership or gossip"),
});

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| (TARGET.run)(input));

fn write_seeds() {
    let Some(folder) = env::var_os("FUZZ_SEEDS") else { return };
    for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
        fs::write(Path::new(&folder).join(format!("seed-{number}")), seed).expect("FUZZ_SEEDS is a folder to write to");
    }
}
