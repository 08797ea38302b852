//! What is stored with each order of `#[gristmill::value]` and the macros of `serde_with`.

use std::time::Duration;

use gristmill::Kind;
use gristmill::generated::structure::{NoProof as _, Proof};
use serde::{Deserialize, Serialize};
use serde_with::{serde_as, skip_serializing_none};

use crate::{SECOND, builder, store, stored};

/// The order that causes a warning.
#[allow(deprecated)]
#[gristmill::value]
#[serde_as]
#[skip_serializing_none]
#[derive(Default, Clone)]
struct Below {
    #[serde_as(as = "serde_with::DurationSeconds")]
    period: Duration,
    note: Option<String>,
}

#[gristmill::value]
#[derive(Default, Clone)]
struct Removed {
    period: Duration,
    note: Option<String>,
}

#[serde_as]
#[skip_serializing_none]
#[derive(Default, Clone, Serialize, Deserialize)]
struct Derived {
    #[serde_as(as = "serde_with::DurationSeconds")]
    period: Duration,
    note: Option<String>,
}

#[serde_with::apply(Duration => #[serde(default, rename = "p")])]
#[skip_serializing_none]
#[gristmill::value]
#[derive(Default, Clone)]
struct Above {
    period: Duration,
    note: Option<String>,
}

macro_rules! rentals {
    ($($state:ident),*) => {$(
        #[gristmill::grain(kind = "rental")]
        impl $state {
            fn extend(&mut self) {
                self.period += SECOND;
            }
        }
    )*};
}

rentals!(Below, Removed, Derived, Above);

/// Returns what a kind stores after it has loaded and changed this state.
async fn extended(kind: Kind, json: &'static str) -> String {
    let cluster = builder().kind(kind).start().await;
    store(&cluster, "rental", "a", json).await;
    BelowClient::new(cluster.member(0).context(), "a").extend().await.unwrap();
    stored(&cluster, "rental", "a").await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn state_stored_with_ignored_macros_keeps_its_json() {
    for kind in [Kind::of::<Below>(), Kind::of::<Removed>()] {
        let json = extended(kind, r#"{"period":{"secs":60,"nanos":0},"note":null}"#).await;
        assert_eq!(json, r#"{"period":{"secs":61,"nanos":0},"note":null}"#);
    }
}

#[tokio::test(start_paused = true)]
async fn macros_that_run_before_the_derives_take_effect() {
    assert_eq!(extended(Kind::of::<Derived>(), r#"{"period":60}"#).await, r#"{"period":61}"#);
    assert_eq!(extended(Kind::of::<Above>(), "{}").await, r#"{"p":{"secs":1,"nanos":0}}"#);
    assert_eq!([Proof::<Derived>::IS_PLAIN, Proof::<Above>::IS_PLAIN], [false, true]);
}
