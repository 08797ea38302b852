//! Tests and nodes as child processes, and clusters of nodes.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::wait::Wait;

/// Only a failing test waits this long.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const WAIT: Wait = Wait::up_to(WAIT_TIMEOUT).every(Duration::from_millis(25));

/// A command that runs the calling test again. Call it on the test's own thread, which has the name of the test.
pub fn this_test() -> Command {
    test_named(std::thread::current().name().unwrap())
}

/// A command that runs one test of this binary, even a drill. The harness captures its output unless the caller adds
/// `--nocapture`.
pub fn test_named(path: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([path, "--exact", "--include-ignored"]);
    command
}

/// A child process that does not outlive its test.
pub struct KilledOnDrop(pub Child);

impl KilledOnDrop {
    /// The child's stdin is a pipe, so it can notice that this process has ended or waits for it.
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.stdin(Stdio::piped()).spawn().unwrap())
    }

    /// Takes the child's stdout, which must be piped.
    pub fn lines(&mut self) -> impl Iterator<Item = String> + use<> {
        BufReader::new(self.0.stdout.take().unwrap()).lines().map(Result::unwrap)
    }

    pub fn kill(&mut self) {
        // The process may already have exited.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A node process. Dropping it kills the process, and prints its output if the test is failing.
pub struct Node {
    child: Mutex<Child>,
    stdin: Mutex<ChildStdin>,
    output: Arc<Output>,
    last_tag: AtomicU64,
}

#[derive(Default)]
struct Output {
    lines: Mutex<Vec<String>>,
    changed: Condvar,
}

impl Node {
    /// Runs a command, and does not wait for its node to join.
    pub fn launch(mut command: Command, flags: &[&str]) -> Self {
        command.args(flags).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the node's program starts");
        let output = Arc::<Output>::default();
        collect(child.stdout.take().unwrap(), Arc::clone(&output), "");
        collect(child.stderr.take().unwrap(), Arc::clone(&output), "stderr: ");
        let stdin = Mutex::new(child.stdin.take().unwrap());
        Self { child: Mutex::new(child), stdin, output, last_tag: AtomicU64::new(0) }
    }

    /// Waits until the node has joined, and returns its address and member id.
    fn started(&self) -> (String, String) {
        self.line("it has joined", |line| {
            assert!(!line.starts_with("* failed"), "{line}");
            let (address, id) = line.strip_prefix("* started ")?.split_once(' ')?;
            Some((address.to_owned(), id.to_owned()))
        })
    }

    /// Waits until the node has joined, and returns its address.
    pub fn address(&self) -> String {
        self.started().0
    }

    /// Waits until the node has joined, and returns its first member id.
    pub fn id(&self) -> String {
        self.started().1
    }

    /// Sends a command, and returns its tag.
    pub fn tell(&self, command: &str) -> u64 {
        let tag = self.last_tag.fetch_add(1, Ordering::Relaxed);
        writeln!(self.stdin.lock().unwrap(), "{tag} {command}").expect("stdin is open");
        tag
    }

    /// Sends a command and waits for the response.
    pub fn ask(&self, command: &str) -> Result<String, String> {
        let tag = self.tell(command);
        let ok = format!("{tag} ok ");
        let error = format!("{tag} err ");
        self.line(command, |line| {
            let answer = line.strip_prefix(&ok).map(|answer| Ok(answer.to_owned()));
            answer.or_else(|| line.strip_prefix(&error).map(|error| Err(error.to_owned())))
        })
    }

    /// Repeats a command until the response meets the condition.
    pub fn eventually(&self, command: &str, condition: impl Fn(&str) -> bool) {
        drop(
            WAIT.value_blocking(|| (command, self.ask(command)), |(_, answer)| answer.as_deref().is_ok_and(&condition)),
        );
    }

    /// Waits until the node has printed an event with this prefix.
    pub fn event(&self, beginning: &str) {
        let beginning = format!("* event {beginning}");
        self.line(&beginning, |line| line.starts_with(&beginning).then_some(()));
    }

    /// Waits until the node has printed this line.
    pub fn expect_line(&self, line: &str) {
        self.line(line, |said| (said == line).then_some(()));
    }

    /// Waits until this line is the latest one that starts with its first word.
    pub fn expect_last_line(&self, line: &str) {
        let word = line.split(' ').next().unwrap();
        let is_last = || self.lines().iter().rfind(|said| said.starts_with(word)).is_some_and(|last| last == line);
        WAIT.until_blocking(&format!("the last line is {line}"), is_last);
    }

    /// The exit code if the process has exited, or -1 if a signal ended it.
    pub fn ended(&self) -> Option<i32> {
        let status = self.child.lock().unwrap().try_wait().expect("its status is known");
        status.map(|status| status.code().unwrap_or(-1))
    }

    /// The output so far.
    pub fn lines(&self) -> Vec<String> {
        self.output.lines.lock().unwrap().clone()
    }

    /// The first line so far that has this prefix.
    pub fn printed(&self, prefix: &str) -> Option<String> {
        self.output.lines.lock().unwrap().iter().find(|line| line.starts_with(prefix)).cloned()
    }

    /// Waits for the first line, past or future, for which `pick` returns a value.
    fn line<T>(&self, what: &str, mut pick: impl FnMut(&str) -> Option<T>) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut lines = self.output.lines.lock().unwrap();
        let mut scanned = 0;
        loop {
            if let Some(found) = lines[scanned..].iter().find_map(|line| pick(line)) {
                return found;
            }
            scanned = lines.len();
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                drop(lines);
                panic!("timed out waiting until {what}");
            }
            lines = self.output.changed.wait_timeout(lines, left).unwrap().0;
        }
    }

    /// Kills the process with `SIGKILL`.
    pub fn kill(&self) {
        let mut child = self.child.lock().unwrap();
        child.kill().expect("it runs");
        child.wait().expect("it ends");
    }

    pub fn process_id(&self) -> u32 {
        self.child.lock().unwrap().id()
    }

    /// Sends the named signal to the process.
    pub fn signal(&self, signal: &str) {
        let id = self.process_id().to_string();
        assert!(Command::new("kill").args([&format!("-{signal}"), &id]).status().unwrap().success());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let child = self.child.get_mut().unwrap_or_else(PoisonError::into_inner);
        // The process may already have exited.
        drop(child.kill());
        drop(child.wait());
        if std::thread::panicking() {
            let lines = self.output.lines.lock().unwrap_or_else(PoisonError::into_inner);
            // Omit the responses to commands.
            let output: Vec<_> =
                lines.iter().filter(|line| line.starts_with(['*', 's', 'm', 'e'])).map(String::as_str).collect();
            eprintln!("--- node {}\n{}", child.id(), output.join("\n"));
        }
    }
}

