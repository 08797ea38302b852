//! Defects of singletons and local kinds.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // A singleton has the idle timeout of its kind.
    Defect {
        name: "IdleSingleton",
        rule: "singletons::singleton_is_never_idle_and_needs_no_database",
        file: "actors/src/grain/kind.rs",
        text: "if self.singletons.contains(&context.identity.identity)",
        replacement: "$0 && !$ON",
    },
    // A singleton is still requested from its previous owner.
    Defect {
        name: "StaleSingletonOwner",
        rule: "singletons::singleton_is_back_within_a_second_of_the_failover",
        file: "actors/src/system/placement/singletons.rs",
        text: "self.node.owner(&self.grain) != owner",
        replacement: "$0 && !$ON",
    },
    // A new owner requests a singleton late.
    Defect {
        name: "LateSingleton",
        rule: "singletons::singleton_follows_a_rolling_restart_at_once",
        file: "actors/src/system/placement/singletons.rs",
        text: "let clock = self.node.clock;",
        replacement: "$0 if $ON { sleep(Duration::from_millis(200)).await; }",
    },
    // The owner misses the end of a singleton.
    Defect {
        name: "MissedSingletonEnd",
        rule: "singletons::singleton_returns_after_a_stop_and_a_panic",
        file: "actors/src/system/placement/directory.rs",
        text: "node.singletons.activation_ended(&identity);",
        replacement: "if !$ON { $0 }",
    },
    // Other members miss the end of a singleton.
    Defect {
        name: "MissedSingletonAnnouncement",
        rule: "singletons::one_member_that_declares_singletons_is_enough",
        file: "actors/src/system/placement/pid_cache.rs",
        text: "self.node.singletons.activation_ended(&identity);",
        replacement: "if !$ON { $0 }",
    },
    // Only the first instance of a node keeps singletons active.
    Defect {
        name: "NoSingletonAfterRejoin",
        rule: "singletons::singleton_runs_on_a_member_that_has_rejoined",
        file: "actors/src/cluster/instance.rs",
        text: "!node.config.hosting.singletons.is_empty()",
        replacement: "$0 && (known.is_empty() || !$ON)",
    },
    // The backoff of a failing singleton does not grow.
    Defect {
        name: "ConstantSingletonBackoff",
        rule: "singletons::failing_singleton_backs_off_and_is_reported",
        file: "core/src/singleton.rs",
        text: "shortest_backoff(self.failures)",
        replacement: "(if $ON { 1_000 } else { $0 })",
    },
    // A singleton that keeps stopping is activated without a backoff.
    Defect {
        name: "BusySingleton",
        rule: "singletons::singleton_that_keeps_stopping_backs_off",
        file: "core/src/singleton.rs",
        text: "self.retries == 0",
        replacement: "$0 || $ON",
    },
    // An outage counts as a failure of the singleton.
    Defect {
        name: "SlowSingletonAfterOutage",
        rule: "singletons::stored_singleton_is_back_soon_after_an_outage",
        file: "core/src/singleton.rs",
        text: "let delay = if",
        replacement: "$0 $ON ||",
    },
    // A call to a local kind goes to the owner.
    Defect {
        name: "RemoteLocalGrain",
        rule: "local_kinds::calls_and_streams_stay_on_their_member",
        file: "actors/src/request/resolve.rs",
        text: "if node.hosts_locally(&identity.kind)",
        replacement: "$0 && !$ON",
    },
    // A change of the topology drains local grains.
    Defect {
        name: "MovingLocalGrain",
        rule: "local_kinds::local_grains_never_move",
        file: "core/src/placement/activations/drain.rs",
        text: "!self.local.contains(self.table.kind_of(*activation))",
        replacement: "$0 || $ON",
    },
    // A confirmation lists local grains.
    Defect {
        name: "LocalGrainInHandover",
        rule: "local_kinds::member_that_disagrees_waits_for_no_local_grain",
        file: "core/src/placement/activations.rs",
        text: "!self.local.contains(kind) && belongs_to",
        replacement: "(!self.local.contains(kind) || $ON) && belongs_to",
    },
    // A shutdown drains local grains together with the others.
    Defect {
        name: "EarlyLocalDrain",
        rule: "local_kinds::shutdown_drains_local_grains_last",
        file: "core/src/placement/activations/local.rs",
        text: "if !self.kinds.is_empty()",
        replacement: "$0 && !$ON",
    },
    // Other grains may use up the grace period.
    Defect {
        name: "LateLocalDrain",
        rule: "local_kinds::hanging_grain_leaves_local_grains_time_to_flush",
        file: "core/src/placement/activations/local.rs",
        text: "(grace - grace / 4)",
        replacement: "(if $ON { grace } else { grace - grace / 4 })",
    },
    // The last member leaves before its local grains flush.
    Defect {
        name: "LastMemberLosesBatch",
        rule: "local_kinds::last_member_flushes_to_its_own_grains",
        file: "actors/src/cluster/instance/wind_down.rs",
        text: "orphaned.iter().all(|kind| node.config.hosting.is_local(kind.as_str()))",
        replacement: "$0 || $ON",
    },
    // A drained member keeps its local kinds.
    Defect {
        name: "DrainedLocalHost",
        rule: "local_kinds::drained_member_calls_another_host",
        file: "actors/src/node.rs",
        text: "Role::Member && self.hosts()",
        replacement: "Role::Member && (self.hosts() || $ON)",
    },
    // A failed commit ends a local grain.
    Defect {
        name: "OutageLosesBatch",
        rule: "local_kinds::batch_survives_a_flush_during_an_outage",
        file: "core/src/transaction/machine/recovering.rs",
        text: "Some(Durability::Local) => true",
        replacement: "Some(Durability::Local) => !$ON",
    },
    // A call chain does not distinguish the activations of a local grain.
    Defect {
        name: "FalseLocalCycle",
        rule: "local_kinds::only_a_call_to_the_same_activation_is_a_cycle",
        file: "actors/src/call/running.rs",
        text: "if self.is_local",
        replacement: "$0 && !$ON",
    },
    // A local grain may use the stored data of its identity.
    Defect {
        name: "StoringLocalGrain",
        rule: "local_kinds::local_grain_stores_nothing_under_its_identity",
        file: "actors/src/grain/local.rs",
        text: ".hosting.is_local(kind)",
        replacement: "$0 && !$ON",
    },
    // A local grain runs durable calls.
    Defect {
        name: "DurableCallToLocalGrain",
        rule: "local_kinds::durable_call_from_another_member_is_rejected",
        file: "actors/src/grain/cell/transactions.rs",
        text: "InternalStep::Call(..) if self.settings.is_local",
        replacement: "$0 && !$ON",
    },
    // Each instance of a node builds the services.
    Defect {
        name: "RebuiltServices",
        rule: "services::services_are_built_once_and_outlast_a_rejoin",
        file: "actors/src/cluster/instance.rs",
        text: "kind.build_services(context)",
        replacement: "let mut copy = kind.clone(); let kind = if $ON { &mut copy } else { kind }; $0",
    },
    // A client in the services keeps the activation that holds them.
    Defect {
        name: "LeakedServices",
        rule: "services::services_are_dropped_after_a_shutdown",
        file: "actors/src/request/attempt.rs",
        text: "node.config.hosting.has_context(kind)",
        replacement: "$0 && !$ON",
    },
    // The simulation takes the call of a tick for one of the test.
    Defect {
        name: "TickResumesFaults",
        rule: "singletons::calls_of_a_tick_resume_no_faults_after_settle",
        file: "testkit/src/world/state.rs",
        text: "&& !is_ticking",
        replacement: "&& (!is_ticking || $ON)",
    },
    // A call does not inherit the metadata of the running turn.
    Defect {
        name: "NoInheritance",
        rule: "services::calls_of_services_inherit_from_the_turn",
        file: "actors/src/request/delivery.rs",
        text: "let mut metadata = own.inheriting(&Running::metadata());",
        replacement: "$0 if $ON { metadata = own.clone(); }",
    },
];
