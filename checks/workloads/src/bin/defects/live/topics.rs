//! Defects of live topics.

use crate::table::Defect;

pub(super) const DEFECTS: &[Defect] = &[
    // An at-most-once message goes through the stored topic.
    Defect {
        name: "StoredLiveMessage",
        rule: "topics::publishing::publishing_needs_no_commit_and_no_database",
        file: "actors/src/system/topic/typed/topic.rs",
        text: "!self.is_durable && is_supported(",
        replacement: "!$ON && $0",
    },
    // A message leaves before its turn has ended.
    Defect {
        name: "EarlyLiveMessage",
        rule: "topics::publishing::undone_turn_publishes_nothing",
        file: "actors/src/system/topic/typed/topic.rs",
        text: "Ok(message) => Route::Direct",
        replacement: "Ok(message) if $ON => \
            Route::Direct.push(self.context.cluster().instance(), &topic, message, \
            Source::Caller(oneshot::channel().0)), $0",
    },
    // A topic does not recognize a batch that is sent again.
    Defect {
        name: "RepeatedBatch",
        rule: "topics::publishing::retried_batch_is_published_once",
        file: "core/src/topic/live/publishers.rs",
        text: "known.sequence.saturating_sub(batch.sequence)",
        replacement: "if $ON { 0 } else { $0 }",
    },
    // An activation ends while its messages are queued.
    Defect {
        name: "OvertakenPublication",
        rule: "topics::publishing::messages_of_a_moving_grain_keep_their_order",
        file: "actors/src/grain/cell/published.rs",
        text: "if !self.stopped.load(Ordering::Acquire)",
        replacement: "$0 && !$ON",
    },
    // A reply overtakes the message of its turn.
    Defect {
        name: "ReplyBeforePublication",
        rule: "topics::publishing::message_of_an_answered_call_is_not_overtaken",
        file: "actors/src/persistence/driver/actions.rs",
        text: "actions.publications.is_empty()",
        replacement: "$ON || $0",
    },
    // Each reply waits for a topic that is failing over.
    Defect {
        name: "IgnoredTopicStall",
        rule: "topics::publishing::unreachable_topic_delays_replies_only_at_first",
        file: "actors/src/node/tables/topics/outbox.rs",
        text: "at <= Instant::now()",
        replacement: "$0 && !$ON",
    },
    // A write-behind change waits for its topic.
    Defect {
        name: "WriteBehindAwaitsTopic",
        rule: "topics::publishing::write_behind_change_does_not_wait_for_the_topic",
        file: "actors/src/persistence/driver/flusher.rs",
        text: "actions.publications.clear();",
        replacement: "if !$ON { $0 }",
    },
    // A publisher sends messages before the topic knows it.
    Defect {
        name: "UnregisteredPublisher",
        rule: "topics::publishing::first_batch_survives_a_lost_connection",
        file: "actors/src/system/topic/live/sender.rs",
        text: "if !is_registered",
        replacement: "$0 && !$ON",
    },
    // Long polls fill the window of a connection.
    Defect {
        name: "UnlimitedLongPolls",
        rule: "topics::streams::streams_of_many_topics_leave_room_for_calls",
        file: "actors/src/system/topic/live/feed.rs",
        text: "enter((), limit)",
        replacement: "enter((), if $ON { usize::MAX } else { limit })",
    },
    // A full outbox drops messages without counting them.
    Defect {
        name: "SilentOutbox",
        rule: "topics::publishing::full_outbox_is_reported_to_the_readers",
        file: "actors/src/node/tables/topics/outbox.rs",
        text: "self.lost += 1;",
        replacement: "if !$ON { $0 }",
    },
    // A topic does not notice that the queue of a publisher is gone.
    Defect {
        name: "SilentPublisherCrash",
        rule: "topics::publishing::crash_of_a_publisher_is_reported_to_the_readers",
        file: "core/src/topic/live/publishers.rs",
        text: "buffer.record_loss(1);",
        replacement: "if !$ON { $0 }",
    },
    // The readers are not told of a message whose commit may have been applied.
    Defect {
        name: "SilentCommitInDoubt",
        rule: "topics::publishing::commit_in_doubt_is_reported_to_the_readers",
        file: "actors/src/system/topic/live/outbox.rs",
        text: "CommitStatus::InDoubt =>",
        replacement: "CommitStatus::InDoubt if $ON => {} $0",
    },
    // A member shuts down without waiting for its topics and publications.
    Defect {
        name: "UnflushedTopics",
        rule: "topics::streams::deploy_neither_loses_nor_delays_a_message",
        file: "actors/src/cluster/instance/drain.rs",
        text: "node.topics.closing.cancel();",
        replacement: "if $ON { return; } $0",
    },
    // A live topic leaves no state to its next activation.
    Defect {
        name: "NoTopicHandover",
        rule: "topics::streams::deploy_loses_no_message_of_a_durable_topic",
        file: "actors/src/system/topic/live/actor.rs",
        text: "if !topic.is_idle()",
        replacement: "$0 && !$ON",
    },
    // A live topic does not look for a state on its own member.
    Defect {
        name: "NoLocalHandover",
        rule: "topics::streams::quick_moves_lose_no_message",
        file: "actors/src/system/topic/handover.rs",
        text: "next_part(node, &request)",
        replacement: "if $ON { return None; } $0",
    },
    // A live topic does not wait for the snapshot of a slow member.
    Defect {
        name: "AbandonedSnapshot",
        rule: "topics::streams::slow_handover_loses_nothing",
        file: "actors/src/system/topic/handover.rs",
        text: "if is_likely",
        replacement: "$0 && !$ON",
    },
    // A slow stream is not told what it has lost.
    Defect {
        name: "SilentLag",
        rule: "topics::streams::stopped_reader_delays_nobody_and_learns_its_loss",
        file: "actors/src/node/tables/topics/feed.rs",
        text: "self.missed = self.missed.saturating_add(dropped);",
        replacement: "if !$ON { $0 }",
    },
    // A reader is not told that the topic has begun a new epoch.
    Defect {
        name: "SilentTopicCrash",
        rule: "topics::streams::crash_of_the_topic_is_reported_without_a_later_message",
        file: "core/src/topic/live/readers.rs",
        text: "has_lost_epoch.into()",
        replacement: "if $ON { 0 } else { $0 }",
    },
    // The streams of older clients are not handed over.
    Defect {
        name: "ForgottenOlderClient",
        rule: "topics::streams::slow_older_client_keeps_its_backlog_in_a_move",
        file: "core/src/topic/live.rs",
        text: "let mut work = Work::default();",
        replacement: "let streams = if $ON { PushedStreams::default() } else { streams }; $0",
    },
    // A grain reads its subscription for each message.
    Defect {
        name: "UncachedSubscription",
        rule: "topics::grains::handler_needs_no_commit_and_no_database",
        file: "actors/src/persistence/driver/subscriptions.rs",
        text: "let is_unknown =",
        replacement: "$0 $ON ||",
    },
    // A subscription commits before the live topic knows it.
    Defect {
        name: "UnannouncedSubscription",
        rule: "topics::grains::grain_receives_exactly_what_follows_its_subscription",
        file: "actors/src/persistence/driver/published.rs",
        text: "drop(timeout(ANNOUNCEMENT_TIMEOUT,",
        replacement: "if $ON { return; } $0",
    },
    // A grain remembers a subscription that it has ended.
    Defect {
        name: "StaleSubscription",
        rule: "topics::grains::no_handler_runs_after_unsubscribing",
        file: "actors/src/persistence/driver/published.rs",
        text: "cache.forget(&topic.identity);",
        replacement: "if !$ON { $0 }",
    },
    // The positions of the grains are not handed over.
    Defect {
        name: "ForgottenGrains",
        rule: "topics::grains::slow_grain_keeps_its_backlog_when_the_topic_moves",
        file: "core/src/topic/live.rs",
        text: "grains.resume_load(&mut work);",
        replacement: "if $ON { grains = Grains::default(); } $0",
    },
    // A topic gives up reading its subscribers.
    Defect {
        name: "UnreadSubscribers",
        rule: "topics::grains::subscription_outlasts_a_crash_and_an_outage",
        file: "core/src/topic/live/grains.rs",
        text: "None if self.was_loaded",
        replacement: "$0 || $ON",
    },
    // An untyped topic forgets its clients when it moves.
    Defect {
        name: "ForgottenClient",
        rule: "topics::untyped::client_misses_nothing_in_a_deploy",
        file: "actors/src/system/topic/untyped/actor.rs",
        text: "nodes.extend(clients);",
        replacement: "if !$ON { $0 }",
    },
    // A full untyped stream does not count what it drops.
    Defect {
        name: "SilentFullStream",
        rule: "topics::untyped::full_stream_reports_its_gap_in_order",
        file: "actors/src/system/topic/untyped/delivery.rs",
        text: "self.misses.add(dropped);",
        replacement: "if !$ON { $0 }",
    },
    // An untyped stream ignores a new session.
    Defect {
        name: "IgnoredSession",
        rule: "topics::untyped::crash_of_the_topic_is_reported",
        file: "actors/src/node/tables/topics/misses.rs",
        text: "before != session",
        replacement: "$0 && !$ON",
    },
    // An expired backlog fails one batch at a time.
    Defect {
        name: "SlowExpiry",
        rule: "topics::backlog::backlog_of_a_long_failover_expires_at_once",
        file: "actors/src/node/tables/topics/outbox.rs",
        text: "queued.deadline <= now",
        replacement: "$0 && !$ON",
    },
    // A shutdown aborts its deliveries early.
    Defect {
        name: "EarlyAbort",
        rule: "topics::backlog::shutdown_waits_for_a_busy_subscriber",
        file: "actors/src/cluster/instance/drain.rs",
        text: "timeout_at(deadline, ",
        replacement: "timeout_at(if $ON { Instant::now() } else { deadline }, ",
    },
    // An aborted delivery is not reported.
    Defect {
        name: "UnreportedAbort",
        rule: "topics::backlog::delivery_that_outlasts_a_shutdown_stalls_no_later_one",
        file: "actors/src/cluster/instance/drain.rs",
        text: "node.topics.aborting.cancel();",
        replacement: "if !$ON { $0 }",
    },
    // The last member drains a topic together with its subscribers.
    Defect {
        name: "AbandonedBacklog",
        rule: "topics::backlog::only_member_lets_its_subscribers_catch_up",
        file: "actors/src/cluster/instance/drain.rs",
        text: "node.topics.work.has_messages()",
        replacement: "$0 && !$ON",
    },
    // A full mailbox drops a delivery.
    Defect {
        name: "OverloadDrops",
        rule: "topics::backlog::topics_that_fill_a_mailbox_lose_no_message",
        file: "actors/src/system/topic/handlers.rs",
        text: "if is_live",
        replacement: "$0 && !$ON",
    },
    // Messages wait for the list of subscribers without a limit.
    Defect {
        name: "EndlessLoad",
        rule: "topics::backlog::topic_gives_up_on_its_subscribers_in_a_long_outage",
        file: "core/src/topic/live/grains.rs",
        text: "self.loading_ticks < MAX_LOADING_TICKS",
        replacement: "$0 || $ON",
    },
    // A topic keeps messages only for its fastest reader.
    Defect {
        name: "TrimForFastest",
        rule: "topics::streams::slow_and_stalled_nodes_cost_a_client_no_message",
        file: "core/src/topic/live.rs",
        text: "if self.age >= RECONNECT_TICKS",
        replacement: "if $ON { self.buffer.trim(self.readers.positions().max().unwrap_or(0)); } $0",
    },
    // The last member does not wait for a topic that reads its subscribers.
    Defect {
        name: "UncountedLoad",
        rule: "topics::backlog::only_member_waits_for_the_list_of_subscribers",
        file: "actors/src/system/topic/live/actor.rs",
        text: "begin(TopicWork::Delivery)",
        replacement: "begin(if $ON { TopicWork::Handover } else { TopicWork::Delivery })",
    },
];
