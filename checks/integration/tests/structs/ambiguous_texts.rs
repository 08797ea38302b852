//! Version 0.1.2 stores `7` and `"7"` as the same text in names and metadata, and reads it as the string if it can.

use gristmill::calls::MetadataKey;
use gristmill::storage::{GrainStorage as _, Order};
use gristmill::{Kind, Turn, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{SECOND, becomes, builder, deploy, store};

const TEXTS: [&str; 3] = ["7", "true", "null"];
const KEY: &str = "ambiguous";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Nothing,
    Number(u8),
    Flag(bool),
    Text(String),
}

/// One metadata entry, read as each type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Readings {
    string: String,
    value: Value,
    untagged: Untagged,
    option: Option<String>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Reader {
    is_stored: bool,
    readings: Option<Readings>,
}

#[gristmill::grain(name_type = Untagged)]
impl Reader {
    fn stored_name(&self, view: &View<Self>) -> (bool, Untagged) {
        (self.is_stored, view.name().clone())
    }

    fn schedule(&mut self, turn: &Turn<Self>) {
        turn.after(60 * SECOND).send(turn.me().read_metadata());
    }

    fn read_metadata(&mut self, turn: &Turn<Self>) {
        self.readings = Some(Readings {
            string: turn.metadata(MetadataKey::new(KEY)).unwrap(),
            value: turn.metadata(MetadataKey::new(KEY)).unwrap(),
            untagged: turn.metadata(MetadataKey::new(KEY)).unwrap(),
            option: turn.metadata(MetadataKey::new(KEY)).unwrap(),
        });
    }

    fn readings(&self) -> Option<Readings> {
        self.readings.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn the_name_of_a_record_keeps_its_meaning() {
    let cluster = builder().kind(Kind::of::<Reader>()).start().await;
    for text in TEXTS {
        store(&cluster, "reader", text, r#"{"is_stored":true}"#).await;
        let name = Untagged::Text(text.into());
        let reader = ReaderClient::new(cluster.member(0).context(), name.clone());
        assert_eq!(reader.stored_name().await, Ok((true, name)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_metadata_of_a_stored_call_keeps_its_meaning() {
    for text in TEXTS {
        let mut cluster = builder().start().await;
        deploy(&mut cluster, Kind::of::<Reader>()).await;
        let reader = ReaderClient::new(cluster.member(0).context(), Untagged::Text("a".into()));
        reader.schedule().with(MetadataKey::new(KEY), text.to_owned()).await.unwrap();

        // A `String` is stored as 0.1.2 has stored every type: without an entry for its notation.
        let rows = cluster.storage().scan(&[0][..]..&[u8::MAX][..], Order::Ascending, 1_000).await.unwrap();
        let rows: String = rows.iter().map(|(_, value)| String::from_utf8_lossy(value)).collect();
        assert!(rows.contains(KEY) && !rows.contains("notation"), "{rows:?}");

        deploy(&mut cluster, Kind::of::<Reader>()).await;
        let expected = Readings {
            string: text.into(),
            value: text.into(),
            untagged: Untagged::Text(text.into()),
            // 0.1.2 has read `None` as `Some("null")`, which was wrong.
            option: (text != "null").then(|| text.into()),
        };
        becomes(|| reader.readings(), Ok(Some(expected))).await;
    }
}
