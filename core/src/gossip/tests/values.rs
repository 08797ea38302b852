//! Writing, merging and reading values.

use proptest::collection::vec as many;
use proptest::prelude::*;

use super::*;

// proves MG-1.2 as far as gossip goes
#[test]
fn stopped_gossip_refuses_everything() {
    let mut stopped = GossipNode::new(&[PEER]);
    stopped.set("a", "1");
    stopped.handle(Input::Stop);
    let never = GossipNode { gossip: Gossip::new(Config::lan(), ME, 7), now: 0, epoch: TimerEpoch::new(1) };
    for mut node in [stopped, never] {
        let refused = |key: &str| vec![Event::SetRefused { key: key.into(), reason: SetRefusal::NotStarted }];
        assert_eq!(node.set("b", "1"), refused("b"));
        assert_eq!(node.remove("a"), refused("a"));
        let reason = DeltaRefusal::NotStarted;
        assert_eq!(node.members(&[PEER]), [Event::Refused { from: ME, reason }]);
        let (answer, sent, events) = node.receive(delta(PEER, vec![entry(PEER, "a", 1, "1")]));
        assert_eq!((answer, sent, events), (Err(reason), vec![], vec![Event::Refused { from: PEER, reason }]));
        assert_eq!(node.round(), []);
        assert_eq!(node.answer(ack(DeltaId::new(1))), []);
        assert_eq!(node.handle(Input::Stop), (vec![], vec![]));
        assert_eq!(node.gossip.digest(), StateDigest::default());
    }
}

// proves MG-5.3
#[test]
fn greatest_sequence_wins_for_each_key() {
    let mut node = GossipNode::new(&[PEER, THIRD]);
    let events = node.learn(PEER, vec![entry(PEER, "a", 2, "new"), entry(THIRD, "a", 1, "third")]);
    assert_eq!(events, [updated(PEER, "a", 2, "new"), updated(THIRD, "a", 1, "third")]);
    let events = node.learn(THIRD, vec![entry(PEER, "a", 1, "old"), entry(PEER, "a", 2, "new")]);
    assert_eq!(events, []);
    node.set("a", "mine");
    let expected = [(ME, "mine"), (PEER, "new"), (THIRD, "third")].map(|(member, text)| (member, text.to_string()));
    assert_eq!(node.texts("a"), expected);
    assert_eq!(node.gossip.value(PEER, "a"), Some(&text("new")));
    assert_eq!(node.gossip.value(PEER, "b"), None);
}

#[test]
fn only_changed_values_are_written() {
    let mut node = GossipNode::new(&[PEER]);
    node.set("a", "1");
    assert_eq!(node.set("a", "1"), []);
    assert_eq!(node.remove("a"), [removed(ME, "a", 2)]);
    assert_eq!(node.remove("a"), []);
    assert_eq!(node.next().entries, [entry(ME, "a", 2, None)]);
}

#[test]
fn removal_by_a_peer_is_applied() {
    let mut node = GossipNode::new(&[PEER]);
    node.learn(PEER, vec![entry(PEER, "b", 1, "1")]);
    let events = node.learn(PEER, vec![entry(PEER, "b", 2, None), entry(PEER, "c", 3, None)]);
    assert_eq!(events, [removed(PEER, "b", 2)]);
    assert_eq!(node.texts("b"), []);
}

