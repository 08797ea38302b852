//! The load generators.
//!
//! The open loop shares the CPU with the system that it measures. It skips an arrival that it cannot spawn in time, or
//! that would exceed `IN_FLIGHT`. A skipped arrival counts neither as offered nor as failed. A spawned call that waits
//! for a busy runtime does count, or else the generator would shed load on behalf of the system.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all};
use gristmill_benches::setting;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::DEADLINE;
use crate::tally::{Outcome, Sample, Tally};

/// At high rates, the generator wakes once for all arrivals of this interval.
const TICK: Duration = Duration::from_micros(500);
const MAX_LAG: Duration = Duration::from_millis(250);

/// Makes one call.
pub(crate) type Caller = Arc<dyn Fn() -> BoxFuture<'static, Outcome> + Send + Sync>;

/// Holds a sender while arrivals are counted. Its channel has at most one sample for each of them.
type Recorder = Mutex<Option<UnboundedSender<Sample>>>;

/// Poisson arrivals, until this is dropped.
pub(crate) struct OpenLoop(Arc<Recorder>);

impl OpenLoop {
    pub(crate) fn start(per_second: f64, caller: Caller) -> Self {
        assert!(per_second > 0.0, "the measured capacity is zero");
        let recorder = Arc::default();
        let weak = Arc::downgrade(&recorder);
        let runtime = Handle::current();
        std::thread::spawn(move || generate(per_second, &caller, &weak, &runtime));
        Self(recorder)
    }

    /// Counts the calls that arrive during `window`. The load continues until the last of them has ended.
    pub(crate) async fn measure(self, window: impl Future<Output = ()>) -> Tally {
        let (sender, mut receiver) = unbounded_channel();
        let began = Instant::now();
        *self.0.lock().unwrap() = Some(sender);
        window.await;
        *self.0.lock().unwrap() = None;
        let duration = began.elapsed();
        let mut samples = Vec::new();
        while receiver.recv_many(&mut samples, usize::MAX).await > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Tally { samples, duration }
    }
}

/// Each caller makes one call at a time. The tally includes the time that their last calls take.
pub(crate) async fn closed_loop(callers: Vec<Caller>, duration: Duration) -> Tally {
    let began = Instant::now();
    let repeat = |caller: Caller| async move {
        let mut samples = Vec::new();
        while began.elapsed() < duration {
            let arrival = Instant::now();
            samples.push(Sample::ended(arrival, caller().await));
        }
        samples
    };
    let results = join_all(callers.into_iter().map(repeat).map(tokio::spawn)).await;
    Tally { duration: began.elapsed(), samples: results.into_iter().flat_map(Result::unwrap).collect() }
}

fn generate(per_second: f64, caller: &Caller, recorder: &Weak<Recorder>, runtime: &Handle) {
    let in_flight = Arc::new(Semaphore::new(setting("IN_FLIGHT", 1_000_000).try_into().unwrap()));
    let mut arrival = Instant::now();
    loop {
        arrival += Duration::from_secs_f64(-(1.0 - rand::random::<f64>()).ln() / per_second);
        let now = Instant::now();
        if arrival > now {
            std::thread::sleep(TICK.max(arrival - now));
        } else if now - arrival > MAX_LAG {
            arrival = now;
        }
        let Some(recorder) = recorder.upgrade() else { return };
        let Ok(permit) = Arc::clone(&in_flight).try_acquire_owned() else { continue };
        let samples = recorder.lock().unwrap().clone();
        let caller = Arc::clone(caller);
        runtime.spawn(async move {
            let _permit = permit;
            let outcome = if arrival.elapsed() < DEADLINE { caller().await } else { Outcome::NotStarted };
            if let Some(samples) = samples {
                samples.send(Sample::ended(arrival, outcome)).unwrap();
            }
        });
    }
}
