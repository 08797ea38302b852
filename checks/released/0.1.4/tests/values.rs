//! The field types and serde attributes that `#[gristmill::value]` accepts.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use gristmill::calls::Blob;

#[gristmill::value]
struct Types {
    numbers: (u8, i64, NonZero<u32>, f64),
    scalars: (bool, char, (), String),
    times: (Duration, SystemTime),
    others: (Blob, PathBuf, IpAddr, uuid::Uuid),
    wrappers: (Option<Id>, Result<Id, Event>, Box<Id>, PhantomData<Id>),
    sequences: (Vec<Id>, VecDeque<Id>, [Id; 32]),
    sets: (BTreeSet<u8>, HashSet<u8>),
    maps: (BTreeMap<u8, Id>, HashMap<String, Id>),
}

#[gristmill::value]
#[derive(Debug, PartialEq)]
#[serde(transparent)]
struct Id(u32);

#[gristmill::value]
#[derive(Debug, PartialEq)]
#[serde(rename_all = "snake_case", rename_all_fields = "camelCase", deny_unknown_fields)]
enum Event {
    #[serde(rename = "open", alias = "begin")]
    Opened,
    Sold {
        order_id: Id,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    },
}

#[test]
fn value_has_the_json_of_serde() {
    let events = [Event::Opened, Event::Sold { order_id: Id(7), note: None }];
    assert_eq!(serde_json::to_string(&events).unwrap(), r#"["open",{"sold":{"orderId":7}}]"#);
    assert_eq!(serde_json::from_str::<Vec<Event>>(r#"["begin",{"sold":{"orderId":7}}]"#).unwrap(), events);
}
