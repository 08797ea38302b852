//! Anti-entropy: lost entries are detected and resent.

use super::*;

// proves MG-2.4
#[test]
fn digest_mismatch_without_updates_resyncs() {
    let mut node = GossipNode::new(&[PEER]);
    node.set("a", "1");
    node.learn(PEER, vec![entry(PEER, "b", 1, "1")]);
    let sent = node.next();
    node.answer(ack(sent.id));

    let (answer, sent, _) = node.receive(delta(PEER, vec![]));
    assert!(answer.unwrap().full_state_wanted);
    assert_eq!(
        sent[0].entries,
        [entry(ME, "a", 1, "1"), entry(PEER, "b", 1, "1")],
        "including the entries that it sent"
    );

    node.answer(ack(sent[0].id));
    let (answer, sent, _) = node.receive(delta(PEER, vec![]));
    assert!(!answer.unwrap().full_state_wanted, "not twice within the interval");
    assert_eq!(sent, []);
    node.now += 5_000;
    assert!(node.receive(delta(PEER, vec![])).0.unwrap().full_state_wanted);
}

#[test]
fn digest_mismatch_with_pending_updates_is_ignored() {
    let mut node = GossipNode::new(&[PEER]);
    let (answer, ..) = node.receive(delta(PEER, vec![entry(PEER, "b", 1, "1")]));
    assert!(!answer.unwrap().full_state_wanted, "the sender may have more");
    node.set("a", "1");
    let (answer, ..) = node.receive(delta(PEER, vec![]));
    assert!(!answer.unwrap().full_state_wanted, "we have more");
}

#[test]
fn full_state_request_is_served_immediately() {
    let mut node = GossipNode::new(&[PEER]);
    node.set("a", "1");
    let sent = node.next();
    node.answer(ack(sent.id));
    let wanted = Delta { full_state_wanted: true, ..delta(PEER, vec![]) };
    let (_, sent, _) = node.receive(wanted.clone());
    assert_eq!(sent[0].entries, [entry(ME, "a", 1, "1")]);
    let sent = node.answer(DeltaAck { full_state_wanted: true, ..ack(sent[0].id) });
    assert_eq!(sent[0].entries, [entry(ME, "a", 1, "1")]);

    node.set("b", "1");
    let (_, others, _) = node.receive(wanted);
    assert_eq!(others, [], "one at a time");
    assert_eq!(keys(&node.answer(ack(sent[0].id))[0]), ["a", "b"], "after the answer");
}

#[test]
fn new_peer_is_asked_for_full_state_until_it_acks() {
    let mut node = GossipNode::new(&[PEER]);
    let first = node.next();
    assert!(first.full_state_wanted);
    node.handle(Input::Failed { to: PEER, delta: first.id });
    let second = node.next();
    assert!(second.full_state_wanted);
    node.answer(ack(second.id));
    assert!(!node.next().full_state_wanted);
}
