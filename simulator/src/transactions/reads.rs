//! Tracks the states of an activation of a struct grain, and checks the rules for its snapshots and reads. It shares no
//! logic with the state machines.

use super::oracle::{Checked, Oracle, rule};

/// The state in the memory of an activation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct State {
    /// The stored part: the number of turns since the grain was created.
    pub(super) count: u64,
    /// The last turn of the activation that changed the stored part.
    pub(super) last_turn: Option<usize>,
    /// The part that is not stored: the number of the activation's method run that left this state. Always 0 for a
    /// trait grain.
    pub(super) revision: usize,
}

/// What had happened in an activation when a read arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Arrival {
    /// The latest revision whose turn was answered.
    answered: usize,
    /// The last turn that the backend had applied.
    visible: Option<usize>,
    commits: u64,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The state from which the next turn must start.
    pub(super) current: State,
    /// The earlier states that were not rolled back, oldest first.
    earlier: Vec<State>,
    /// The latest state whose turn was answered.
    pub(super) answered: State,
    revisions: usize,
    /// The number of commits that have ended.
    pub(super) commits: u64,
    /// The number of reads that wait for a verdict of the machine.
    pub(super) waiting: usize,
}

impl Arrival {
    /// A commit that is applied after its activation has looked for it may be missed.
    pub(super) const fn before_late_commit(self) -> Self {
        Self { visible: None, ..self }
    }
}

impl History {
    pub(super) fn new(loaded: State) -> Self {
        Self { current: loaded, answered: loaded, ..Self::default() }
    }

    /// Checks the state from which a turn starts.
    pub(super) fn begins(&self, state: State) -> Checked {
        rule(state == self.current, "R6", || format!("a turn starts from {state:?} instead of {:?}", self.current))
    }

    /// Records that a method has left this state, and returns it with its revision.
    pub(super) fn ended(&mut self, state: State, has_succeeded: bool) -> State {
        self.revisions += 1;
        let state = State { revision: self.revisions, ..state };
        if has_succeeded {
            self.earlier.push(std::mem::replace(&mut self.current, state));
        }
        state
    }

    /// Records that the database has rejected a statement of the last turn, and returns the state of that turn.
    pub(super) fn rejected(&mut self) -> State {
        std::mem::replace(&mut self.current, self.earlier.pop().unwrap_or_default())
    }

    /// Checks that the state after a failed commit has every turn that is answered or stored, and no other.
    pub(super) fn recovered(&mut self, kept: State, oracle: &mut Oracle) -> Checked {
        let is_known = self.states().any(|state| *state == kept);
        let is_stored = kept.last_turn.is_none_or(|turn| oracle.turns[turn].is_stored);
        let holds = is_known && is_stored && kept.revision >= self.answered.revision;
        rule(holds, "R6", || format!("a recovery has kept {kept:?} after {:?}", self.answered))?;
        while self.current != kept {
            if let Some(turn) = self.rejected().last_turn.filter(|turn| Some(*turn) != kept.last_turn) {
                oracle.denied(turn)?;
            }
        }
        Ok(())
    }

    /// Records that the turn which left this state was answered.
    pub(super) const fn confirmed(&mut self, state: State) {
        if state.revision > self.answered.revision {
            self.answered = state;
        }
    }

    pub(super) fn arrives(&self, oracle: &Oracle) -> Arrival {
        let visible = self.states().filter_map(|state| state.last_turn).find(|turn| oracle.turns[*turn].is_stored);
        Arrival { answered: self.answered.revision, visible, commits: self.commits }
    }

    /// Checks the state on which a read runs.
    pub(super) fn read(&self, state: State, arrival: Arrival, oracle: &Oracle) -> Checked {
        rule(self.states().any(|other| *other == state), "R1", || format!("a read found the rolled back {state:?}"))?;
        let turn = state.last_turn.map(|turn| &oracle.turns[turn]);
        rule(turn.is_none_or(|turn| turn.is_stored && !turn.deletes), "R1", || {
            format!("a read found {state:?}, which is not stored: {turn:?}")
        })?;
        let missed = || format!("a read found {state:?} after {arrival:?}");
        rule(state.revision >= arrival.answered, "R2", missed)?;
        rule(state.last_turn >= arrival.visible, "R3", missed)
    }

    /// Checks the wait of a read that gets a verdict. The commits of all its attempts on this activation count.
    pub(super) fn waited(&self, arrival: Arrival) -> Checked {
        let commits = self.commits - arrival.commits;
        rule(commits <= 2, "R4", || format!("a read has waited for {commits} commits"))
    }

    /// Checks an activation that has no pending commit. `has_queued_read` tells whether its mailbox holds a read.
    pub(super) fn settled(&self, has_queued_read: bool) -> Checked {
        rule(self.waiting == 0 && !has_queued_read, "R5", || "a read waits although no commit is pending".into())
    }

    /// The states that were not rolled back, newest first.
    fn states(&self) -> impl Iterator<Item = &State> {
        [&self.current].into_iter().chain(self.earlier.iter().rev())
    }
}
