//! The manifests, the Dockerfile and the programs must agree with each other. `.ci/kubernetes` applies the manifests to
//! a real API server.

use yaml_rust2::{Yaml, YamlLoader};

const DOCKERFILE: &str = include_str!("../../../../../Dockerfile");
const PACKAGE: &str = include_str!("../../../../../examples/containers/Cargo.toml");
const REPLICA: &str = include_str!("../../../../../examples/containers/replica.rs");
const MEMBER: &str = include_str!("../../../../../examples/containers/member.rs");
const TUTORIAL: &str = include_str!("../../../../../examples/tutorial/src/bin/member.rs");

const MANIFESTS: [Manifest; 3] = [
    Manifest {
        text: include_str!("../../../../../docs/operations/kubernetes/witness.yaml"),
        programs: &[REPLICA, TUTORIAL],
    },
    Manifest { text: include_str!("../../../../../docs/operations/kubernetes/deployment.yaml"), programs: &[MEMBER] },
    Manifest { text: include_str!("../../../../../docs/operations/kubernetes/statefulset.yaml"), programs: &[MEMBER] },
];

/// How long a shutdown may take beyond its grace period; see "Shutdown" in deploying.md.
const EXIT_SECONDS: i64 = 7;

/// The time that the manifests allow until the first grains have reached a new member.
const HANDOVER_SECONDS: i64 = 5;

struct Manifest {
    text: &'static str,
    /// The programs that the book deploys with it.
    programs: &'static [&'static str],
}

impl Manifest {
    fn spec(&self, kind: &str) -> Option<Yaml> {
        let documents = YamlLoader::load_from_str(self.text).unwrap();
        Some(documents.iter().find(|it| it["kind"].as_str() == Some(kind))?["spec"].clone())
    }

    fn workload(&self) -> Yaml {
        self.spec("Deployment").or_else(|| self.spec("StatefulSet")).unwrap()
    }

    fn pod(&self) -> Yaml {
        self.workload()["template"]["spec"].clone()
    }
}

/// The rest of the last line of the Dockerfile that begins with this text.
fn instruction(start: &str) -> &'static str {
    DOCKERFILE.lines().rev().find_map(|line| line.strip_prefix(start)).expect(start)
}

#[test]
fn pods_are_restricted_and_run_as_the_user_of_the_image() {
    for manifest in MANIFESTS {
        let pod = manifest.pod();
        let context = &pod["securityContext"];
        assert_eq!(context["runAsNonRoot"].as_bool(), Some(true));
        assert_eq!(context["seccompProfile"]["type"].as_str(), Some("RuntimeDefault"));
        let user = context["runAsUser"].as_i64().unwrap();
        let group = context["runAsGroup"].as_i64().unwrap();
        assert_eq!(format!("{user}:{group}"), instruction("USER "));
        assert_eq!(pod["automountServiceAccountToken"].as_bool(), Some(false));

        let context = &pod["containers"][0]["securityContext"];
        assert_eq!(context["allowPrivilegeEscalation"].as_bool(), Some(false));
        assert_eq!(context["capabilities"]["drop"][0].as_str(), Some("ALL"));
        assert_eq!(context["readOnlyRootFilesystem"].as_bool(), Some(true));
    }
}

#[test]
fn the_programs_read_each_variable_of_their_manifest() {
    for manifest in MANIFESTS {
        for variable in manifest.pod()["containers"][0]["env"].as_vec().unwrap() {
            let name = format!("{:?}", variable["name"].as_str().unwrap());
            assert!(manifest.programs.iter().all(|program| program.contains(&name)), "a program ignores {name}");
        }
    }
}

#[test]
fn one_host_or_one_drain_cannot_stop_all_replicas() {
    for manifest in MANIFESTS {
        let workload = manifest.workload();
        let budget = manifest.spec("PodDisruptionBudget").unwrap();
        assert_eq!(budget["selector"], workload["selector"]);
        assert_eq!(budget["maxUnavailable"].as_i64(), Some(1));
        assert!(workload["replicas"].as_i64().unwrap() > 1);

        let spread = &manifest.pod()["topologySpreadConstraints"][0];
        assert_eq!(spread["labelSelector"], workload["selector"]);
        assert_eq!(spread["topologyKey"].as_str(), Some("kubernetes.io/hostname"));
        assert_eq!(spread["maxSkew"].as_i64(), Some(1));
    }
}

#[test]
fn a_replica_has_resources_and_is_not_throttled() {
    for manifest in MANIFESTS {
        let resources = &manifest.pod()["containers"][0]["resources"];
        assert!(resources["requests"]["cpu"].as_str().is_some());
        assert!(resources["requests"]["memory"].as_str().is_some());
        assert!(resources["limits"]["cpu"].is_badvalue());
    }
}

#[test]
fn the_memory_budget_is_half_of_the_limit() {
    let [witness, ..] = MANIFESTS;
    let container = &witness.pod()["containers"][0];
    // Without a limit, Kubernetes would pass the memory of the host.
    assert!(container["resources"]["limits"]["memory"].as_str().is_some());
    let limit = container["env"].as_vec().unwrap().iter().find(|it| it["name"].as_str() == Some("MEMORY_LIMIT"));
    assert_eq!(limit.unwrap()["valueFrom"]["resourceFieldRef"]["resource"].as_str(), Some("limits.memory"));
    assert!(witness.programs.iter().all(|program| program.contains(".memory_budget(bytes / 2)")));
}

#[test]
fn the_hook_and_the_shutdown_end_before_the_kill() {
    assert!(instruction("FROM ").starts_with("debian:"), "the image must have `sleep`");
    for manifest in MANIFESTS {
        let pod = manifest.pod();
        let hook = &pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"];
        assert_eq!(hook[0].as_str(), Some("sleep"));
        let delay: i64 = hook[1].as_str().unwrap().parse().unwrap();

        for program in manifest.programs {
            let (_, rest) = program.split_once("Shutdown::graceful(Duration::from_secs(").unwrap();
            let grace: i64 = rest.split_once(')').unwrap().0.parse().unwrap();
            assert!(delay + grace + EXIT_SECONDS < pod["terminationGracePeriodSeconds"].as_i64().unwrap());
        }
    }
}

#[test]
fn a_rollout_notices_a_bad_pod_before_it_continues() {
    for manifest in MANIFESTS {
        for setting in [".warm_up(", ".wait_for_successor()"] {
            assert!(manifest.programs.iter().all(|program| program.contains(setting)), "{setting}");
        }
        let warm_ups = [r#""WARM_UP_SECONDS", "10""#, ".warm_up(Duration::from_secs(10))"];
        assert!(manifest.programs.iter().all(|program| warm_ups.iter().any(|warm_up| program.contains(warm_up))));
        let probe = &manifest.pod()["containers"][0]["readinessProbe"];
        let detection = probe["periodSeconds"].as_i64().unwrap() * probe["failureThreshold"].as_i64().unwrap_or(3);
        assert!(HANDOVER_SECONDS + detection < manifest.workload()["minReadySeconds"].as_i64().unwrap());
        if let Some(deployment) = manifest.spec("Deployment") {
            assert_eq!(deployment["strategy"]["rollingUpdate"]["maxUnavailable"].as_i64(), Some(0));
        }
    }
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
