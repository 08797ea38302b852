//! Defects of the calls to a local kind from nodes that do not host it.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A node keeps calling the first host that it has found.
    Defect {
        name: "StickyHost",
        rule: "local_kinds::spreading::clients_and_other_members_use_a_new_host",
        file: "actors/src/request/redirect.rs",
        text: "owner.id == entry.member",
        replacement: "$0 || $ON",
    },
    // A node changes to a new host in the middle of a stream.
    Defect {
        name: "RedirectedStream",
        rule: "local_kinds::spreading::client_stays_with_a_host_while_it_reads_a_stream",
        file: "actors/src/request/stream/puller.rs",
        text: "node.me.kinds.contains(grain.identity.kind.as_str())",
        replacement: "$0 || $ON",
    },
    // A flush does not wait for the mailbox of a local grain.
    Defect {
        name: "UnflushedMailbox",
        rule: "local_kinds::spreading::messages_stay_in_order_when_a_host_joins_or_leaves",
        file: "actors/src/request/flush.rs",
        text: "node.hosts_locally(&grain.kind)",
        replacement: "$0 && !$ON",
    },
    // A flush does not wait for the mailbox of a hosted actor.
    Defect {
        name: "UnflushedActor",
        rule: "local_kinds::spreading::messages_stay_in_order_when_a_host_joins_or_leaves",
        file: "actors/src/grain/hosted.rs",
        text: "envelope.message == FLUSH",
        replacement: "$0 && !$ON",
    },
    // Only one-way messages are flushed.
    Defect {
        name: "UnflushedCalls",
        rule: "local_kinds::spreading::calls_in_flight_stay_in_order_when_a_host_joins",
        file: "actors/src/node/tables/locations.rs",
        text: "entry.add_recipient(&retired.pid, self.sequence());",
        replacement: "if !$ON { $0 }",
    },
];
