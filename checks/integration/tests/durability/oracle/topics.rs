//! Checks what the subscribers of the round's durable topic have committed. A message is identified by its operation.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, Verdict};
use crate::history::History;
use crate::messages::{Effect, Entry};
use crate::snapshot::Snapshot;

pub(super) fn check_delivery(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    let published: BTreeSet<_> = snapshot.entries(Effect::Published).map(|(_, entry)| entry.operation).collect();
    for (name, grain) in &snapshot.grains {
        let mut report = |detail| verdict.report(Check::Delivery, name, detail);
        let mut subscription = None;
        let mut received = BTreeSet::new();
        for entry in &grain.journal {
            match entry.effect() {
                Effect::Subscribed => subscription = subscription.or(Some(entry.operation)),
                Effect::Unsubscribed => subscription = None,
                Effect::Received => {
                    if !received.insert(entry.operation) {
                        report(format!("{entry:?} is repeated"));
                    } else if !published.contains(&entry.operation) {
                        report(format!("{entry:?} was never published"));
                    } else if subscription.is_none() {
                        report(format!("{entry:?} came without a subscription"));
                    }
                }
                _ => {}
            }
        }
        // A subscription that has ended may have left any number of messages unhandled.
        let subscription = history.operations.iter().find(|operation| Some(operation.id) == subscription);
        let Some((since, _)) = subscription.and_then(|operation| operation.answer()) else { continue };
        for operation in history.operations.iter().filter(|operation| operation.began > since) {
            if published.contains(&operation.id) && !received.contains(&operation.id) {
                report(format!("subscribed since {since}, but has not received {operation:?}"));
            }
        }
    }
}

pub(super) fn check_order(snapshot: &Snapshot, verdict: &mut Verdict) {
    for (other, grain) in &snapshot.grains {
        for effect in [Effect::Published, Effect::Received] {
            let positions: BTreeMap<_, _> = grain.entries(effect).map(|it| (it.operation, it.position)).collect();
            let position = |entry: &Entry| positions.get(&entry.operation);
            for (name, subscriber) in &snapshot.grains {
                let common: Vec<_> = subscriber.entries(Effect::Received).filter(|it| position(it).is_some()).collect();
                if let Some(pair) = common.windows(2).find(|pair| position(pair[0]) > position(pair[1])) {
                    let detail = format!("{other} has {effect:?} these in the opposite order: {pair:?}");
                    verdict.report(Check::TopicOrder, name, detail);
                }
            }
        }
    }
}