fn collect(from: impl Read + Send + 'static, output: Arc<Output>, prefix: &'static str) {
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            output.lines.lock().unwrap().push(format!("{prefix}{line}"));
            output.changed.notify_all();
        }
    });
}

/// Waits until each node's topology consists of exactly these nodes.
pub fn agree(nodes: &[&Node]) {
    let mut members: Vec<String> = nodes.iter().map(|node| format!("{}={}", node.address(), node.id())).collect();
    members.sort_unstable();
    let members = members.join(" ");
    nodes.iter().for_each(|node| node.eventually("topology", |seen| seen == members));
}

/// Waits until the members count each other as settled, which the guarantees for partitions require.
pub fn settle(nodes: &[&Node]) {
    let all = nodes.len().to_string();
    nodes.iter().for_each(|node| node.eventually("settled", |settled| settled == all));
}

/// Identities that `owner` owns, according to `asked`.
pub fn grains_of(owner: &Node, asked: &Node, count: usize) -> Vec<String> {
    let address = owner.address();
    let owned = |grain: &String| asked.ask(&format!("where {grain}")).unwrap() == address;
    let grains: Vec<_> = (0..10_000).map(|number| format!("grain-{number}")).filter(owned).take(count).collect();
    assert_eq!(grains.len(), count);
    grains
}

/// Asserts that none of these nodes saw another as dead, fenced itself, or wrote to stderr.
pub fn assert_none_died(nodes: &[&Node]) {
    let addresses: Vec<String> = nodes.iter().map(|node| format!(" {} ", node.address())).collect();
    let dies = |line: &String| line.ends_with(" dead") && addresses.iter().any(|address| line.contains(address));
    let death = |node: &&Node| {
        node.lines()
            .into_iter()
            .find(dies)
            .or_else(|| node.printed("* event Fenced"))
            .or_else(|| node.printed("stderr:"))
    };
    let deaths: Vec<_> = nodes.iter().filter_map(death).collect();
    assert!(deaths.is_empty(), "{deaths:?}");
}
