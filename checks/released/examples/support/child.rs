//! A second process of the same program, and the lines that it prints.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::Failure;

/// Far above what any step of an example takes.
const PATIENCE: Duration = Duration::from_secs(20);

/// The other process. It ends with its stdin, and is killed when this is dropped.
pub(crate) struct Other {
    process: Child,
    stdin: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Other {
    pub(crate) fn start(arguments: &[&str]) -> Result<Self, Failure> {
        let mut process = Command::new(std::env::current_exe()?)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (stdin, stdout) = process.stdin.take().zip(process.stdout.take()).ok_or("a child without pipes")?;
        Ok(Self { process, stdin, lines: BufReader::new(stdout).lines() })
    }

    /// Prints its lines until one contains `text`, and returns that one.
    pub(crate) async fn says(&mut self, text: &str) -> Result<String, Failure> {
        let said = async {
            while let Some(line) = self.lines.next_line().await? {
                println!("    other process | {line}");
                if line.contains(text) {
                    return Ok(line);
                }
            }
            Err(format!("the other process ended before it said {text:?}").into())
        };
        tokio::time::timeout(PATIENCE, said).await.map_err(|_| format!("the other process never said {text:?}"))?
    }

    /// Closes its stdin, prints its last lines, and waits for its end.
    pub(crate) async fn end(self) -> Result<(), Failure> {
        let Self { mut process, stdin, mut lines } = self;
        drop(stdin);
        while let Some(line) = lines.next_line().await? {
            println!("    other process | {line}");
        }
        let status = tokio::time::timeout(PATIENCE, process.wait()).await.map_err(|_| "the other process hangs")??;
        if status.success() { Ok(()) } else { Err(format!("the other process failed: {status}").into()) }
    }
}

/// Waits until the first process closes stdin, or has ended.
pub(crate) async fn end_of_stdin() {
    let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
}
