//! The content, timing and size of deltas.

use super::*;

#[test]
fn write_goes_out_with_the_next_round() {
    let mut node = GossipNode::new(&[PEER]);
    assert_eq!(node.set("build", "1.4"), [updated(ME, "build", 1, "1.4")]);
    let written = entry(ME, "build", 1, "1.4");
    let expected = Delta {
        from: ME,
        id: DeltaId::new(1),
        digest: digest(core::slice::from_ref(&written)),
        full_state_wanted: true,
        entries: vec![written],
    };
    assert_eq!(node.round(), [(PEER, expected)]);
}

#[test]
fn only_an_acknowledgement_moves_the_watermark() {
    let mut node = GossipNode::new(&[PEER]);
    node.set("a", "1");
    let first = node.next();
    node.handle(Input::Failed { to: PEER, delta: DeltaId::new(99) });
    assert_eq!(node.round(), [], "it may still be in flight");
    let again = node.next();
    assert_eq!(again.entries, first.entries, "lost, and so sent again");
    assert_ne!(again.id, first.id);
    assert_eq!(node.answer(ack(first.id)), [], "an ack for an abandoned delta does not move the watermark");
    node.handle(Input::Failed { to: PEER, delta: again.id });
    let third = node.next();
    assert_eq!(third.entries, first.entries);
    node.answer(ack(third.id));
    assert_eq!(node.next().entries, []);
}

#[test]
fn each_peer_has_its_own_watermark() {
    let mut node = GossipNode::new(&[PEER, THIRD]);
    node.learn(PEER, vec![entry(PEER, "a", 1, "1")]);
    let entries = |round: &[(MemberId, Delta)]| -> BTreeMap<_, _> {
        round.iter().map(|(to, delta)| (*to, delta.entries.len())).collect()
    };
    let round = node.round();
    assert_eq!(entries(&round), [(PEER, 0), (THIRD, 1)].into(), "not back to the peer that sent it");
    for (to, delta) in round {
        node.handle(Input::Answered { from: to, ack: ack(delta.id) });
    }
    node.set("b", "1");
    for (to, delta) in node.round() {
        node.handle(match to {
            PEER => Input::Answered { from: to, ack: ack(delta.id) },
            _ => Input::Failed { to, delta: delta.id },
        });
    }
    assert_eq!(entries(&node.round()), [(PEER, 0), (THIRD, 1)].into());
}

#[test]
fn oldest_entries_go_first_in_bounded_messages() {
    let mut node = GossipNode::with(tiny(2), &[PEER]);
    for key in ["a", "b", "c", "d", "e"] {
        node.set(key, "1");
    }
    node.set("a", "2");
    let first = node.next();
    assert_eq!(keys(&first), ["b", "c"]);
    let second = node.answer(ack(first.id)).remove(0);
    assert_eq!(keys(&second), ["d", "e"], "the rest follows the acknowledgement at once");
    let third = node.answer(ack(second.id)).remove(0);
    assert_eq!(keys(&third), ["a"]);
    assert_eq!(node.answer(ack(third.id)), []);
}

#[test]
fn messages_are_bounded_in_bytes() {
    let config = Config { max_bytes_per_message: Delta::MIN_BYTES, ..Config::lan() };
    let mut node = GossipNode::with(config.clone(), &[PEER]);
    let longest_key = "k".repeat(GossipKey::MAX_BYTES);
    let largest = GossipValue { type_name: "t".repeat(100), data: vec![1; GossipValue::MAX_BYTES - 100].into() };
    node.handle(Input::Set { key: longest_key.as_str().into(), value: largest });
    for n in 0..200 {
        let value = GossipValue { type_name: "t".into(), data: vec![1; n * n].into() };
        node.handle(Input::Set { key: format!("{n}").as_str().into(), value });
    }
    node.set(TOPOLOGY, "1");
    let mut delta = Some(node.next());
    let mut messages = 0;
    let mut entries = 0;
    while let Some(sent) = delta {
        let id = sent.id;
        entries += sent.entries.len();
        messages += 1;
        let bytes = cluster::GossipRequest::from(sent).encoded_len();
        assert!(bytes <= config.max_bytes_per_message, "{bytes} bytes");
        delta = node.answer(ack(id)).pop();
    }
    assert_eq!(entries, 202);
    assert!(messages > 10);
}

#[test]
fn reserved_keys_are_sent_first() {
    let mut node = GossipNode::with(tiny(4), &[PEER]);
    for n in 0..6 {
        node.set(&n.to_string(), "1");
    }
    node.set(TOPOLOGY, "new");
    let first = node.next();
    assert_eq!(keys(&first), ["topology", "0", "1", "2"]);
    node.set(HEARTBEAT, "1");
    let second = node.answer(ack(first.id)).remove(0);
    assert_eq!(keys(&second), ["heartbeat", "3", "4", "5"]);
    assert_eq!(node.answer(ack(second.id)), []);
}

#[test]
fn peer_with_our_digest_has_everything() {
    let mut node = GossipNode::new(&[PEER]);
    node.set("a", "1");
    let mut all = vec![entry(ME, "a", 1, "1"), entry(PEER, "b", 1, "1")];
    node.receive(Delta { digest: digest(&all), ..delta(PEER, vec![all[1].clone()]) }).0.unwrap();
    assert_eq!(node.next().entries, []);

    node.now += 1_000;
    node.set("c", "1");
    let sent = node.next();
    node.set("d", "1");
    all.extend([entry(ME, "c", 2, "1"), entry(ME, "d", 3, "1")]);
    node.answer(DeltaAck { digest: digest(&all), ..ack(sent.id) });
    assert_eq!(node.next().entries, []);
}

#[test]
fn each_round_visits_the_next_peers_in_turn() {
    let others: Vec<_> = (2..=10).map(MemberId::new).collect();
    let mut node = GossipNode::new(&others);
    for _ in 0..20 {
        let mut visited = Vec::new();
        for _ in 0..3 {
            node.now += 300;
            let round = node.round();
            assert_eq!(round.len(), 3);
            visited.extend(round.into_iter().map(|(to, _)| to));
        }
        visited.sort_unstable();
        assert_eq!(visited, others);
    }
}

#[test]
fn peer_that_never_answers_is_still_visited() {
    let mut node = GossipNode::new(&[PEER, THIRD]);
    for _ in 0..50 {
        let round = node.round();
        assert!(round.iter().any(|(to, _)| *to == PEER));
        for (to, delta) in round {
            node.handle(match to {
                PEER => Input::Failed { to, delta: delta.id },
                _ => Input::Answered { from: to, ack: ack(delta.id) },
            });
        }
    }
}
