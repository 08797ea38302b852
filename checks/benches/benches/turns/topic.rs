//! The deliveries per second of a durable topic, relative to a hand-written [`outbox`].
//!
//! Up to 100 callers publish a fixed number of messages over HTTP, one in each request. Each subscriber adds each
//! message to its stored [`Tally`]. The clock runs until all tallies in the database are complete.
//!
//! Each round starts each system on an empty database, in the opposite order of the previous round. A ratio compares
//! measurements of the same round, and its baseline is the pool size with the highest median.

pub(crate) mod member;
pub(crate) mod outbox;
mod system;
mod tally;

use gristmill_benches::{alternating, repetitions, report, setting};

use self::system::{Measurement, Service, Shape, System};
use gristmill_benches::baseline::{Baseline, Better};

const SHAPES: [(&str, Shape); 2] = [("one integer", Shape::Integer), ("ten fields", Shape::Order)];

pub(crate) async fn run() {
    let pools = crate::list("POOLS", &[4, 12, 40]).into_iter().map(|connections| Service::Outbox { connections });
    let services: Vec<_> = [Service::Topic].into_iter().chain(pools).collect();
    for subscribers in crate::list("SUBSCRIBERS", &[1, 100, 10_000]) {
        compare(subscribers, &services).await;
    }
}

/// The first service is the topic.
async fn compare(subscribers: usize, services: &[Service]) {
    let deliveries: usize = setting("DELIVERIES", 50_000).try_into().unwrap();
    // A single subscriber of the outbox commits one delivery after the other, which would take too long.
    let messages = (deliveries / subscribers.max(5)).max(1);
    let case = |shape: &str, service: Service| format!("subscribers x{subscribers}, {shape}: {service}");
    let mut results: Vec<[Vec<Measurement>; SHAPES.len()]> = services.iter().map(|_| Default::default()).collect();
    for round in 0..repetitions() {
        for index in alternating(round, services.len()) {
            let mut system = System::start(services[index], subscribers).await;
            for ((name, shape), rounds) in SHAPES.into_iter().zip(&mut results[index]) {
                system.measure(shape, messages.div_ceil(5)).await;
                let measurement = system.measure(shape, messages).await;
                eprintln!("round {}: {}: {:.0}/s", round + 1, case(name, services[index]), measurement.per_second);
                rounds.push(measurement);
            }
        }
    }
    for (shape, (name, _)) in SHAPES.into_iter().enumerate() {
        for (service, results) in services.iter().zip(&results) {
            report_rounds(&case(name, *service), &results[shape]);
        }
        let throughputs = |index: usize| Vec::from_iter(results[index][shape].iter().map(|round| round.per_second));
        let ratios = Baseline::best((1..services.len()).map(throughputs), Better::Higher).ratios(&throughputs(0));
        report(case(name, Service::Topic), "throughput relative to the outbox", "times", ratios);
    }
}

fn report_rounds(case: &str, rounds: &[Measurement]) {
    let metric = |name, unit, of: fn(&Measurement) -> f64| report(case, name, unit, rounds.iter().map(of).collect());
    metric("throughput", "deliveries/s", |round| round.per_second);
    metric("write transactions", "per 1000 deliveries", |round| round.transactions * 1e3);
    metric("database CPU", "us/delivery", |round| round.database_cpu);
    metric("service CPU", "us/delivery", |round| round.service_cpu);
    metric("WAL", "B/delivery", |round| round.wal_bytes);
}
