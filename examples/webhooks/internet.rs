//! Stands in for the servers that receive the requests, and measures what arrives.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use gristmill::durable::StepError;

const LATENCY: Duration = Duration::from_millis(100);

#[derive(Default, Clone)]
pub(crate) struct Internet(Arc<Mutex<Vec<(String, Instant)>>>);

impl Internet {
    /// A real program would make an HTTP request here, with `step.key` as its idempotency key.
    pub(crate) async fn post(&self, host: &str, _body: u32) -> Result<(), StepError> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((host.into(), Instant::now()));
        tokio::time::sleep(LATENCY).await;
        Ok(())
    }

    pub(crate) fn received(&self, host: &str) -> usize {
        self.arrivals(host).len()
    }

    pub(crate) fn max_concurrency(&self, host: &str) -> usize {
        self.max_within(host, LATENCY)
    }

    /// The highest number of requests that have arrived within one period.
    pub(crate) fn max_within(&self, host: &str, period: Duration) -> usize {
        let arrivals = self.arrivals(host);
        let count_from =
            |start: &Instant| arrivals.iter().filter(|time| (*start..*start + period).contains(*time)).count();
        arrivals.iter().map(count_from).max().unwrap_or(0)
    }

    fn arrivals(&self, host: &str) -> Vec<Instant> {
        let requests = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        requests.iter().filter(|(to, _)| to == host).map(|(_, time)| *time).collect()
    }
}
