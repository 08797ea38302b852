//! Shows that [`store_again`] does what a cluster does. A grain for each type of the table would compile too slowly.

use gristmill::{CallError, Collection, Kind, Turn};

use super::*;
use crate::TestCluster;

macro_rules! grains {
    ($($name:ident $fields:tt)*) => {$(
        types! { #[derive(Default, Clone, PartialEq)] struct $name $fields }

        #[gristmill::grain(kind = "g")]
        impl $name {
            const ROWS: Collection<u8, Self> = Collection::new("rows");

            /// Stores `json` as the state and as a row, and returns the previous ones.
            async fn replace(&mut self, turn: &Turn<Self>, json: String) -> Result<[String; 2], CallError> {
                let row = Self::ROWS.get(turn, &0).await?.unwrap_or_default();
                let loaded = [&*self, &row].map(|value| serde_json::to_value(value).unwrap().to_string());
                *self = serde_json::from_str(&json).unwrap();
                Self::ROWS.insert(turn, &0, self);
                Ok(loaded)
            }
        }
    )*};
}

types! { #[derive(Default, Clone, PartialEq)] struct Inner { x: u8 } }

grains! {
    Raw { #[serde(flatten)] all: Map<String, Value> }
    Plain { #[serde(default, alias = "old")] new: u8, #[serde(skip_deserializing)] unread: u8, inner: Option<Inner> }
}

const STORED: [&str; 5] =
    [r#"{"x":1,"y":2}"#, r#"{"x":1,"old":2}"#, r#"{"x":1,"unread":2}"#, r#"{"inner":{"x":1,"y":2}}"#, r#"{"new":256}"#];

/// Replaces the member that hosts the kind. Member 0 only calls.
async fn deploy(cluster: &mut TestCluster, kind: Kind) {
    let added = cluster.add_member_with(|config| config.kind(kind)).await;
    if added > 1 {
        cluster.shutdown(added - 1).await.unwrap();
    }
    cluster.eventually("all agree", TestCluster::all_agree).await;
}

#[tokio::test(start_paused = true)]
async fn the_table_stores_values_as_a_cluster_does() {
    let mut cluster = TestCluster::builder().members(1).start().await;
    let grains = STORED.map(|json| (json, RawClient::new(cluster.member(0).context(), json)));
    deploy(&mut cluster, Kind::of::<Raw>()).await;
    for (json, grain) in &grains {
        grain.replace((*json).to_owned()).await.unwrap();
    }

    deploy(&mut cluster, Kind::of::<Plain>()).await;
    let mut loaded = Vec::new();
    for (json, grain) in &grains {
        if let Ok([state, _]) = grain.replace(r#"{"new":9}"#.to_owned()).await {
            grain.replace(state).await.unwrap();
            loaded.push(json);
        }
    }

    deploy(&mut cluster, Kind::of::<Raw>()).await;
    let parse = |json: String| serde_json::from_str::<Value>(&json).unwrap();
    for (json, grain) in &grains {
        let stored = grain.replace("{}".to_owned()).await.unwrap();
        for (usage, stored) in [Usage::State, Usage::Row].into_iter().zip(stored) {
            let real = loaded.contains(&json).then(|| parse(stored));
            assert_eq!(store_again(&Values::<Plain>(&[]), json, usage).map(parse), real, "{json} as {usage:?}");
        }
    }
}
