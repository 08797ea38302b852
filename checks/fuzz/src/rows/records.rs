//! The roster of the witness, the storage ownership and a stored reply lose nothing when they are written back.
//!
//! The only field is decoded as each of them.

use std::time::Duration;

use bytes::Bytes;
use gristmill_core::membership::witness::{Entry, Motion, Roster};
use gristmill_core::ownership::{Owner, Owners, Process};
use gristmill_core::topology::Topology;
use gristmill_core::transaction::{OriginalHashes, StoredAnswer};
use gristmill_messages::MemberId;
use prost::Message as _;

use super::encode;

pub fn run(fields: &[Bytes]) {
    let [value] = fields else { return };
    if let Some(roster) = Roster::decode(value) {
        assert_eq!(Roster::decode(&roster.encode()), Some(roster));
    }
    if let Ok(owners) = Owners::decode(value.clone()) {
        assert!(!owners.is_joined(&Topology::default()));
        for id in owners.members.iter().filter_map(|owner| owner.id.parse::<MemberId>().ok()) {
            assert_eq!(id.to_string().parse().ok(), Some(id));
        }
        assert_eq!(Owners::decode(encode(&owners)), Ok(owners));
    }
    if let Ok(answer) = StoredAnswer::decode(value.clone()) {
        assert_eq!(StoredAnswer::decode(encode(&answer)), Ok(answer));
    }
}

pub fn seeds() -> Vec<Vec<Bytes>> {
    let id = MemberId::new(1);
    let roster = Roster {
        members: vec![Entry { id, address: "host:1".into(), lease: Duration::from_millis(600) }],
        motion: Some(Motion { by: id, number: 5, against: vec![MemberId::new(2)], keeps: 3 }),
        is_queried: true,
    };
    let owners = Owners {
        cluster: "shop".into(),
        members: vec![Owner { id: id.to_string(), address: "host:1".into() }],
        process: Some(Process { namespace: "boot".into(), pid: 300 }),
        generation: 9,
        ..Owners::default()
    };
    let answer = StoredAnswer {
        error: "NOT_FOUND".into(),
        details: [("a".into(), "b".into())].into(),
        original: Some(OriginalHashes::new(b"{}", b"")),
        ..StoredAnswer::default()
    };
    vec![vec![roster.encode().into()], vec![encode(&owners)], vec![encode(&answer)]]
}
