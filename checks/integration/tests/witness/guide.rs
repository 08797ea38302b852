//! The member program of the guide, with the environment of the documented Deployment.

use std::env;

use gristmill_support::process::Node;
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::database::url;
use yaml_rust2::YamlLoader;

use crate::scenario::on_hosts;

const MANIFEST: &str = include_str!("../../../../docs/operations/kubernetes/witness.yaml");

/// Set for the processes that run the program.
const IS_REPLICA: &str = "GRISTMILL_TEST_REPLICA";

#[allow(dead_code, missing_docs, unreachable_pub)]
mod program {
    include!("../../../../examples/containers/replica.rs");

    pub(super) fn run() {
        main();
    }
}

#[test]
fn the_guide_shows_the_deployment() {
    assert!(include_str!("../../../../docs/operations/deploying.md").contains(MANIFEST));
}

#[test]
fn the_program_of_the_guide_needs_no_seeds() {
    if env::var_os(IS_REPLICA).is_some() {
        return program::run();
    }
    on_hosts(2, |lab, database| {
        let manifest = &YamlLoader::load_from_str(MANIFEST).unwrap()[0];
        let variables = manifest["spec"]["template"]["spec"]["containers"][0]["env"].as_vec().unwrap();
        let start = |host| {
            let mut command = lab.this_test_on(host);
            // A variable without a value comes from the Secret.
            let secret = "a secret of sixteen bytes or more";
            command.envs(
                variables.iter().map(|it| (it["name"].as_str().unwrap(), it["value"].as_str().unwrap_or(secret))),
            );
            command.env_remove("DATABASE_PASSWORD_FILE"); // this server needs no password
            command.env("MEMORY_LIMIT", (512 << 20).to_string());
            command.env("DATABASE_URL", url(&[database])).env(IS_REPLICA, "1");
            Node::launch(command, &["--nocapture"])
        };
        let logs =
            |node: &Node, text: &str| eventually_blocking(text, || node.lines().iter().any(|line| line.contains(text)));

        let older = start(1);
        logs(&older, "formed a new cluster");
        let younger = start(2);
        logs(&older, "a member has joined");
        logs(&younger, "this node has joined");
        lab.unplug(1);
        logs(&younger, "a member was declared dead");
        younger.signal("TERM");
        eventually_blocking("the younger has exited", || younger.ended().is_some());
        lab.plug(1);
        eventually_blocking("the older has exited", || older.ended().is_some());
        assert_eq!((older.ended(), younger.ended()), (Some(1), Some(0)));
    });
}
