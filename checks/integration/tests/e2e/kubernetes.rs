//! Runs the guide's manifests as Kubernetes would: each pod is a process on its own host, with the environment, probes
//! and grace period of the manifest. A pod's name resolves once the Service publishes it.

mod image;
mod production;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use gristmill_support::lab::{self, Lab, skip};
use gristmill_support::process::{Node, WAIT_TIMEOUT};
use gristmill_support::wait::Wait;
use yaml_rust2::{Yaml, YamlLoader};

const PROGRAM: &str = env!("CARGO_BIN_EXE_shop");

/// A Service and the workload behind it.
struct Manifest {
    service: Yaml,
    workload: Yaml,
}

impl Manifest {
    fn read(text: &str) -> Self {
        let mut documents = YamlLoader::load_from_str(text).expect("it is YAML").into_iter();
        let [service, workload] = [(); 2].map(|()| documents.next().expect("a Service and a workload"));
        Self { service, workload }
    }

    fn publishes_all(&self) -> bool {
        self.service["spec"]["publishNotReadyAddresses"].as_bool().unwrap_or(false)
    }

    fn pod(&self) -> &Yaml {
        &self.workload["spec"]["template"]["spec"]
    }

    fn container(&self) -> &Yaml {
        &self.pod()["containers"][0]
    }

    fn environment(&self) -> BTreeMap<&str, &str> {
        let variables = self.container()["env"].as_vec().expect("it has variables").iter();
        // A value from a Secret.
        variables.map(|it| (it["name"].as_str().unwrap(), it["value"].as_str().unwrap_or("s3cret"))).collect()
    }

    fn grace(&self) -> Duration {
        Duration::from_secs(self.pod()["terminationGracePeriodSeconds"].as_i64().unwrap_or(30).try_into().unwrap())
    }
}

struct Pod {
    name: String,
    host: usize,
    process: Node,
    is_ready: bool,
}

/// A sequential emulation of the control plane.
struct Platform<'a> {
    lab: &'a Lab,
    manifest: &'a Manifest,
    /// The hosts file of all pods.
    names: PathBuf,
    hosts: std::ops::RangeFrom<usize>,
    pods: Vec<Pod>,
}

impl<'a> Platform<'a> {
    fn new(lab: &'a Lab, manifest: &'a Manifest) -> Self {
        let names = std::env::temp_dir().join(lab.host(1));
        let mut platform = Self { lab, manifest, names, hosts: 1.., pods: Vec::new() };
        platform.publish();
        platform
    }

