//! Calls from every member, and their invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use gristmill::{ClusterContext, Kind};
use gristmill_testkit::internal::{Host, Internals, ProcessId};
use gristmill_testkit::{Probe, Said, Say, World};
use tokio::time::sleep;

pub(crate) const GRAINS: usize = 50;
const CALL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct Load {
    world: World,
    members: usize,
    pub(crate) call_interval: Duration,
    probe: Probe,
    calls: Arc<Mutex<Calls>>,
}

#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) answers: Vec<Answer>,
    pub(crate) errors: Vec<String>,
    is_stopped: bool,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Answer {
    pub(crate) at: Duration,
    pub(crate) grain: usize,
    pub(crate) said: Said,
    caller: ProcessId,
}

impl Load {
    pub(crate) fn new(world: &World, members: usize) -> Self {
        Self { world: world.clone(), members, call_interval: CALL_INTERVAL, probe: Probe::new(), calls: Arc::default() }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.probe.kind("test")
    }

    pub(crate) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap()
    }

    pub(crate) fn start(&self) {
        for member in 0..self.members {
            tokio::spawn(self.clone().call_from_each_process(member));
        }
    }

    /// Gives the calls in flight a second to finish.
    pub(crate) async fn stop(&self) {
        self.calls().is_stopped = true;
        sleep(Duration::from_secs(1)).await;
    }

    /// FT-7: each grain was called, and never had two activations at once.
    pub(crate) fn no_grain_was_active_twice(&self) {
        for grain in 0..GRAINS {
            assert_eq!(self.probe.most_alive(("test", grain.to_string())), 1, "activations of grain {grain} at once");
        }
    }

    async fn call_from_each_process(self, member: usize) {
        let caller = |load: Self| move |context| load.call(context, member + 1);
        while self.world.spawn_on(member, caller(self.clone())).await.is_err() {
            sleep(CALL_INTERVAL).await;
        }
    }

    /// Each member iterates over the same grains with its own stride.
    async fn call(self, context: ClusterContext, stride: usize) {
        let caller = self.world.process().unwrap();
        let mut grain = 0;
        while !self.calls().is_stopped {
            grain = (grain + stride) % GRAINS;
            match context.request(("test", grain.to_string()), Say::new("hello")).await {
                Ok(said) => self.calls().answers.push(Answer { at: self.world.elapsed(), grain, said, caller }),
                Err(error) => self.calls().errors.push(error.to_string()),
            }
            sleep(self.call_interval).await;
        }
    }
}

impl Calls {
    /// FT-9: no activation answers two calls with the same turn, nor a caller's later call with an earlier turn.
    pub(crate) fn repeated_turn(&self) -> Option<&Answer> {
        let mut turns = BTreeSet::new();
        let mut last = BTreeMap::new();
        for answer in &self.answers {
            let Said { member, activation, turn, .. } = &answer.said;
            let is_later = last.insert((answer.caller, member, activation), turn).is_none_or(|last| last < turn);
            if !is_later || !turns.insert((member, activation, turn)) {
                return Some(answer);
            }
        }
        None
    }
}

#[test]
fn duplicate_reply_is_detected() {
    let answer = |member, turn| Answer {
        at: Duration::ZERO,
        grain: 0,
        said: Said { turn, ..Said::default() },
        caller: ProcessId { host: Host::Member(member), restarts: 0 },
    };
    let repeats = |answers| Calls { answers, ..Calls::default() }.repeated_turn().is_some();
    assert!(!repeats(vec![answer(0, 1), answer(0, 2)]));
    assert!(repeats(vec![answer(0, 1), answer(1, 1)]));
    assert!(repeats(vec![answer(0, 2), answer(0, 1)]));
}
