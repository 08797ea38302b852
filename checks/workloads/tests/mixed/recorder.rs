//! What grains and callers observe during a run. It is outside the members, so it survives their crashes.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_testkit::World;
use gristmill_testkit::internal::{Entry, Internals as _, ProcessId};

use crate::counts::Counts;

/// The service of all grains. Each feature records values of its own types.
#[derive(Clone)]
pub(crate) struct Recorder {
    pub(crate) world: World,
    pub(crate) counts: Counts,
    observations: Arc<Mutex<Observations>>,
}

#[derive(Default, Clone)]
pub(crate) struct Observations {
    by_type: BTreeMap<TypeId, Vec<Arc<dyn Any + Send + Sync>>>,
    moments: usize,
}

/// A recorded value.
#[derive(Clone)]
pub(crate) struct Observed<T> {
    pub(crate) at: Moment,
    /// `None` in a destructor of a process that has crashed.
    pub(crate) process: Option<ProcessId>,
    pub(crate) value: T,
}

/// A place in the total order of observations and entries of the simulation's history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    position: usize,
    sequence: usize,
    /// The simulated time, without jumps of the wall clock.
    pub(crate) time: Duration,
}

impl Recorder {
    pub(crate) fn new(world: World, counts: Counts) -> Self {
        Self { world, counts, observations: Arc::default() }
    }

    pub(crate) fn now(&self) -> Moment {
        let mut observations = self.observations.lock().unwrap();
        observations.moments += 1;
        Moment { position: self.world.position(), sequence: observations.moments, time: self.world.elapsed() }
    }

    pub(crate) fn record<T: Any + Send + Sync>(&self, value: T) {
        let observed = Arc::new(Observed { at: self.now(), process: self.world.process(), value });
        self.observations.lock().unwrap().by_type.entry(TypeId::of::<T>()).or_default().push(observed);
    }

    /// Also shows the value in the history of a failure.
    pub(crate) fn record_and_note<T: Any + Send + Sync + fmt::Debug>(&self, value: T) {
        self.world.note(format!("{value:?}"));
        self.record(value);
    }

    /// The number of matching values so far.
    pub(crate) fn recorded<T: Any>(&self, matches: impl Fn(&T) -> bool) -> usize {
        self.observations.lock().unwrap().of_type::<T>().filter(|observed| matches(observed)).count()
    }

    /// Copies of the values so far.
    pub(crate) fn values<T: Any + Clone>(&self) -> Vec<T> {
        self.observations.lock().unwrap().of_type::<T>().map(|observed| observed.value.clone()).collect()
    }

    pub(crate) fn observations(&self) -> Observations {
        self.observations.lock().unwrap().clone()
    }
}

impl Observations {
    pub(crate) fn of_type<T: Any>(&self) -> impl DoubleEndedIterator<Item = &Observed<T>> + Clone {
        let all = self.by_type.get(&TypeId::of::<T>()).map_or(&[][..], Vec::as_slice);
        all.iter().map(|observed| observed.downcast_ref().unwrap())
    }
}

impl<T> Deref for Observed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: fmt::Debug> fmt::Debug for Observed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {:?}", self.value, self.at)
    }
}

impl Moment {
    pub(crate) const fn of_entry(position: usize, entry: &Entry) -> Self {
        Self { position, sequence: usize::MAX, time: entry.at }
    }

    /// A time between the entry at `position` and the previous one.
    pub(crate) const fn before_entry(position: usize, time: Duration) -> Self {
        Self { position, sequence: 0, time }
    }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}s", self.time.as_secs_f64())
    }
}
