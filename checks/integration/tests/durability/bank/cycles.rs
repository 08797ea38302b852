//! Checks that a history of list appends is strictly serializable: its dependencies and its real-time order have no
//! cycle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations", 2020).
//!
//! The final lists give the order of the writes to each account. A read follows the last write that it contains, and
//! precedes the next one.

use std::collections::{BTreeMap, BTreeSet};

use super::workload::{History, Outcome};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Call(u64),
    /// The time of the acknowledgement with this rank. These nodes keep the number of real-time edges linear.
    Instant(usize),
}

/// The predecessors of each node.
#[derive(Default)]
struct Graph(BTreeMap<Node, BTreeSet<Node>>);

pub(super) fn check(history: &History) -> Result<(), String> {
    let mut graph = Graph::default();
    graph.add_dependencies(history)?;
    graph.add_real_time(history);
    graph.find_cycle().map_or(Ok(()), |cycle| Err(format!("each of these follows the next, in a cycle: {cycle:?}")))
}

impl Graph {
    fn add(&mut self, earlier: Node, later: Node) {
        self.0.entry(later).or_default().insert(earlier);
    }

    fn add_dependencies(&mut self, history: &History) -> Result<(), String> {
        for pair in history.last.iter().flat_map(|purse| purse.calls.windows(2)) {
            self.add(Node::Call(pair[0]), Node::Call(pair[1]));
        }
        for call in &history.calls {
            let Outcome::Succeeded(purses) = &call.outcome else { continue };
            let reader = Node::Call(call.plan.number);
            for (account, read) in call.plan.reads.iter().zip(purses) {
                let Some(later) = history.last[*account].calls.strip_prefix(&read.calls[..]) else {
                    return Err(format!("{:?} has read a list that account {account} has never stored", call.plan));
                };
                if let Some(writer) = read.calls.last() {
                    self.add(Node::Call(*writer), reader);
                }
                if let Some(writer) = later.first() {
                    self.add(reader, Node::Call(*writer));
                }
            }
        }
        Ok(())
    }

    /// A call with an unknown outcome may take effect at any time after it began.
    fn add_real_time(&mut self, history: &History) {
        let mut acknowledged: Vec<_> =
            history.calls.iter().filter(|call| matches!(call.outcome, Outcome::Succeeded(_))).collect();
        acknowledged.sort_by_key(|call| call.ended);
        for (rank, call) in acknowledged.iter().enumerate() {
            self.add(Node::Call(call.plan.number), Node::Instant(rank));
            self.add(Node::Instant(rank), Node::Instant(rank + 1));
        }
        for call in &history.calls {
            if let Some(rank) = acknowledged.partition_point(|earlier| earlier.ended < call.began).checked_sub(1) {
                self.add(Node::Instant(rank), Node::Call(call.plan.number));
            }
        }
    }

    /// Searches depth first, without recursion.
    fn find_cycle(&self) -> Option<Vec<Node>> {
        let mut finished = BTreeSet::new();
        for start in self.0.keys() {
            let mut path = vec![*start];
            while let Some(node) = path.last().copied() {
                let Some(next) = self.0.get(&node).into_iter().flatten().find(|it| !finished.contains(*it)) else {
                    finished.extend(path.pop());
                    continue;
                };
                if let Some(first) = path.iter().position(|it| it == next) {
                    return Some(path.split_off(first));
                }
                path.push(*next);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::bank::purse::Purse;
    use crate::bank::workload::{Call, Plan};

    /// Call 1 appends during the first two seconds. Call 2 begins at this time, and reads the empty list.
    fn stale_read_at(seconds: u64) -> History {
        let start = Instant::now();
        let call = |plan, began, purses| {
            let began = start + Duration::from_secs(began);
            Call { plan, began, ended: began + Duration::from_secs(2), outcome: Outcome::Succeeded(purses) }
        };
        let append = call(Plan { number: 1, changes: vec![(0, 0)], ..Plan::default() }, 0, vec![]);
        let read = call(Plan { number: 2, reads: vec![0], ..Plan::default() }, seconds, vec![Purse::default()]);
        History { calls: vec![append, read], last: vec![Purse { calls: vec![1], ..Purse::default() }] }
    }

    #[test]
    fn read_may_miss_only_a_concurrent_append() {
        assert_eq!(check(&stale_read_at(1)), Ok(()));
        assert!(check(&stale_read_at(3)).unwrap_err().contains("cycle"));
    }
}
