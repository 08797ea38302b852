//! The grain of the workload that writes behind and has hooks. Each of its turns appends a line to its state.

use std::time::Duration;

use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::history::Names;
use crate::messages::View;
use crate::trace::{self, Event};

/// Most diaries have unsaved changes at any time, and yet many activations last until a flush is due.
const WRITE_BEHIND_DELAY: Duration = Duration::from_secs(2);

/// A diary becomes idle now and then.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// A forced stop excuses a loss, so a handover that hangs must not end in one. `deactivate` has its own limit.
const DEACTIVATION_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Diary {
    pub(crate) lines: Vec<Line>,
}

/// Receives the durable calls of one diary.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Register {
    pub(crate) lines: Vec<Line>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Line {
    /// Identifies the activation.
    pub(crate) epoch: u64,
    pub(crate) source: Source,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Source {
    OnActivate,
    /// The id of an operation, and how it writes.
    Change(u64, Mode),
    OnDeactivate,
}

/// Every mode but the first is stored before its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Mode {
    Behind,
    /// A method without `write_behind`.
    Plain,
    /// The write-behind method, with an idempotency key.
    Keyed,
    /// The write-behind method, with a durable call.
    Sending,
}

pub(crate) fn kinds() -> [Kind; 2] {
    let diary = Kind::of::<Diary>()
        .write_behind_delay(WRITE_BEHIND_DELAY)
        .idle_after(IDLE_AFTER)
        .deactivation_timeout(DEACTIVATION_TIMEOUT);
    [diary, Kind::of::<Register>()]
}

#[gristmill::grain]
impl Diary {
    #[call(on_activate)]
    fn open(&mut self, turn: &Turn<Self>) {
        self.append(turn, Source::OnActivate);
    }

    #[call(on_deactivate)]
    fn close(&mut self, turn: &Turn<Self>) {
        self.append(turn, Source::OnDeactivate);
    }

    #[call(write_behind)]
    pub(crate) fn write(&mut self, turn: &Turn<Self>, operation: u64, mode: Mode) -> View {
        self.append(turn, Source::Change(operation, mode))
    }

    pub(crate) fn save(&mut self, turn: &Turn<Self>, operation: u64) -> View {
        self.append(turn, Source::Change(operation, Mode::Plain))
    }
}

impl Diary {
    fn append(&mut self, turn: &Turn<Self>, source: Source) -> View {
        let line = Line { epoch: turn.epoch().get(), source };
        let event = Event::Turn { grain: turn.name().into(), line, previous: self.lines.last().copied() };
        trace::record(turn.cluster(), event);
        if line.is_change() || Names::has_writing_hooks(turn.name()) {
            self.lines.push(line);
            if line.is_sent() {
                turn.send(RegisterClient::new(turn, Names::register_of(turn.name())).add(line));
            }
        }
        View { epoch: line.epoch, ..View::default() }
    }
}

#[gristmill::grain]
impl Register {
    pub(crate) fn add(&mut self, line: Line) {
        self.lines.push(line);
    }
}

impl Line {
    pub(crate) const fn is_change(&self) -> bool {
        matches!(self.source, Source::Change(..))
    }

    pub(crate) const fn is_behind(&self) -> bool {
        matches!(self.source, Source::Change(_, Mode::Behind))
    }

    /// Whether the turn that appends this line also sends it to the register.
    pub(crate) const fn is_sent(&self) -> bool {
        matches!(self.source, Source::OnActivate | Source::OnDeactivate | Source::Change(_, Mode::Sending))
    }
}
