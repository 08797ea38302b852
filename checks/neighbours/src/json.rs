//! Stored data does not depend on serde_json's `arbitrary_precision` and `preserve_order`.
//!
//! The service runs this with both features, and `checks/integration/tests/structs` with neither.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::storage::{GrainStorage as _, Record};
use gristmill::{CallError, Collection, Kind, Turn, View};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// What a build without the features stores.
const NAME: &str = r#"{"floor":1.5,"room":"a"}"#;
const READING: &str = concat!(
    r#"{"lat":-0.1,"height":1e-7,"unit":{"type":"Scaled","factor":2.0},"levels":{"7":0.5},"#,
    r#""serial":340282366920938463463374607431768211455,"extra":{"a":[0.25,-1],"b":"\"1.5"}}"#
);

const READINGS: Topic<Reading> = Topic::durable("readings");

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Reading {
    #[serde(flatten)]
    position: Position,
    unit: Unit,
    levels: BTreeMap<u32, Level>,
    serial: u128,
    extra: Value,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Position {
    lat: f64,
    height: f32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Unit {
    Scaled { factor: f64 },
}

/// With `arbitrary_precision`, serde_json decodes a float as a `Range`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Level {
    Exact(f64),
    Range { max: Option<f64> },
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Sensor {
    readings: Vec<Reading>,
}

#[gristmill::grain(name_type = Value)]
impl Sensor {
    const LEVELS: Collection<u8, Level> = Collection::new("levels");

    /// Passes the reading through a job, its step and a topic.
    fn submit(&mut self, turn: &Turn<Self>, reading: Reading) {
        Self::LEVELS.insert(turn, &0, &Level::Exact(0.5));
        turn.subscribe(&READINGS);
        turn.send(turn.me().forward(reading));
    }

    async fn forward(job: &Job<Self>, reading: Reading) {
        let reading = job.step("measure", |_| async { Ok(reading) }).await;
        job.update("publish", move |_, turn| turn.publish(&READINGS, &reading)).await;
    }

    #[call(subscriber)]
    fn receive(&mut self, reading: Reading) {
        self.readings.push(reading);
    }

    fn readings(&self) -> Vec<Reading> {
        self.readings.clone()
    }

    async fn level(&self, view: &View<Self>) -> Result<Option<Level>, CallError> {
        Self::LEVELS.get(view, &0).await
    }
}

#[cfg_attr(test, tokio::test(start_paused = true))]
pub(crate) async fn data_of_a_build_without_features_is_usable() -> Result<(), Box<dyn Error>> {
    let cluster = TestCluster::builder().kind(Kind::of::<Sensor>()).start().await;
    let sensor = |name: Value| SensorClient::new(cluster.member(0).context(), name);
    let store = async |name: &str, reading: &str| {
        let record = Record { version: 1, schema: 1, data: format!(r#"{{"readings":[{reading}]}}"#).into() };
        cluster.storage().replace(&("sensor", name).into(), None, Some(record)).await
    };
    let reading = Reading {
        position: Position { lat: -0.1, height: 1e-7 },
        unit: Unit::Scaled { factor: 2.0 },
        levels: [(7, Level::Exact(0.5))].into(),
        serial: u128::MAX,
        extra: json!({"a": [0.25, -1], "b": "\"1.5"}),
    };
    assert_eq!(serde_json::to_string(&reading)?, READING);
    store(NAME, READING).await?;
    let stored = sensor(json!({"room": "a", "floor": 1.5}));
    assert_eq!(stored.readings().await?, std::slice::from_ref(&reading));

    // With the features, these numbers keep all their digits, and the keys their order.
    let exact = Reading { extra: r#"{"b":1.10,"a":0.12345678901234567890123}"#.parse()?, ..reading.clone() };
    let sorted = Reading { extra: r#"{"a":0.12345678901234567890123,"b":1.10}"#.parse()?, ..reading.clone() };
    stored.submit(exact.clone()).once("key").await?;
    stored.submit(sorted).once("key").await?;
    let arrival = async {
        while stored.readings().await.is_ok_and(|readings| readings.len() < 2) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrival).await?;
    assert_eq!(stored.readings().await?, [reading, exact]);
    assert_eq!(stored.level().await?, Some(Level::Exact(0.5)));

    store("broken", r#"{"lat":0.5}"#).await?;
    let error = sensor(json!("broken")).readings().await.err().ok_or("an incomplete reading has loaded")?;
    let has_feature = serde_json::to_string(&"1.10".parse::<Value>()?)? == "1.10";
    assert_eq!(error.to_string().contains("arbitrary_precision"), has_feature, "{error}");
    Ok(())
}
