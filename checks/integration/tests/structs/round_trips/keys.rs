//! The keys of a collection. They are encoded by `Key` and not by serde, so no attribute affects them.

use std::time::{Duration, SystemTime};

use gristmill::query::Key;
use gristmill::{CallError, Collection, ErrorCode, Kind, Turn, View};
use serde::{Deserialize, Serialize};

use crate::{builder, failure};

/// Its JSON would lose the region.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Code {
    #[serde(skip)]
    region: String,
}

impl Key for Code {
    fn write_key(&self, to: &mut Vec<u8>) {
        self.region.write_key(to);
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        String::read_key(from).filter(|region| region != "invalid").map(|region| Self { region })
    }
}

type Composite = (Code, i128, Vec<u8>, SystemTime);

fn key(region: &str) -> Composite {
    (Code { region: region.into() }, i128::MIN, vec![0, 255, 0], SystemTime::UNIX_EPOCH - Duration::from_micros(1))
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Catalog;

#[gristmill::grain]
impl Catalog {
    const ROWS: Collection<Composite, ()> = Collection::new("rows");

    fn insert(&mut self, turn: &Turn<Self>, region: String) {
        Self::ROWS.insert(turn, &key(&region), &());
    }

    async fn show(&self, view: &View<Self>) -> Result<String, CallError> {
        Ok(format!("{:?}", Self::ROWS.ascending(view, .., 10).await?))
    }
}

#[tokio::test(start_paused = true)]
async fn key_loads_unchanged_or_is_rejected() {
    let cluster = builder().kind(Kind::of::<Catalog>()).start().await;
    let catalog = CatalogClient::new(cluster.member(0).context(), "a");
    let regions = ["", "\0", "7", "null"];
    for region in regions {
        catalog.insert(region.into()).await.unwrap();
    }
    let error = failure(catalog.insert("invalid".into()).await, ErrorCode::Internal);
    assert!(error.message.contains("`read_key` of `(structs::round_trips::keys::Code"), "{error}");
    assert_eq!(catalog.show().await.unwrap(), format!("{:?}", regions.map(|region| (key(region), ()))));
}
