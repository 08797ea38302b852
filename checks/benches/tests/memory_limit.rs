//! A member whose budget is half of its container stays inside it, whatever its grains and its allocator are.
//!
//! Each member is a process. It has a cgroup of its own where the machine allows one, and else only its budget.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use gristmill_support::postgres::Server;

const MIB: usize = 1 << 20;
const SYSTEM: &str = env!("CARGO_BIN_EXE_budget_system");
const MIMALLOC: &str = env!("CARGO_BIN_EXE_budget_mimalloc");

#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    /// A lower bound for the memory of one grain.
    bytes: usize,
}

const TEXT: Shape = Shape { name: "text", bytes: 50_000 };
const VALUES: Shape = Shape { name: "values", bytes: 70_000 };
const MAPS: Shape = Shape { name: "maps", bytes: 70_000 };
const UNSTORED: Shape = Shape { name: "unstored", bytes: 100_000 };
const JOBS: Shape = Shape { name: "jobs", bytes: 45_000 };
const WRITE_BEHIND: Shape = Shape { name: "write-behind", bytes: 70_000 };
const HOOKS: Shape = Shape { name: "hooks", bytes: 100_000 };
const MEMORY: Shape = Shape { name: "memory", bytes: 100_000 };

#[derive(Clone, Copy)]
struct Member {
    program: &'static str,
    budget: usize,
    is_confined: bool,
    callers: usize,
}

/// A child of this process's own cgroup.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(name: &str, limit: usize) -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let own = |marker| groups.lines().find_map(|line| Some(line.split_once(marker)?.1));
        let (parent, file) = match own(":memory:/") {
            Some(own) => (Path::new("/sys/fs/cgroup/memory").join(own), "memory.limit_in_bytes"),
            None => (Path::new("/sys/fs/cgroup").join(own("::/")?), "memory.max"),
        };
        let group = Self(parent.join(format!("gristmill-{}-{name}", std::process::id())));
        fs::create_dir(&group.0).ok()?;
        // Only the kernel's file system has the file already.
        fs::metadata(group.0.join(file)).ok()?;
        fs::write(group.0.join(file), limit.to_string()).ok()?;
        Some(group)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(self.0.join("cgroup.procs")).arg(program);
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        drop(fs::remove_dir(&self.0));
    }
}

impl Member {
    const SMALL: Self = Self { program: SYSTEM, budget: 64 * MIB, is_confined: true, callers: 32 };

    /// Fills `bytes` of memory with each shape, and continues until `active` grains stay. Checks the peak, and returns
    /// the output.
    async fn run(self, shapes: &[Shape], bytes: usize, active: usize) -> Option<String> {
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        static CONFINED: Mutex<()> = Mutex::new(());
        let name = format!("budget_{}", RUNS.fetch_add(1, Ordering::Relaxed));
        let server = Server::shared().await?;
        let limit = 2 * self.budget;
        let group = if self.is_confined { Cgroup::create(&name, limit) } else { None };

        let scans: Vec<_> = shapes.iter().map(|shape| format!("{}={}", shape.name, bytes / shape.bytes)).collect();
        let mut command = group.as_ref().map_or_else(|| Command::new(self.program), |it| it.command(self.program));
        command.arg(server.create(&name, "").await).arg(self.budget.to_string()).arg(active.to_string());
        command.arg(self.callers.to_string()).args(&scans);
        // Pages of the program that are not cached yet would count against the cgroup, which then thrashes.
        drop(fs::read(self.program).unwrap());
        let output = {
            // A member grows by a quarter of its budget in 100 ms, so another must not keep its check from the CPU.
            let _alone = self.is_confined.then(|| CONFINED.lock());
            command.output().unwrap()
        };
        assert!(output.status.success(), "{scans:?}: {output:?}");

        let output = String::from_utf8(output.stdout).unwrap();
        let peak = figure(&output, "peak ");
        let program = self.program.rsplit('/').next().unwrap();
        let place = if group.is_some() { "in a cgroup" } else { "without a cgroup" };
        println!("{program} {scans:?} {place}: the peak is {:.2} of the budget", peak as f64 / self.budget as f64);
        assert!(peak < limit, "{output}");
        Some(output)
    }

    /// Also checks that the member uses its budget, and has nothing to report.
    async fn holds(self, shape: Shape, times_the_budget: usize) {
        let active = self.budget / 5 / shape.bytes;
        let Some(output) = self.run(&[shape], times_the_budget * self.budget, active).await else { return };
        assert!(!output.contains("memory budget"), "{output}");
    }

    async fn holds_all_shapes(self) {
        let shapes = [TEXT, VALUES, JOBS, MAPS, WRITE_BEHIND, UNSTORED];
        for shape in shapes {
            self.holds(shape, 10).await;
        }
        self.run(&shapes, 2 * self.budget, 0).await;
    }
}

fn figure(output: &str, prefix: &str) -> usize {
    output.lines().find_map(|line| line.strip_prefix(prefix)).unwrap().parse().unwrap()
}

#[tokio::test]
async fn resident_memory_corrects_the_estimate() {
    Member { is_confined: false, ..Member::SMALL }.holds(UNSTORED, 3).await;
}

#[tokio::test]
async fn memory_that_cannot_be_freed_is_reported() {
    let member = Member { is_confined: false, budget: 128 * MIB, ..Member::SMALL };
    let Some(output) = member.run(&[MEMORY], member.budget / 4 * 7, 0).await else { return };
    assert_eq!(output.matches("memory that the budget does not free").count(), 1, "{output}");
}

#[tokio::test]
#[ignore = "drill"]
async fn values_and_jobs_stay_in_the_container() {
    Member { program: MIMALLOC, ..Member::SMALL }.holds(VALUES, 3).await;
    Member::SMALL.holds(JOBS, 3).await;
}

#[tokio::test]
#[ignore = "long"]
async fn queue_of_slow_hooks_stays_in_the_container() {
    let member = Member { budget: 128 * MIB, ..Member::SMALL };
    if Cgroup::create("trial", member.budget).is_none() {
        println!("skipped: the machine allows no cgroup");
        return;
    }
    member.run(&[HOOKS], 5 * member.budget, 0).await;
}

/// As after a failover, with the memory of the manifests.
#[tokio::test]
#[ignore = "long"]
async fn burst_of_callers_stays_in_the_container() {
    for program in [SYSTEM, MIMALLOC] {
        let member = Member { program, budget: 256 * MIB, callers: 1_000, ..Member::SMALL };
        member.run(&[VALUES], 3 * member.budget, 0).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn all_shapes_stay_in_the_container() {
    Member::SMALL.holds_all_shapes().await;
}

/// This is the smallest container that `docs/configuration.md` recommends for mimalloc.
#[tokio::test]
#[ignore = "long"]
async fn all_shapes_stay_in_the_container_with_mimalloc() {
    Member { program: MIMALLOC, budget: 128 * MIB, ..Member::SMALL }.holds_all_shapes().await;
}