#[test]
fn invalid_keys_and_values_are_refused() {
    let mut node = GossipNode::new(&[PEER]);
    let mut refused =
        |key: &str, value: GossipValue| match node.handle(Input::Set { key: key.into(), value }).1.remove(0) {
            Event::SetRefused { reason, .. } => reason,
            other => panic!("{other:?}"),
        };
    assert_eq!(refused("", text("1")), SetRefusal::KeyLength { bytes: 0 });
    assert_eq!(refused(&"k".repeat(251), text("1")), SetRefusal::KeyLength { bytes: 251 });
    let large = GossipValue { type_name: "t".into(), data: vec![0; GossipValue::MAX_BYTES].into() };
    assert_eq!(refused("k", large), SetRefusal::ValueTooLarge { bytes: GossipValue::MAX_BYTES + 1 });
    assert_eq!(node.gossip.digest(), StateDigest::default());

    for n in 0..Gossip::MAX_KEYS {
        node.set(&n.to_string(), "1");
    }
    let reason = SetRefusal::TooManyKeys;
    assert_eq!(reason.to_string(), "a member may have at most 256 keys");
    assert_eq!(node.set("one more", "1"), [Event::SetRefused { key: "one more".into(), reason }]);
    assert_eq!(node.set("0", "2").len(), 1, "a known key can still be written");
}

#[test]
fn unknown_members_are_rejected_and_not_stored() {
    let mut node = GossipNode::new(&[PEER, ME]);
    let reason = DeltaRefusal::UnknownSender;
    for stranger in [STRANGER, ME] {
        let (answer, sent, events) = node.receive(delta(stranger, vec![entry(PEER, "a", 1, "1")]));
        assert_eq!((answer, sent, events), (Err(reason), vec![], vec![Event::Refused { from: stranger, reason }]));
    }
    assert_eq!(node.handle(Input::Answered { from: STRANGER, ack: ack(DeltaId::new(1)) }), (vec![], vec![]));
    let events = node.learn(PEER, vec![entry(STRANGER, "a", 1, "1"), entry(PEER, "a", 1, "1")]);
    assert_eq!(events, [updated(PEER, "a", 1, "1")]);
    assert_eq!(node.gossip.digest(), digest(&[entry(PEER, "a", 1, "1")]));
}

// proves MG-3.1 as far as gossip goes
#[test]
fn departed_member_stays_purged() {
    let mut node = GossipNode::new(&[PEER, THIRD]);
    node.learn(THIRD, vec![entry(THIRD, "a", 1, "1"), entry(THIRD, "b", 2, "1")]);
    node.learn(THIRD, vec![entry(THIRD, "b", 3, None)]);
    assert_eq!(node.members(&[PEER]), [removed(THIRD, "a", 1), Event::Purged { member: THIRD }]);
    assert_eq!(node.gossip.digest(), StateDigest::default());
    assert_eq!(node.learn(PEER, vec![entry(THIRD, "a", 9, "late")]), []);
    assert_eq!(node.next().entries, []);
    assert_eq!(node.members(&[PEER]), []);
}

// proves MG-2.4
#[test]
fn consensus_needs_all_members_to_agree() {
    let mut node = GossipNode::new(&[PEER, THIRD]);
    node.learn(PEER, vec![entry(PEER, "topology", 1, "x")]);
    node.learn(THIRD, vec![entry(THIRD, "topology", 5, "x")]);
    assert_eq!(node.gossip.consensus("topology"), None, "ours is missing");
    node.set("topology", "x");
    assert_eq!(node.gossip.consensus("topology"), Some(&text("x")));
    node.learn(THIRD, vec![entry(THIRD, "topology", 6, "y")]);
    assert_eq!(node.gossip.consensus("topology"), None);
    node.members(&[PEER]);
    assert_eq!(node.gossip.consensus("topology"), Some(&text("x")));
}

#[test]
fn invalid_configuration_is_refused() {
    for config in [Config::lan(), Config::test()] {
        assert_eq!(config.validate(), Ok(()));
    }
    let lan = Config::lan();
    let error = Config { interval: Duration::ZERO, ..lan.clone() }.validate();
    assert_eq!(error, Err(InvalidConfig::Zero { field: "interval" }));
    let error = Config { request_timeout: Duration::ZERO, ..lan.clone() }.validate();
    assert_eq!(error, Err(InvalidConfig::Zero { field: "request_timeout" }));
    let bytes = Delta::MIN_BYTES - 1;
    let error = Config { max_bytes_per_message: bytes, ..lan }.validate();
    assert_eq!(error, Err(InvalidConfig::TooFewBytes { bytes }));
}

