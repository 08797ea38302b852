//! Runs the same program as a child process, and reads its output.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::Failure;

/// Much longer than any step of an example takes.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The child process. It exits when its stdin is closed, and is killed when this handle is dropped.
pub(crate) struct ChildProcess {
    process: Child,
    stdin: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl ChildProcess {
    pub(crate) fn start(arguments: &[&str]) -> Result<Self, Failure> {
        let mut process = Command::new(std::env::current_exe()?)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (stdin, stdout) =
            process.stdin.take().zip(process.stdout.take()).ok_or("the child process has no pipes")?;
        Ok(Self { process, stdin, lines: BufReader::new(stdout).lines() })
    }

    /// Prints the child's output until a line contains `text`, and returns that line.
    pub(crate) async fn wait_for(&mut self, text: &str) -> Result<String, Failure> {
        let found = async {
            while let Some(line) = self.lines.next_line().await? {
                println!("    child | {line}");
                if line.contains(text) {
                    return Ok(line);
                }
            }
            Err(format!("the child process exited before it printed {text:?}").into())
        };
        tokio::time::timeout(TIMEOUT, found).await.map_err(|_| format!("the child process never printed {text:?}"))?
    }

    /// Closes the child's stdin, prints its remaining output, and waits for it to exit.
    pub(crate) async fn stop(self) -> Result<(), Failure> {
        let Self { mut process, stdin, mut lines } = self;
        drop(stdin);
        while let Some(line) = lines.next_line().await? {
            println!("    child | {line}");
        }
        let status = tokio::time::timeout(TIMEOUT, process.wait()).await.map_err(|_| "the child process hangs")??;
        if status.success() { Ok(()) } else { Err(format!("the child process failed: {status}").into()) }
    }
}

/// Waits until the parent process closes stdin or exits.
pub(crate) async fn end_of_stdin() {
    let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
}
