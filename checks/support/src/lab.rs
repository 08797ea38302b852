//! Network namespaces, joined by a bridge that can drop packets.

use std::io::Write as _;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::process;

/// The prefix of all namespace names. The id of the creating process follows it.
const PREFIX: &str = "gristmill-";

/// Hosts, numbered from 1, and the switch between them. Dropping the lab removes them.
pub struct Lab {
    /// The prefix of this lab's namespace names.
    name: String,
    hosts: usize,
}

impl Lab {
    /// Sets up the hosts, or returns the reason why this machine cannot.
    pub fn set_up(hosts: usize) -> Result<Self, String> {
        static LABS: AtomicUsize = AtomicUsize::new(0);
        clean_up();
        let name = format!("{PREFIX}{}-{}-", std::process::id(), LABS.fetch_add(1, Ordering::Relaxed));
        let lab = Self { name, hosts };
        lab.connect()?;
        Ok(lab)
    }

    fn connect(&self) -> Result<(), String> {
        let switch = self.switch();
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "bridge", "type", "bridge", "stp_state", "0", "forward_delay", "0"])?;
        ip(&["-n", &switch, "link", "set", "bridge", "up"])?;
        for host in 1..=self.hosts {
            let port = port(host);
            let host_name = self.host(host);
            let address = format!("{}/24", address(host));
            ip(&["netns", "add", &host_name])?;
            let pair = ["type", "veth", "peer", "name", "eth0", "netns", &host_name];
            ip(&[&["-n", &switch, "link", "add", &port][..], &pair].concat())?;
            ip(&["-n", &switch, "link", "set", &port, "master", "bridge", "up"])?;
            ip(&["-n", &host_name, "addr", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &host_name, "link", "set", "lo", "up"])?;
            ip(&["-n", &host_name, "link", "set", "eth0", "up"])?;
        }
        Ok(())
    }

    /// A command that runs a program on a host.
    pub fn on(&self, host: usize, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.host(host), program]);
        command
    }

    /// A command that runs [the calling test](process::this_test) again on a host.
    pub fn this_test_on(&self, host: usize) -> Command {
        let test = process::this_test();
        let mut command = self.on(host, test.get_program().to_str().unwrap());
        command.args(test.get_args());
        command
    }

    /// The address of the node on a host.
    pub fn address(&self, host: usize) -> String {
        format!("{}:7000", address(host))
    }

    /// Drops 20 % of all packets, or returns the reason why this machine cannot.
    pub fn lose_a_fifth(&self) -> Result<(), String> {
        let rules = "table bridge faults { chain losses {
            type filter hook forward priority 0
            meta protocol ip numgen random mod 5 < 1 drop
        }; }";
        run(Command::new("ip").args(["netns", "exec", &self.switch(), "nft", rules])).map(drop)
    }

    /// Applies an nftables rule to the packets that a host receives from these others.
    pub fn filter(&self, host: usize, from: &[usize], rule: &str) -> Result<(), String> {
        let sources = from.iter().map(|&host| address(host)).collect::<Vec<_>>().join(", ");
        let chain = format!("type filter hook input priority 0; ip saddr {{ {sources} }} {rule};");
        run(self.on(host, "nft").arg(format!("table ip faults {{ chain input {{ {chain} }}; }}"))).map(drop)
    }

    pub fn remove_filters(&self, host: usize) {
        run(self.on(host, "nft").arg("delete table ip faults")).unwrap();
    }

    /// Unplugs the cable of a host.
    pub fn unplug(&self, host: usize) {
        ip(&["-n", &self.switch(), "link", "set", &port(host), "down"]).unwrap();
    }

    /// Reconnects the cable of a host.
    pub fn plug(&self, host: usize) {
        ip(&["-n", &self.switch(), "link", "set", &port(host), "up"]).unwrap();
    }

    fn switch(&self) -> String {
        format!("{}switch", self.name)
    }

    /// The name of the namespace of a host.
    pub fn host(&self, host: usize) -> String {
        assert!((1..=self.hosts).contains(&host), "there is no host {host}");
        format!("{}{host}", self.name)
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        remove(|name| name.starts_with(&self.name));
    }
}

/// Prints why a test is skipped, bypassing the output capture of the test harness.
pub fn skip(why: &str) {
    assert!(std::env::var_os("GRISTMILL_REQUIRE_NETNS").is_none(), "must not be skipped: {why}");
    let line = format!("skipped: {}: {why}\n", std::thread::current().name().unwrap_or_default());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// The IP address of a host.
pub fn address(host: usize) -> String {
    format!("10.77.0.{host}")
}

fn port(host: usize) -> String {
    format!("port{host}")
}

/// Removes namespaces left behind by killed processes.
fn clean_up() {
    let is_left = |name: &str| {
        let owner = name.strip_prefix(PREFIX).and_then(|name| name.split('-').next());
        owner.is_some_and(|owner| !std::path::Path::new("/proc").join(owner).exists())
    };
    remove(is_left);
}

fn remove(which: impl Fn(&str) -> bool) {
    let Ok(listed) = ip(&["netns", "list"]) else { return };
    for name in listed.lines().filter_map(|line| line.split_whitespace().next()).filter(|name| which(name)) {
        // Another process may be removing the same namespace.
        drop(ip(&["netns", "del", name]));
    }
}

fn ip(arguments: &[&str]) -> Result<String, String> {
    run(Command::new("ip").args(arguments))
}

/// Runs a command, and returns its output or the reason for its failure.
pub fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| match error.kind() {
        // `.ci/run` recognizes a missing tool by these words.
        std::io::ErrorKind::NotFound => format!("{} is not installed", command.get_program().display()),
        _ => format!("{command:?}: {error}"),
    })?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{command:?}: {}", text(&output.stderr)))
    }
}
