//! Write-behind and live topics. A meter counts its calls in memory, and publishes each count to its client's topic.
//! The replies, a stream and a subscribed grain must each have every count once and in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::pubsub::Topic;
use gristmill::{ClusterContext, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use crate::node::TIMEOUT;
use crate::report::Report;

/// For each client.
const METERS: u64 = 16;
const CALL_INTERVAL: Duration = Duration::from_millis(20);
/// Longer than any activation, so that only the flush of a move stores the changes.
const FLUSH_DELAY: Duration = Duration::from_secs(60 * 60);

const READINGS: Topic<Reading> = Topic::at_most_once("readings");

pub(super) fn kinds() -> [Kind; 2] {
    [Kind::of::<Meter>(), Kind::of::<Monitor>()].map(|kind| kind.write_behind_delay(FLUSH_DELAY))
}

/// Calls the meters of a client until it is stopped, and then waits for their last messages.
pub(super) async fn run(context: ClusterContext, client: u64, stopped: Arc<AtomicBool>) -> Report {
    let monitor = MonitorClient::new(&context, client);
    monitor.subscribe().await.unwrap();
    let mut stream = READINGS.with_key(client).subscribe(&context).await.unwrap();
    let mut report = Report::default();
    let mut replies = Readings::default();
    let mut streamed = Readings::default();

    for meter in (0..METERS).cycle().take_while(|_| !stopped.load(Ordering::Relaxed)) {
        match MeterClient::new(&context, (client, meter)).count().await {
            Ok(reading) => replies.record(reading),
            Err(error) => report.failed.push(format!("meter {meter} of client {client}: {error}")),
        }
        report.written_behind += 1;
        let next_call = Instant::now() + CALL_INTERVAL;
        while let Ok(reading) = timeout_at(next_call, stream.next()).await {
            streamed.record(reading.expect("the stream has ended").unwrap());
        }
    }

    let deadline = Instant::now() + TIMEOUT;
    while streamed.last != replies.last {
        let Ok(Some(reading)) = timeout_at(deadline, stream.next()).await else { break };
        streamed.record(reading.unwrap());
    }
    while monitor.readings().await.unwrap().last != replies.last && Instant::now() < deadline {
        sleep(CALL_INTERVAL).await;
    }
    let handled = monitor.readings().await.unwrap();

    for (source, readings) in [("write-behind", &replies), ("live stream", &streamed), ("live subscriber", &handled)] {
        report.violations.extend(readings.errors.iter().map(|error| format!("{source} of client {client}: {error}")));
        if readings.last != replies.last {
            report.violations.push(format!("{source} of client {client}: the last messages are missing"));
        }
    }
    report
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Reading {
    meter: u64,
    count: u64,
}

/// Expects the counts 1, 2, 3 and so on from each meter.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Readings {
    last: BTreeMap<u64, u64>,
    errors: Vec<String>,
}

impl Readings {
    fn record(&mut self, Reading { meter, count }: Reading) {
        let previous = self.last.insert(meter, count).unwrap_or_default();
        if count != previous + 1 {
            self.errors.push(format!("meter {meter} has {count} after {previous}"));
        }
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Meter {
    count: u64,
}

#[gristmill::grain(name_type = (u64, u64))]
impl Meter {
    #[call(write_behind)]
    fn count(&mut self, turn: &Turn<Self>) -> Reading {
        let (client, meter) = *turn.name();
        self.count += 1;
        let reading = Reading { meter, count: self.count };
        turn.publish(&READINGS.with_key(client), &reading);
        reading
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Monitor {
    readings: Readings,
}

#[gristmill::grain(name_type = u64)]
impl Monitor {
    fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&READINGS.with_key(turn.name()));
    }

    #[call(subscriber, write_behind)]
    fn record(&mut self, reading: Reading) {
        self.readings.record(reading);
    }

    fn readings(&self) -> Readings {
        self.readings.clone()
    }
}
