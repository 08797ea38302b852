//! The recommended manifest, the Dockerfile and the program that it builds must agree with each other.

use yaml_rust2::{Yaml, YamlLoader};

const MANIFEST: &str = include_str!("../../../../../docs/operations/kubernetes/witness.yaml");
const DOCKERFILE: &str = include_str!("../../../../../Dockerfile");
const PACKAGE: &str = include_str!("../../../../../examples/containers/Cargo.toml");
const PROGRAM: &str = include_str!("../../../../../examples/containers/replica.rs");

/// How long a shutdown may take beyond its grace period; see "Shutdown" in deploying.md.
const EXIT_SECONDS: i64 = 7;

fn spec(kind: &str) -> Yaml {
    let documents = YamlLoader::load_from_str(MANIFEST).unwrap();
    documents.iter().find(|it| it["kind"].as_str() == Some(kind)).expect(kind)["spec"].clone()
}

fn pod() -> Yaml {
    spec("Deployment")["template"]["spec"].clone()
}

/// The rest of the last line of the Dockerfile that begins with this text.
fn instruction(start: &str) -> &'static str {
    DOCKERFILE.lines().rev().find_map(|line| line.strip_prefix(start)).expect(start)
}

#[test]
fn one_host_or_one_drain_cannot_stop_all_replicas() {
    let deployment = spec("Deployment");
    let budget = spec("PodDisruptionBudget");
    assert_eq!(budget["selector"], deployment["selector"]);
    assert!((1..deployment["replicas"].as_i64().unwrap()).contains(&budget["maxUnavailable"].as_i64().unwrap()));

    let spread = &pod()["topologySpreadConstraints"][0];
    assert_eq!(spread["labelSelector"], deployment["selector"]);
    assert_eq!(spread["topologyKey"].as_str(), Some("kubernetes.io/hostname"));
    assert_eq!(spread["maxSkew"].as_i64(), Some(1));
}

#[test]
fn a_replica_has_resources_and_is_not_throttled() {
    let resources = &pod()["containers"][0]["resources"];
    assert!(resources["requests"]["cpu"].as_str().is_some());
    assert!(resources["requests"]["memory"].as_str().is_some());
    assert!(resources["limits"]["cpu"].is_badvalue());
}

#[test]
fn the_hook_and_the_shutdown_end_before_the_kill() {
    let pod = pod();
    let hook = &pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"];
    assert_eq!(hook[0].as_str(), Some("sleep"));
    assert!(instruction("FROM ").starts_with("debian:"), "the image must have `sleep`");
    let delay: i64 = hook[1].as_str().unwrap().parse().unwrap();

    let (_, rest) = PROGRAM.split_once("Shutdown::graceful(Duration::from_secs(").unwrap();
    let grace: i64 = rest.split_once(')').unwrap().0.parse().unwrap();
    assert!(delay + grace + EXIT_SECONDS < pod["terminationGracePeriodSeconds"].as_i64().unwrap());
}

#[test]
fn the_image_runs_the_program_without_root_or_shell() {
    assert!(instruction("FROM rust:").starts_with(env!("CARGO_PKG_RUST_VERSION")));
    assert!(PACKAGE.contains(&format!("name = {:?}", instruction("ARG PACKAGE="))));

    let (_, program) = instruction("COPY --from=build ").split_once(' ').unwrap();
    assert_eq!(instruction("ENTRYPOINT "), format!("[{program:?}]"));

    let (user, _) = instruction("USER ").split_once(':').unwrap();
    assert_ne!(user.parse::<u32>().unwrap(), 0);
}
