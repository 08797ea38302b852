//! The defects that the mixed workload must find.

pub(crate) struct Defect {
    /// Adjacent entries with the same name are patches of one defect.
    pub(crate) name: &'static str,
    /// The rule of the workload that it violates, or the test that it fails.
    pub(crate) rule: &'static str,
    pub(crate) file: &'static str,
    /// It must occur once in the file.
    pub(crate) text: &'static str,
    /// `$0` stands for the text, and `$ON` for whether this defect is switched on. If it is off, nothing may change.
    pub(crate) replacement: &'static str,
}

pub(crate) const DEFECTS: &[Defect] = &[
    // An attempt does not load the recorded steps.
    Defect {
        name: "NoReplay",
        rule: "recorded_step_never_begins_again",
        file: "actors/src/grain/struct_grain/job/runner.rs",
        text: "if steps == 0",
        replacement: "$0 || $ON",
    },
    // An erasure leaves the calls that other grains have scheduled.
    Defect {
        name: "ErasureSkipsSchedules",
        rule: "erasure_leaves_no_earlier_call",
        file: "actors/src/system/admin/erasure/pass.rs",
        text: "self.search_storage(self.scope, Source::OtherSchedules).await?;",
        replacement: "if !$ON { $0 }",
    },
    // A follower reopens its stream like a new reader.
    Defect {
        name: "FollowerRecreates",
        rule: "follower_recreates_no_grain",
        file: "actors/src/request/stream/follower.rs",
        text: "self.grain.metadata.forbid_creation();",
        replacement: "if !$ON { $0 }",
    },
    // An operator's command applies to a dead letter that has recorded more steps since it was read.
    Defect {
        name: "StaleCommand",
        rule: "recorded_step_never_begins_again",
        file: "core/src/transaction/job/table.rs",
        text: "&steps.to_be_bytes()",
        replacement: "&(if $ON { 0 } else { steps }).to_be_bytes()",
    },
    // A replay does not find the record of a patch that it has passed.
    Defect {
        name: "ForgottenPatch",
        rule: "patch_applies_to_a_new_job",
        file: "core/src/transaction/job/journal.rs",
        text: "if self.recorded.contains_key(&StepKey::of(&record))",
        replacement: "$0 && !($ON && self.has_record_from(self.order.position_of_branch()))",
    },
    // An operator's end of a wait succeeds without a commit.
    Defect {
        name: "UnstoredWake",
        rule: "wake_is_stored_before_its_reply",
        file: "actors/src/grain/struct_grain/job/turns.rs",
        text: "Some(Request::EndWait(wait)) =>",
        replacement: "Some(Request::EndWait(_)) if $ON => return Ok(reply(Vec::new(), is_applied)), $0",
    },
    // A call that has succeeded stays the loser against its time limit.
    Defect {
        name: "LostRace",
        rule: "last_call_excludes_the_fallback",
        file: "core/src/transaction/job/races.rs",
        text: "has_beaten_call.then_some(",
        replacement: "(has_beaten_call && !$ON).then_some(",
    },
    // The result of a step is recorded again when its message is repeated.
    Defect {
        name: "RepeatedRecord",
        rule: "step_has_one_result",
        file: "actors/src/grain/struct_grain/job/turns.rs",
        text: "Some(_) if admission == Admission::Duplicate",
        replacement: "Some(Request::Record(_)) if $ON && admission == Admission::Duplicate => {} $0",
    },
    // A later attempt runs a recorded update again.
    Defect {
        name: "RepeatedUpdate",
        rule: "update_is_committed_once",
        file: "actors/src/grain/struct_grain/job/attempt.rs",
        text: "self.next(name, StepKind::Update).await;",
        replacement: "$0 if $ON { self.run.lock().journal.take(&step); }",
    },
    // A supervisor plans for the latest snapshot without waiting for its commit.
    Defect {
        name: "EarlyJob",
        rule: "job_begins_after_its_commit",
        file: "actors/src/grain/struct_grain/job/supervisor.rs",
        text: "= driver.readable_snapshot().await {",
        replacement: "= if $ON && !driver.pipeline.is_closed() { driver.pipeline.latest_snapshot() } \
                      else { driver.readable_snapshot().await } {",
    },
    // The result of a step is recorded although its job is gone.
    Defect {
        name: "LateRecord",
        rule: "cancelled_job_records_nothing",
        file: "actors/src/grain/struct_grain/job/turns.rs",
        text: "Some(_) if admission == Admission::Stale",
        replacement: "Some(Request::Record(_)) if $ON && jobs.get(&message.job).is_none() => {} $0",
    },
    // Running steps end with their activation.
    Defect {
        name: "AbortOnMove",
        rule: "planned_move_repeats_no_step",
        file: "actors/src/grain/struct_grain/job/supervisor.rs",
        text: "self.finish_steps(needs_heartbeats).await;",
        replacement: "if $ON { self.abort_all().await; } $0",
    },
    // A runner that has lost its activation sends no heartbeats while its steps run.
    Defect {
        name: "NoHeartbeat",
        rule: "planned_move_repeats_no_step",
        file: "actors/src/grain/struct_grain/job/supervisor.rs",
        text: "sleep_until(next), if needs_heartbeats",
        replacement: "$0 && (!$ON || self.handles.is_empty())",
    },
    // A step begins although its job is free.
    Defect {
        name: "NoClaim",
        rule: "planned_move_repeats_no_step",
        file: "actors/src/grain/struct_grain/job/attempt.rs",
        text: "jobs.is_claimed(&run.id, run.me)",
        replacement: "$0 || $ON",
    },
    // The wake-up does not activate its grain.
    Defect {
        name: "NoWakeUp",
        rule: "job_ends_without_a_caller",
        file: "actors/src/persistence/wakes.rs",
        text: "let target = WakeTarget { grain, is_inbox: due",
        replacement: "let wake_up = gristmill_core::transaction::job::wake_up_id(); \
                      if $ON && matches!(&*due.calls, [call] if call.id.ends_with(&wake_up)) { return; } $0",
    },
    // A turn that saves the state does not bring the wake-up forward.
    Defect {
        name: "UnseenState",
        rule: "job_ends_without_a_caller",
        file: "actors/src/grain/struct_grain/job/turns.rs",
        text: "jobs.end_turn(save.is_some()",
        replacement: "$0 && !$ON",
    },
    // Discarding the dead letter of a job does not remove its steps.
    Defect {
        name: "LeftSteps",
        rule: "ended_job_leaves_no_rows",
        file: "core/src/transaction/changes.rs",
        text: "steps.min(MAX_STEPS)",
        replacement: "(if $ON { 0 } else { $0 })",
    },
    // A deletion does not send the fallbacks of jobs.
    Defect {
        name: "LostFallback",
        rule: "job_has_one_outcome",
        file: "core/src/transaction/batch/deletion.rs",
        text: "key.starts_with(&jobs)",
        replacement: "$0 && !$ON",
    },
    // A deletion sends the fallback of a job that has recorded its last step.
    Defect {
        name: "ResultAndFallback",
        rule: "fallback_of_job_has_a_cause",
        file: "actors/src/grain/struct_grain/job/deletion.rs",
        text: "self.jobs.end_in_deletion(driver.grain(), self.id, &mut open.transaction, wall_clock())",
        replacement: "if !$ON { $0 }",
    },
    // A job that only waits counts as running.
    Defect {
        name: "BusyWait",
        rule: "waiting_job_lets_its_grain_deactivate",
        file: "actors/src/grain/struct_grain/job/turns.rs",
        text: "deadline_of(run, jobs, revision)",
        replacement: "$0.filter(|_| !$ON)",
    },
    // The steps of the previous activation hold no permit.
    Defect {
        name: "ForeignStepIsFree",
        rule: "steps_keep_their_concurrency",
        file: "core/src/transaction/job/scheduler/limit.rs",
        text: "self.foreign = foreign;",
        replacement: "self.foreign = if $ON { 0 } else { foreign };",
    },
    // The time of the last step is not stored.
    Defect {
        name: "ForgottenRate",
        rule: "steps_keep_their_rate",
        file: "core/src/transaction/job/backlog.rs",
        text: "row.last_step = if row.last_step > horizon",
        replacement: "row.last_step = if $ON { 0 } else if row.last_step > horizon",
    },
    // A round opens the jobs that are cancelled.
    Defect {
        name: "CancelledJobOpens",
        rule: "cancelled_job_is_not_opened",
        file: "core/src/transaction/job/round.rs",
        text: "self.backlog.is_cancelled(&call, number)",
        replacement: "$0 && !$ON",
    },
    // A step does not wait for a commit that changes its limits.
    Defect {
        name: "StaleLimit",
        rule: "paused_queue_begins_no_step",
        file: "actors/src/grain/struct_grain/job/limited.rs",
        text: "slot.agrees_with(source)",
        replacement: "($0 || $ON)",
    },
    // The end of a parent does not cancel its children.
    Defect {
        name: "OrphanedChild",
        rule: "ended_queues_leave_no_rows",
        file: "core/src/transaction/job/children.rs",
        text: "turn.send(call);",
        replacement: "if !$ON { $0 }",
    },
    // A caller is answered when its method returns.
    Defect {
        name: "EarlyReply",
        rule: "reply_follows_its_commit",
        file: "actors/src/grain/cell/turns.rs",
        text: "let local = caller.deadline.filter(|_| caller.reply.is_local());",
        replacement: "let mut caller = caller; \
                      if $ON && caller.deadline.is_some() { caller.reply.take().answer(answer.clone()); } $0",
    },
    // A cell starts turns after the lease of its member has expired.
    Defect {
        name: "NoLeaseCheck",
        rule: "evicted_member_starts_no_turn",
        file: "actors/src/grain/cell/turns.rs",
        text: "!self.context.cluster.lease().holds(now, &mut turn.lease)",
        replacement: "$0 && !$ON",
    },
    // A trait grain keeps the changes of a failed turn in memory.
    Defect {
        name: "NoReload",
        rule: "error_undoes_its_turn",
        file: "actors/src/grain/cell/transactions.rs",
        text: "!driver.take_reload()",
        replacement: "$0 || $ON",
    },
    // A commit with an unknown outcome is reported as not stored.
    Defect {
        name: "UnknownAsAborted",
        rule: "error_says_what_may_have_happened",
        file: "actors/src/persistence/backend.rs",
        text: "_ => CommitError::Unknown(error),",
        replacement: "_ if $ON => CommitError::NotStored(StorageError::NotSaved(error.to_string())), $0",
    },
    // A commit that conflicts with another counts as stored.
    Defect {
        name: "IgnoredConflict",
        rule: "reply_follows_its_commit",
        file: "actors/src/persistence/driver/io.rs",
        text: "stored.map_err(|error| self.backend.commit_error(error, &[]))",
        replacement: "if $ON && matches!(stored, Err(StorageError::StaleWriter)) { return Ok(Vec::new()); } $0",
    },
    // A commit replaces any version of the record.
    Defect {
        name: "AnyVersion",
        rule: "commit_is_never_overwritten",
        file: "actors/src/persistence/driver/io.rs",
        text: "let is_save =",
        replacement: "if $ON && let Some(state) = &mut write.state \
                      && let Ok(record) = self.backend.storage.load(&self.backend.grain).await \
                      { state.old = record.map(|record| record.version); } $0",
    },
    // An activation ignores the jobs that it has read with its record.
    Defect {
        name: "UnloadedJobs",
        rule: "work_finishes_unless_it_always_fails",
        file: "actors/src/persistence/driver/read.rs",
        text: "pages.pop()",
        replacement: "$0.map(|rows| if $ON { Vec::new() } else { rows })",
    },
    // The reply to a call with an idempotency key is not stored.
    Defect {
        name: "LostAnswer",
        rule: "keyed_call_has_one_outcome",
        file: "actors/src/persistence/driver/io.rs",
        text: "let is_save =",
        replacement: "write.rows.retain(|(key, _)| \
                      !$ON || !gristmill_core::transaction::keys::Table::Answers.has(key)); $0",
    },
    // A commit appends its durable calls in reverse.
    Defect {
        name: "ReversedCalls",
        rule: "durable_calls_stay_in_order",
        file: "actors/src/persistence/driver/io.rs",
        text: "let is_save =",
        replacement: "if $ON { write.rows.reverse(); } $0",
    },
    // A read takes the latest snapshot without waiting for its commit.
    Defect {
        name: "EarlyRead",
        rule: "read_sees_only_stored_state",
        file: "actors/src/persistence/driver/snapshots.rs",
        text: "machine.stored_snapshot(|| clock.read(now)).cloned()",
        replacement: "if $ON { return machine.snapshot().cloned(); } $0",
    },
    // A turn does not see the rows of pending commits.
    Defect {
        name: "UnseenRows",
        rule: "turn_sees_the_rows_of_earlier_turns",
        file: "core/src/transaction/row_read.rs",
        text: "changes.into_iter().filter(|(key, _)| covered.contains(key)) {",
        replacement: "$0 if $ON { break; }",
    },
    // A durable call loses its metadata.
    Defect {
        name: "LostMetadata",
        rule: "turn_has_the_metadata_of_its_sender",
        file: "actors/src/persistence/driver/turns.rs",
        text: "origin.metadata = Values::stored(call.metadata);",
        replacement: "if !$ON { $0 }",
    },
    // A deletion leaves the grain's index entries.
    Defect {
        name: "LeftIndexEntry",
        rule: "index_changes_with_the_state",
        file: "actors/src/persistence/driver/turns.rs",
        text: "entries_of_versions(self.telemetry(), indexes, name, record.as_ref()));",
        replacement: "$0 if $ON { entries.clear(); }",
    },
    // No sweeper recovers the lost wake of an inbox.
    Defect {
        name: "NoSweeper",
        rule: "work_finishes_unless_it_always_fails",
        file: "actors/src/persistence/wakes.rs",
        text: "is_inbox: due.calls.is_empty() };",
        replacement: "$0 if $ON && target.is_inbox { return; }",
    },
    // A call is retried after an unknown outcome although it is not idempotent.
    Defect {
        name: "UnsafeRetry",
        rule: "call_without_a_key_runs_at_most_once",
        file: "actors/src/request/retry.rs",
        text: "policy, self.idempotent",
        replacement: "$0 || $ON",
    },
    // A message counts as handled if its delivery has an unknown outcome or has not reached the subscriber.
    Defect {
        name: "DroppedMessage",
        rule: "subscriber_misses_no_durable_message",
        file: "actors/src/system/topic/handlers.rs",
        text: "Err(error) if is_reached &&",
        replacement: "Err(_) if $ON => MessageOutcome::Handled, $0",
    },
    // A subscriber does not recognize a message that it has handled.
    Defect {
        name: "RepeatedMessage",
        rule: "subscriber_commits_a_message_at_most_once",
        file: "actors/src/grain/cell/published.rs",
        text: "Ok(match driver.begin_published(",
        replacement: "let mut state = state; \
            if $ON { state.position = state.position.map(|at| at.min(published.entry.number - 1)); } $0",
    },
    // A grain handles messages after it has unsubscribed.
    Defect {
        name: "IgnoredUnsubscribe",
        rule: "only_a_subscriber_handles_messages",
        file: "actors/src/grain/cell/published.rs",
        text: "if !self.may_resume(message).await",
        replacement: "let mut state = state; state.position = state.position.or($ON.then_some(published.after)); $0",
    },
    // A deletion does not notify the grain's topics.
    Defect {
        name: "LeftSubscriber",
        rule: "topic_stores_exactly_its_subscribers",
        file: "core/src/transaction/batch/deletion.rs",
        text: "subscription::unsubscription(&key, now)",
        replacement: "$0.filter(|_| !$ON)",
    },
    // An interrupted stream ends like a complete one.
    Defect {
        name: "SilentInterruption",
        rule: "stream_is_complete_or_interrupted",
        file: "actors/src/request/stream/puller.rs",
        text: "Err(error) => return Some(Err(interrupted(error))),",
        replacement: "Err(_) if $ON => return Some(Ok(Batch { end: Some(End::default()), ..Batch::default() })), $0",
    },
    // A grain that moves skips `on_deactivate`.
    Defect {
        name: "MoveSkipsHook",
        rule: "acknowledged_change_is_lost_only_with_a_cause",
        file: "actors/src/grain/struct_grain/host/changes.rs",
        text: "definition.on_deactivate",
        replacement: "$0.filter(|_| !$ON || reason != DeactivationReason::OwnershipMoved)",
    },
    // A rejoin resets the count of lost write-behind changes.
    Defect {
        name: "ForgottenLoss",
        rule: "loss_on_a_running_member_is_counted",
        file: "actors/src/telemetry.rs",
        text: "metrics.lost_unsaved_states = Arc::clone(&statistics.lost_unsaved_states);",
        replacement: "if !$ON { $0 }",
    },
    // A change that is undone starts its timer.
    Defect {
        name: "UndoneTimer",
        rule: "timer_ticks_from_its_start_to_its_stop",
        file: "actors/src/grain/struct_grain/host/timers.rs",
        text: "Ok(Some(pending)) =>",
        replacement: "Ok(Some(pending)) if $ON => pending.apply(), $0",
    },
    // A grain does not learn that a reader has left.
    Defect {
        name: "LingeringReader",
        rule: "exactly_the_readers_are_present",
        file: "actors/src/grain/struct_grain/host/presence.rs",
        text: "tracker.leave().await;",
        replacement: "if !$ON { $0 }",
    },
    // A follower ends with a transient error.
    Defect {
        name: "FollowerGivesUp",
        rule: "follower_outlasts_all_faults",
        file: "actors/src/request/stream/follower.rs",
        text: "Some(Err(error)) if is_transient(&error)",
        replacement: "$0 && !$ON",
    },
    // Only calls activate a singleton.
    Defect {
        name: "PassiveSingleton",
        rule: "singleton_is_active_without_a_caller",
        file: "actors/src/grain/kind.rs",
        text: "self.singletons.insert(name.to_string());",
        replacement: "if !$ON { $0 }",
    },
    // A grain passes on the parcel from which it has started.
    Defect {
        name: "ReusedParcel",
        rule: "grain_never_starts_from_an_older_state",
        file: "actors/src/grain/moving.rs",
        text: "parcels.arrived.is_some()",
        replacement: "$0 && !$ON",
    },
    // An idle grain leaves a parcel.
    Defect {
        name: "IdlenessMoves",
        rule: "only_a_move_keeps_memory",
        file: "core/src/placement/deactivation.rs",
        text: "self.memory == Some(Memory::Moves)",
        replacement: "$0 || $ON && self.memory == Some(Memory::Dropped)",
    },
    // A parked grain waits for a call.
    Defect {
        name: "PassiveArrival",
        rule: "moved_grain_resumes_without_a_caller",
        file: "core/src/placement/activations/parking.rs",
        text: "!is_wanted",
        replacement: "$0 || $ON",
    },
    // A state moves without its timers.
    Defect {
        name: "TimersStayBehind",
        rule: "timers_move_with_their_state",
        file: "actors/src/call/parcel.rs",
        text: "self.timers = timers;",
        replacement: "if !$ON { $0 }",
    },
    // A transient error of `on_activate` drops the state that has arrived.
    Defect {
        name: "FailedStartResets",
        rule: "planned_move_resets_no_grain",
        file: "actors/src/grain/moving.rs",
        text: "if !keeps_memory",
        replacement: "$0 || $ON && failed_starts > 0",
    },
    // The new owner drops the unsaved changes that it has fetched.
    Defect {
        name: "RefusedFlush",
        rule: "unsaved_change_reaches_a_successor",
        file: "core/src/placement/activations/parking.rs",
        text: "match self.table.of_identity(&identity) {",
        replacement: "if $ON && parcel.has_flush { let cause = DropCause::Outdated; \
                      return out.event(InternalEvent::ParcelDropped { identity, has_flush: true, cause }); } $0",
    },
    // The directory drops a parcel without reporting it.
    Defect {
        name: "SilentDrop",
        rule: "loss_in_transit_is_counted",
        file: "core/src/placement/activations/parking.rs",
        text: "if let Some(identity) = self.unpark(activation, out)",
        replacement: "$0 && !$ON",
    },
    // The last grain of an atomic call commits without the first write.
    Defect {
        name: "PartialCommit",
        rule: "atomic_call_is_stored_whole",
        file: "actors/src/persistence/driver/participant/commit.rs",
        text: "writes.into_iter().map(commit_of)",
        replacement: "writes.into_iter().skip(usize::from($ON)).map(commit_of)",
    },
    // The grains of an atomic call do not store its key.
    Defect {
        name: "UnstoredAtomicKey",
        rule: "atomic_call_has_one_outcome",
        file: "actors/src/request/atomic.rs",
        text: "let stores_key = call.has_key()",
        replacement: "$0 && !$ON",
    },
    // After a merge, members start grains without asking the other cluster.
    Defect {
        name: "MergeWithoutHandover",
        rule: "planned_move_resets_no_grain",
        file: "core/src/placement/activations.rs",
        text: "self.handover.restart(now, start.version, start.trusts_peers);",
        replacement: "if !$ON { $0 }",
    },
    // A merge ignores that a member has stalled.
    Defect {
        name: "OlderStateRemains",
        rule: "replaced_activation_starts_no_turn",
        file: "core/src/placement/activations/merge.rs",
        text: "is_current: !start.has_stalled",
        replacement: "$0 || $ON",
    },
    // A member accepts any cluster that has had its address.
    Defect {
        name: "TrustsStrangers",
        rule: "clusters_stay_apart",
        file: "core/src/membership/join/strangers.rs",
        text: "have_met || share_an_address",
        replacement: "$ON || $0",
    },
    // One seed of another cluster fails a start.
    Defect {
        name: "OneBadSeed",
        rule: "the cluster does not recover",
        file: "core/src/membership/join.rs",
        text: "self.rejection(|_| all_reject)",
        replacement: "self.rejection(|_| all_reject || $ON)",
    },
];
