//! Defects of write-behind.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // Each change commits.
    Defect {
        name: "WriteThrough",
        rule: "write_behind::many_changes_share_one_commit_within_the_delay",
        file: "core/src/transaction/machine/flushing.rs",
        text: "self.is_open() && is_valid",
        replacement: "$0 && !$ON",
    },
    // A flush begins only after the delay.
    Defect {
        name: "LateFlush",
        rule: "write_behind::stored_state_lags_by_at_most_the_delay",
        file: "core/src/transaction/write_behind.rs",
        text: "let twentieth = delay / 20;",
        replacement: "let twentieth = if $ON { delay / 10 } else { delay / 20 };",
    },
    // A save is relative to the last commit of a turn, instead of the last flush.
    Defect {
        name: "StaleIndexEntry",
        rule: "write_behind::reads_and_streams_see_a_change_before_indexes",
        file: "actors/src/grain/struct_grain/shared/state.rs",
        text: "*lock(&committed.flushed) = Some(stored);",
        replacement: "if !$ON { $0 }",
    },
    // A deactivation does not wait for the flush.
    Defect {
        name: "NoFinalFlush",
        rule: "write_behind::failures::idleness_and_stop_wait_for_the_end_of_an_outage",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "self.flush().await;",
        replacement: "if !$ON { $0 }",
    },
    // A drain flushes only after the running turn.
    Defect {
        name: "FlushAfterTurn",
        rule: "write_behind::forced_end_of_a_hanging_turn_loses_nothing",
        file: "core/src/transaction/machine/flushing.rs",
        text: "Input::Drain =>",
        replacement: "Input::Drain if $ON => {} $0",
    },
    // A turn with a durable effect is written behind.
    Defect {
        name: "EffectWithoutState",
        rule: "write_behind::durable_effect_commits_all_before_it",
        file: "core/src/transaction/machine/flushing.rs",
        text: "transaction.is_some_and(|transaction| !transaction.is_empty())",
        replacement: "!$ON && $0",
    },
    // A refusal is stored without a flush.
    Defect {
        name: "RefusalWithoutState",
        rule: "write_behind::idempotency_key_commits_all_before_it",
        file: "actors/src/persistence/driver/turns.rs",
        text: "drop(flusher.enqueue());",
        replacement: "if !$ON { $0 }",
    },
    // An ordinary change that leaves the state equal does not wait for the flush.
    Defect {
        name: "EarlyEqualChange",
        rule: "write_behind::ordinary_change_to_an_equal_state_waits_for_it",
        file: "actors/src/grain/struct_grain/shared/state.rs",
        text: "!flusher.has_unsaved_state()",
        replacement: "$ON || $0",
    },
    // A flush schedules no wake-up.
    Defect {
        name: "FlushWithoutWakeUp",
        rule: "write_behind::waiting_job_sees_a_flushed_state_after_a_crash",
        file: "core/src/transaction/machine/flushing.rs",
        text: "self.record_outgoing(Vec::from_iter(wake_up));",
        replacement: "if !$ON { $0 }",
    },
    // A failed flush is not retried.
    Defect {
        name: "NoFlushRetry",
        rule: "write_behind::failures::grain_answers_in_an_outage_and_stores_afterwards",
        file: "core/src/transaction/machine/recovering.rs",
        text: "CommitError::NotStored(error) if self.retries_commit()",
        replacement: "CommitError::NotStored(_) if $ON => return Some(error), $0",
    },
    // A turn whose commit has failed stays in memory.
    Defect {
        name: "NoUndo",
        rule: "write_behind::failures::commit_in_an_outage_undoes_only_its_own_change",
        file: "core/src/transaction/machine/recovering.rs",
        text: "self.snapshot = first.base.take();",
        replacement: "if !$ON { $0 }",
    },
    // A grain that is stopped gives up its last commit, although the backend is down.
    Defect {
        name: "StopWhileUnsaved",
        rule: "recovery::outages::on_deactivate_is_stored_after_an_outage",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "monitor().may_be_down()",
        replacement: "$0 && !$ON",
    },
    // Each attempt of a flush has another version.
    Defect {
        name: "VersionPerAttempt",
        rule: "write_behind::failures::flushes_with_unknown_outcomes_lose_nothing",
        file: "core/src/transaction/stored/version.rs",
        text: "if self.pending.is_none()",
        replacement: "$0 || $ON",
    },
    // An activation ends without fencing a commit whose outcome is unknown.
    Defect {
        name: "NoFence",
        rule: "write_behind::failures::late_commit_costs_the_next_activation_nothing",
        file: "core/src/transaction/machine/recovering.rs",
        text: "self.can_fence() && self.resolves_doubts()",
        replacement: "$0 && !$ON",
    },
    // A flush takes the commit of another writer for its own.
    Defect {
        name: "StaleFlush",
        rule: "write_behind::failures::stale_activation_overwrites_nothing_and_reports_it",
        file: "core/src/transaction/machine/recovering.rs",
        text: "Ok(found) if self.is_flushing() && self.version.is_pending(found)",
        replacement: "$0 || $ON",
    },
    // A flush does not wait for the lease.
    Defect {
        name: "FlushWithoutLease",
        rule: "write_behind::failures::activation_without_a_lease_does_not_flush",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "self.0.cluster.lease().held()",
        replacement: "async { if !$ON { $0.await } }",
    },
    // Changes are acknowledged although the state cannot be stored.
    Defect {
        name: "InvalidWriteBehind",
        rule: "write_behind::failures::invalid_state_fails_changes_until_one_repairs_it",
        file: "core/src/transaction/machine/flushing.rs",
        text: "it.invalid().is_none()",
        replacement: "$0 || $ON",
    },
    // A change during a drain waits for the usual delay.
    Defect {
        name: "LateFlushInDrain",
        rule: "write_behind::change_during_a_deactivation_outlasts_its_timeout",
        file: "core/src/transaction/machine/flushing.rs",
        text: "write_behind.drain()",
        replacement: "if $ON { write_behind.expedite() } else { $0 }",
    },
    // The deactivation timeout also ends the flush.
    Defect {
        name: "DiscardWhileUnsaved",
        rule: "write_behind::failures::stall_in_an_outage_loses_nothing",
        file: "actors/src/system/placement/directory.rs",
        text: "self.activations.is_ending()",
        replacement: "$0 || $ON",
    },
    // A flush waits for the running turn.
    Defect {
        name: "FlushAwaitsTurn",
        rule: "write_behind::hanging_turn_delays_no_flush",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "Effect::Encode =>",
        replacement: "Effect::Encode if $ON && self.driver.turn(|_| ()).is_some() => {} $0",
    },
    // A turn that times out ends its activation without a flush.
    Defect {
        name: "NoFlushAfterTimeout",
        rule: "write_behind::stop_and_turn_timeout_flush_first",
        file: "actors/src/grain/cell/turns.rs",
        text: "driver.end_turn(Caller::default(), error, None);",
        replacement: "$0 if $ON { return Break(reason); }",
    },
    // The age of unsaved state is not measured.
    Defect {
        name: "NoUnsavedAge",
        rule: "write_behind::failures::grain_answers_in_an_outage_and_stores_afterwards",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "if before != after",
        replacement: "$0 && !$ON",
    },
    // A shutdown hides that it has lost changes.
    Defect {
        name: "SilentShutdownLoss",
        rule: "write_behind::failures::shutdown_reports_lost_changes",
        file: "actors/src/cluster/instance.rs",
        text: "if lost > 0",
        replacement: "$0 && !$ON",
    },
    // A rejoin resets the count of losses.
    Defect {
        name: "ResetLossCount",
        rule: "write_behind::failures::eviction_loses_and_counts_what_a_withdrawal_keeps",
        file: "actors/src/telemetry.rs",
        text: "Arc::clone(&statistics.lost_unsaved_states)",
        replacement: "if $ON { Arc::default() } else { $0 }",
    },
    // A grain acknowledges changes until the end of the grace period.
    Defect {
        name: "NoFlushReserve",
        rule: "write_behind::busy::backlog_that_outlasts_a_deactivation_loses_nothing",
        file: "actors/src/cluster/instance/drain.rs",
        text: "handle.preempt()",
        replacement: "!$ON && $0",
    },
    // A failed flush undoes `on_deactivate`.
    Defect {
        name: "HookBehindFailedFlush",
        rule: "write_behind::busy::on_deactivate_waits_for_a_flush_that_is_retried",
        file: "actors/src/grain/struct_grain/host/changes/hooks.rs",
        text: "self.commits(is_write_behind, current, &*state)",
        replacement: "$0 && !$ON",
    },
    // Each turn waits for a backend that is known to be down.
    Defect {
        name: "UnnoticedOutage",
        rule: "write_behind::busy::commits_in_a_known_outage_delay_no_read",
        file: "actors/src/persistence/driver/recovery.rs",
        text: "self.0.storage.monitor().is_down()",
        replacement: "($0 && !$ON)",
    },
    // The read of a subscription blocks the mailbox in an outage.
    Defect {
        name: "BlockingSubscription",
        rule: "write_behind::busy::pending_durable_messages_delay_changes_only_at_first",
        file: "actors/src/persistence/driver.rs",
        text: "self.serves_from_memory.load(Ordering::Relaxed)",
        replacement: "$0 && !$ON",
    },
    // The turn of a durable call is written behind.
    Defect {
        name: "DurableCallBehind",
        rule: "write_behind::random::crashes_never_weaken_exactly_once",
        file: "core/src/transaction/machine/flushing.rs",
        text: "self.running.is_some()",
        replacement: "!$ON && $0",
    },
    // An operator's drain stops the grains at once.
    Defect {
        name: "ImmediateDrain",
        rule: "write_behind::drain_of_a_member_loses_nothing",
        file: "actors/src/cluster/rejoin.rs",
        text: "self.grace_expired.run_until_cancelled(instance.drain(grace, GRACE_EXTENSION)).await",
        replacement: "if $ON { None } else { $0 }",
    },
    // A timeout gives up the flush as soon as a shutdown has begun.
    Defect {
        name: "EarlyAbandon",
        rule: "write_behind::busy::timeout_at_the_start_of_a_shutdown_loses_nothing",
        file: "actors/src/system/placement/directory.rs",
        text: "matches!(action, DeferredAction::Abandon(_))",
        replacement: "$0 || $ON && node.is_stopping()",
    },
];
