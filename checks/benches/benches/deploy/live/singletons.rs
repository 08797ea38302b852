//! Singletons, which nothing calls. Each has a file with a line for every activation and deactivation.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use gristmill::{Kind, Turn};

use crate::files::append;
use crate::node::TIMEOUT;
use crate::report::{check, row};

const NAMES: [&str; 4] = ["north", "east", "south", "west"];

/// The line of a deactivation. That of an activation is the path of its build.
const DEACTIVATED: &str = "deactivated";

pub(super) fn kind(directory: &Path) -> Kind {
    NAMES.into_iter().fold(Kind::with::<Dispatcher>(Histories(directory.to_owned())), Kind::singleton)
}

/// Waits until all singletons are active.
pub(crate) fn await_singletons(directory: &Path) {
    let histories = Histories(directory.to_owned());
    let deadline = Instant::now() + TIMEOUT;
    for name in NAMES {
        while histories.read(name).last().is_none_or(|line| line == DEACTIVATED) {
            assert!(Instant::now() < deadline, "the singleton {name} was not activated");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Checks the histories of the singletons.
pub(crate) fn audit_singletons(case: &str, directory: &Path, builds: usize) {
    let histories = Histories(directory.to_owned());
    let mut activations = 0;
    let mut overlaps = 0;
    let mut hosting_builds = BTreeSet::new();
    for name in NAMES {
        let mut history = histories.read(name);
        overlaps += history.windows(2).filter(|pair| pair.iter().all(|line| line != DEACTIVATED)).count();
        history.retain(|line| line != DEACTIVATED);
        activations += history.len();
        hosting_builds.extend(history);
    }
    row(case, "activations of singletons", activations, "");
    check(case, "activations of singletons that overlapped", overlaps, 0);
    check(case, "builds that hosted a singleton", hosting_builds.len(), builds);
}

/// The directory with the files.
struct Histories(PathBuf);

impl Histories {
    fn file(&self, name: &str) -> PathBuf {
        self.0.join(format!("singleton-{name}"))
    }

    fn read(&self, name: &str) -> Vec<String> {
        std::fs::read_to_string(self.file(name)).unwrap_or_default().lines().map(str::to_owned).collect()
    }
}

#[derive(Default, Clone)]
struct Dispatcher;

#[gristmill::grain(memory)]
impl Dispatcher {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>, histories: &Histories) {
        append(&histories.file(turn.name()), std::env::current_exe().unwrap().display());
    }

    #[call(on_deactivate)]
    fn stop(&mut self, turn: &Turn<Self>, histories: &Histories) {
        append(&histories.file(turn.name()), DEACTIVATED);
    }
}
