//! What the processes record about their turns and calls, one line each.

use std::fmt;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Nanoseconds on the machine's monotonic clock, which all its processes share.
pub type Time = u64;

#[derive(Debug, Default)]
pub struct History {
    pub turns: Vec<Turn>,
    pub calls: Vec<Call>,
}

/// The beginning of a turn or of `on_activate`.
#[derive(Debug, Clone, PartialEq)]
pub struct Turn {
    pub grain: String,
    pub activation: String,
    pub began: Time,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    pub operation: Operation,
    pub grain: String,
    /// Also the entry that a write appends.
    pub began: Time,
    pub ended: Time,
    /// The length of the journal, which is zero for a ping, or the error.
    pub outcome: Result<u64, String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Operation {
    /// Appends to a persistent journal.
    Write,
    /// Reads a journal from the memory of its activation.
    Read,
    /// Calls a grain that uses no storage.
    Ping,
}

impl History {
    /// Parses the output of processes, and ignores the lines that are not part of the history.
    pub fn parse(lines: impl IntoIterator<Item = String>) -> Self {
        let mut history = Self::default();
        for line in lines {
            match line.splitn(7, ' ').collect::<Vec<_>>()[..] {
                ["turn", grain, activation, began] => history.turns.push(Turn {
                    grain: grain.into(),
                    activation: activation.into(),
                    began: began.parse().unwrap(),
                }),
                ["call", operation, grain, began, ended, status, result] => history.calls.push(Call {
                    operation: Operation::parse(operation),
                    grain: grain.into(),
                    began: began.parse().unwrap(),
                    ended: ended.parse().unwrap(),
                    outcome: if status == "ok" { Ok(result.parse().unwrap()) } else { Err(result.into()) },
                }),
                _ => {}
            }
        }
        history
    }
}

impl Operation {
    pub const ALL: [Self; 3] = [Self::Write, Self::Read, Self::Ping];

    pub fn parse(name: &str) -> Self {
        Self::ALL.into_iter().find(|operation| format!("{operation:?}") == name).unwrap()
    }
}

impl fmt::Display for Turn {
    fn fmt(&self, line: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(line, "turn {} {} {}", self.grain, self.activation, self.began)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, line: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(line, "call {:?} {} {} {} ", self.operation, self.grain, self.began, self.ended)?;
        match &self.outcome {
            Ok(length) => write!(line, "ok {length}"),
            Err(error) => write!(line, "err {error}"),
        }
    }
}

pub fn now() -> Time {
    // Only the `Debug` format reveals the value of an `Instant`: `Instant { tv_sec: 1, tv_nsec: 2 }`.
    static ORIGIN: LazyLock<(Instant, Duration)> = LazyLock::new(|| {
        let origin = Instant::now();
        let text = format!("{origin:?}");
        let numbers: Vec<u32> = text.split([' ', ',']).filter_map(|word| word.parse().ok()).collect();
        let [seconds, nanoseconds] = numbers[..] else { panic!("cannot read the monotonic clock from {text}") };
        (origin, Duration::new(seconds.into(), nanoseconds))
    });
    (ORIGIN.1 + ORIGIN.0.elapsed()).as_nanos().try_into().unwrap()
}
