//! Counts the user-space instructions and the allocations of a child process with Valgrind's callgrind.
//!
//! With `KEEP_PROFILES=1`, the profiles stay in the temporary directory, for `callgrind_annotate`.

use std::hint::black_box;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

/// What a process has done while it was counted.
#[derive(Debug)]
pub struct Profile(String);

/// The calls from one place of a function to another function.
struct Calls<'a> {
    caller: &'a str,
    callee: &'a str,
    count: f64,
    instructions: f64,
}

/// Returns whether Valgrind is installed.
#[must_use]
pub fn is_installed() -> bool {
    Command::new("valgrind").arg("--version").output().is_ok()
}

/// Runs this program with an argument, and returns what it has done while it awaited [`count`].
#[must_use]
pub fn run(argument: &str) -> Profile {
    let mut child = valgrind(&format!("--dump-before={}::dump", module_path!())).arg(argument).spawn().unwrap();
    assert!(child.wait().unwrap().success(), "{argument} has failed");
    let process = child.id();
    for uncounted in [format!("{process}.1"), process.to_string()] {
        fs::remove_file(path(&uncounted)).unwrap();
    }
    Profile::read(&format!("{process}.2"))
}

/// Marks the work that [`run`] counts, on all threads. A process calls this once.
pub async fn count(work: impl Future<Output = ()>) {
    dump();
    work.await;
    dump();
}

/// callgrind begins a new profile when this function is called.
#[inline(never)]
fn dump() {
    // The linker could merge an empty function with another one.
    black_box(module_path!());
}

/// Returns a command that runs this program, and counts nothing before [`start`].
pub(crate) fn paused() -> Command {
    valgrind("--instr-atstart=no")
}

/// Starts to count in a process from [`OtherProcess::start_counted`](crate::OtherProcess::start_counted).
pub fn start(process: u32) {
    send(process, "instrumentation on");
}

/// Returns what a process has done since [`start`].
#[must_use]
pub fn finish(process: u32) -> Profile {
    send(process, "dump");
    // callgrind has created this file for the end of the process, which is killed instead.
    drop(fs::remove_file(path(&process.to_string())));
    Profile::read(&format!("{process}.1"))
}

impl Profile {
    /// Returns the instructions of all threads.
    #[must_use]
    pub fn instructions(&self) -> f64 {
        self.0.lines().rev().find_map(|line| line.strip_prefix("totals: ")).map(|total| number(total, 0)).unwrap()
    }

    /// Returns the instructions within the functions whose path ends in this way, including their callees.
    #[must_use]
    pub fn instructions_in(&self, function: &str) -> f64 {
        self.total(|calls| calls.callee.ends_with(function).then_some(calls.instructions))
    }

    /// Returns the allocations and reallocations of a program that uses mimalloc.
    #[must_use]
    pub fn allocations(&self) -> f64 {
        let is_mimalloc = |function: &str| function.trim_start_matches('_').starts_with("mi_");
        let allocates = |calls: &Calls<'_>| is_mimalloc(calls.callee) && calls.callee.contains("alloc");
        self.total(|calls| (allocates(calls) && !is_mimalloc(calls.caller)).then_some(calls.count))
    }

    fn total(&self, of: impl Fn(&Calls<'_>) -> Option<f64>) -> f64 {
        let total = self.calls().iter().filter_map(of).sum();
        assert!(total > 0.0, "the profile has no such calls: the function may have been inlined or renamed");
        total
    }

    fn read(suffix: &str) -> Self {
        let path = path(suffix);
        let text = fs::read_to_string(&path).unwrap();
        if env::var_os("KEEP_PROFILES").is_some() {
            eprintln!("profile: {}", path.display());
        } else {
            fs::remove_file(path).unwrap();
        }
        Self(text)
    }

    /// A `calls` line follows the names of the caller and the callee. The next line has a position and the cost.
    fn calls(&self) -> Vec<Calls<'_>> {
        let mut all = Vec::new();
        let mut caller = "";
        let mut callee = "";
        let mut lines = self.0.lines();
        while let Some(line) = lines.next() {
            match line.split_once('=') {
                Some(("fn", name)) => caller = name,
                Some(("cfn", name)) => callee = name,
                Some(("calls", count)) => {
                    let instructions = number(lines.next().unwrap(), 1);
                    all.push(Calls { caller, callee, count: number(count, 0), instructions });
                }
                _ => {}
            }
        }
        all
    }
}

/// Parses one of the numbers in a line. A cost of zero may be left out.
fn number(line: &str, index: usize) -> f64 {
    line.split_whitespace().nth(index).map_or(0.0, |number| number.parse().unwrap())
}

fn valgrind(option: &str) -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--quiet", "--fair-sched=yes", "--compress-strings=no", option]);
    command.arg(format!("--callgrind-out-file={}", path("%p").display()));
    command.arg(env::current_exe().unwrap());
    command
}

fn path(suffix: &str) -> PathBuf {
    env::temp_dir().join(format!("gristmill-callgrind.{suffix}"))
}

fn send(process: u32, request: &str) {
    let mut vgdb = Command::new("vgdb");
    vgdb.arg(format!("--pid={process}")).args(request.split(' ')).stdout(Stdio::null());
    let output = vgdb.output().unwrap();
    assert!(output.status.success(), "vgdb has failed: {}", String::from_utf8_lossy(&output.stderr));
}