#[test]
fn golden_digests_never_change() {
    assert_eq!(digest(&[entry(ME, "build", 1, "1.4")]).get(), 0x11a2_ee63_d3df_5e8f);
    assert_eq!(digest(&[entry(ME, "build", 1, None)]).get(), 0x5833_88cc_8fb5_e97d);
}

// proves MG-5.4
#[test]
fn messages_round_trip() {
    let counts = [("greeter".to_string(), 3_i64), ("account".to_string(), 40)];
    let heartbeat =
        cluster::MemberHeartbeat { actor_statistics: Some(cluster::ActorStatistics { actor_count: counts.into() }) };
    let mut entries = vec![entry(ME, "a", 3, "1"), entry(ME, "b", 4, None), entry(PEER, HEARTBEAT, 5, None)];
    entries[2].value = Some(GossipValue::of(&heartbeat));
    let delta = Delta { full_state_wanted: true, ..delta(ME, entries) };
    let bytes = cluster::GossipRequest::from(delta.clone()).encode_to_vec();
    let wire = cluster::GossipRequest::decode(bytes.as_slice()).unwrap();
    let any = wire.state.as_ref().unwrap().members[&ME.to_string()].values["a"].value.as_ref().unwrap();
    assert_eq!(any.type_url, "type.googleapis.com/test.Text");
    assert_eq!(Delta::try_from(wire), Ok(delta.clone()));
    let value = delta.entries[2].value.as_ref().unwrap();
    assert_eq!(value.decode::<cluster::MemberHeartbeat>(), Some(Ok(heartbeat)));
    assert!(value.decode::<cluster::GossipState>().is_none());

    let ack = DeltaAck { full_state_wanted: true, ..ack(DeltaId::new(5)) };
    assert_eq!(DeltaAck::from(&cluster::GossipResponse::from(ack)), ack);
}

/// Each write has a number of its own.
fn any_entry() -> impl Strategy<Value = GossipEntry> {
    (2..5_u128, "[ab]", 1..6_u64).prop_map(|(member, key, sequence)| {
        entry(MemberId::new(member), &key, sequence, (sequence % 3 != 0).then_some("x"))
    })
}

fn merged(entries: &[GossipEntry]) -> GossipStore {
    let mut state = GossipStore::default();
    for entry in entries {
        state.offer(entry.clone(), None);
        state.check_invariants(|_| true);
    }
    state
}

proptest! {
    #[test]
    fn merge_is_commutative_and_idempotent(
        entries in many(any_entry(), 1..30),
        order in any::<u64>(),
        repeated in many(any::<proptest::sample::Index>(), 0..20),
    ) {
        let mut shuffled = entries.clone();
        shuffled.extend(repeated.iter().map(|index| index.get(&entries).clone()));
        shuffled.sort_by_key(|entry| entry.stable_hash() ^ order);
        let one = merged(&entries);
        let other = merged(&shuffled);
        prop_assert_eq!(one.digest(), other.digest());
        for entry in &entries {
            let of_key = entries.iter().filter(|other| (other.member, &other.key) == (entry.member, &entry.key));
            let newest = of_key.max_by_key(|entry| entry.sequence);
            prop_assert_eq!(one.entry(entry.member, entry.key.as_str()), newest);
            prop_assert_eq!(other.entry(entry.member, entry.key.as_str()), newest);
        }
    }

    #[test]
    fn junk_from_the_wire_is_harmless(bytes in many(any::<u8>(), 0..200)) {
        if let Ok(wire) = cluster::GossipRequest::decode(bytes.as_slice())
            && let Ok(delta) = Delta::try_from(wire)
        {
            prop_assert_eq!(Delta::try_from(cluster::GossipRequest::from(delta.clone())), Ok(delta));
        }
    }
}