    /// A command on the next host, which resolves the published names.
    fn run(&mut self, name: &str) -> (usize, Command) {
        let host = self.hosts.next().unwrap();
        let mut command = self.lab.on(host, "unshare");
        command.args(["--uts", "sh", "-c", r#"hostname "$0" && mount --bind "$1" /etc/hosts && shift && exec "$@""#]);
        command.arg(name).arg(&self.names).arg(PROGRAM).envs(self.manifest.environment());
        command.env("WARM_UP_SECONDS", "1");
        (host, command)
    }

    fn start(&mut self, name: &str) {
        let (host, command) = self.run(name);
        self.pods.push(Pod { name: name.into(), host, process: Node::launch(command, &[]), is_ready: false });
    }

    /// Starts the pods of a new workload: in parallel, or in order if the manifest specifies that.
    fn create(&mut self, names: &[String]) {
        let is_ordered = self.manifest.workload["spec"]["podManagementPolicy"].as_str() == Some("OrderedReady");
        for name in names {
            self.start(name);
            if is_ordered {
                self.settle();
            }
        }
        self.settle();
    }

    /// Publishes each pod's address under the name of the Service and under the pod's own name.
    fn publish(&mut self) {
        let service = self.manifest.service["metadata"]["name"].as_str().unwrap();
        let published = self.pods.iter().filter(|pod| pod.is_ready || self.manifest.publishes_all());
        let lines = published.map(|pod| format!("{} {service} {}.{service}\n", lab::address(pod.host), pod.name));
        let hosts = format!("127.0.0.1 localhost\n{}#", lines.collect::<String>());
        // Pods must never see an empty file, and a bind mount does not follow a rename. So the file is overwritten in
        // place, and padded to a constant length.
        let mut file = fs::File::options().write(true).create(true).truncate(false).open(&self.names).unwrap();
        file.write_all(format!("{hosts:<511}\n").as_bytes()).unwrap();
    }

    /// Runs one of the manifest's probes, as the kubelet does.
    fn probe(&self, pod: &Pod, probe: &str) -> bool {
        let probe = &self.manifest.container()[probe]["httpGet"];
        let path = probe["path"].as_str().unwrap();
        let port = probe["port"].as_i64().unwrap();
        let ask = format!(
            r"exec 3<>/dev/tcp/{}/{port} && printf 'GET {path} HTTP/1.1\r\nhost: pod\r\n\r\n' >&3 && head -n 1 <&3",
            lab::address(pod.host)
        );
        let output = self.lab.on(pod.host, "bash").args(["-c", &ask]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains(" 200 ")
    }

    /// Probes and publishes until all pods are ready. No pod may exit, or fail its liveness probe after passing it.
    fn settle(&mut self) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut alive = vec![false; self.pods.len()];
        while !self.pods.iter().all(|pod| pod.is_ready) {
            for (at, was_alive) in alive.iter_mut().enumerate() {
                let pod = &self.pods[at];
                assert_eq!(pod.process.ended(), None, "{} would be restarted", pod.name);
                let is_alive = self.probe(pod, "livenessProbe");
                assert!(is_alive || !*was_alive, "{} would be restarted", pod.name);
                *was_alive = is_alive;
                self.pods[at].is_ready = self.probe(&self.pods[at], "readinessProbe");
            }
            self.publish();
            assert!(Instant::now() < deadline, "not all pods become ready");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Terminates a pod as a rolling update does. It must shut down gracefully within the grace period.
    fn stop(&mut self, at: usize) -> String {
        let pod = self.pods.remove(at);
        pod.process.signal("TERM");
        self.publish();
        let grace = Wait::up_to(self.manifest.grace()).every(Duration::from_millis(25));
        grace.until_blocking(&format!("{} has exited", pod.name), || pod.process.ended().is_some());
        assert_eq!(pod.process.ended(), Some(0));
        pod.name
    }
}

impl Drop for Platform<'_> {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.names));
    }
}

fn on_platform(manifest: &str, test: impl FnOnce(Platform<'_>)) {
    let lab = match Lab::set_up(10) {
        Ok(lab) => lab,
        Err(why) => return skip(&format!("no network namespaces: {why}")),
    };
    test(Platform::new(&lab, &Manifest::read(manifest)));
}

/// Creates, scales up, scales down and rolls the pods of a manifest while a client calls them.
fn deploy(mut platform: Platform<'_>) {
    let manifest = platform.manifest;
    let has_names = manifest.workload["kind"].as_str() == Some("StatefulSet");
    let replicas = manifest.workload["spec"]["replicas"].as_i64().unwrap().try_into().unwrap();
    let names: Vec<_> = (0..=replicas).map(|number| format!("shop-{number}")).collect();

    platform.create(&names[..replicas]);
    let (_, client) = platform.run("client");
    let client = Node::launch(client, &["call"]);
    client.expect_line(&format!("members {replicas}"));

    platform.start(&names[replicas]);
    platform.settle();
    client.expect_line(&format!("members {}", replicas + 1));
    platform.stop(replicas);
    client.expect_last_line(&format!("members {replicas}"));

    for number in 0..replicas {
        if has_names {
            let name = platform.stop(replicas - 1 - number);
            platform.start(&name);
            platform.settle();
            platform.pods.rotate_right(1);
        } else {
            platform.start(&format!("shop-new-{number}"));
            platform.settle();
            platform.stop(0);
        }
    }
    client.expect_last_line(&format!("members {replicas}"));
    let errors: Vec<_> = client.lines().into_iter().filter(|line| line.starts_with("error")).collect();
    assert_eq!(errors, Vec::<String>::new());
}

#[test]
fn the_guide_shows_the_deployment() {
    let manifest = include_str!("../../../../docs/operations/kubernetes/deployment.yaml");
    assert!(include_str!("../../../../docs/operations/seeds.md").contains(manifest));
}

#[test]
#[ignore = "drill"]
fn the_deployment_of_the_guide_works() {
    on_platform(include_str!("../../../../docs/operations/kubernetes/deployment.yaml"), deploy);
}

#[test]
#[ignore = "long"]
fn the_stateful_set_of_the_guide_works() {
    on_platform(include_str!("../../../../docs/operations/kubernetes/statefulset.yaml"), deploy);
}

/// Each pod's name is published only when the pod is ready, and only then does the next pod start.
#[test]
#[ignore = "long"]
fn the_first_pod_starts_before_any_name_exists() {
    let manifest = include_str!("../../../../docs/operations/kubernetes/statefulset.yaml")
        .replace("publishNotReadyAddresses: true", "publishNotReadyAddresses: false")
        .replace("podManagementPolicy: Parallel", "podManagementPolicy: OrderedReady")
        .replace("shop:7711", "shop-0.shop:7711,shop-1.shop:7711");
    on_platform(&manifest, |mut platform| platform.create(&["shop-0", "shop-1"].map(String::from)));
}
