//! The generated code is checked in under `generated/`, so that users of the crate need not compile the generator.

use std::path::Path;
use std::{env, fs};

const FILES: [&str; 7] =
    ["actor.proto", "cluster.proto", "gossip.proto", "grain.proto", "membership.proto", "pubsub.proto", "remote.proto"];

/// Regenerate with `BLESS=1 cargo test -p gristmill-messages`.
#[test]
fn generated_code_matches_the_proto_files() {
    let folder = env::temp_dir().join(format!("gristmill-messages-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    prost_build::Config::new()
        .bytes(["."])
        .btree_map(["."])
        .enable_type_names()
        .out_dir(&folder)
        .compile_fds(protox::compile(FILES, ["proto"]).unwrap())
        .unwrap();
    for file in ["actor.rs", "cluster.rs", "gristmill.rs", "remote.rs"] {
        let generated = fs::read_to_string(folder.join(file)).unwrap();
        let kept = Path::new("generated").join(file);
        if env::var_os("BLESS").is_some() {
            fs::write(&kept, &generated).unwrap();
        }
        assert!(
            fs::read_to_string(&kept).ok() == Some(generated),
            "{kept:?} is out of date: regenerate it with BLESS=1"
        );
    }
    fs::remove_dir_all(&folder).unwrap();
}
