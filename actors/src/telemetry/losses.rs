//! Reports what a running node has lost. The log line, the metric, the problem and the alert follow from the [`Loss`]
//! or the [`MessageLoss`]. No other code adds to these metrics.

mod departed;
mod tally;

use std::fmt::Display;

use gristmill_messages::{ClusterIdentity, logging};

pub(super) use self::departed::Departed;
pub(crate) use self::tally::{Report, Tally};
use super::metrics::{Gauge, Metrics, SharedCounter};
use super::{Telemetry, observer};
use crate::call::outcome::Outcome;
pub use crate::call::schema::statistics::MemberLoss;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

/// What a grain has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    UnsavedState,
    MovedState,
    /// The changed state of a memory grain that was not moving.
    MemoryState,
    /// Those that an untyped topic has only in memory.
    Subscriptions,
    FailedHook,
    SkippedHook,
    /// A skipped hook whose cause has its own warning.
    HookAfterPanic,
}

/// Where messages that are delivered at most once were lost.
#[derive(Clone, Copy)]
pub(crate) enum MessageLoss<'a> {
    OneWay {
        grain: &'a ClusterIdentity,
    },
    /// On their way to the topic.
    Publication {
        topic: &'a str,
    },
    /// With the topic's memory.
    Handover {
        topic: &'a str,
    },
    Subscriber {
        topic: &'a str,
        subscriber: &'a dyn Display,
    },
    Stream {
        topic: &'a str,
    },
}

/// How a loss is logged.
enum Log {
    Error,
    /// Not throttled, because an operator may have to repair the data of each grain.
    Warning,
    /// For a loss that one fault causes in all grains.
    ThrottledWarning,
    Debug,
}

impl Loss {
    pub(crate) const fn of_parcel(has_flush: bool) -> Self {
        if has_flush { Self::UnsavedState } else { Self::MovedState }
    }

    const fn row(self) -> (LossMetric, Log, &'static str) {
        use Log::{Debug, Error, ThrottledWarning, Warning};
        use LossMetric::{Deactivations, MemoryStates, MovedStates, UnsavedStates};

        match self {
            Self::UnsavedState => (UnsavedStates, Error, "acknowledged write-behind changes may be lost"),
            Self::MovedState => (MovedStates, ThrottledWarning, "the memory of a moving grain was dropped"),
            Self::MemoryState => (MemoryStates, Debug, "a memory grain was reset"),
            Self::Subscriptions => (
                MemoryStates,
                ThrottledWarning,
                "a topic has stopped, which ends the subscriptions that are not stored",
            ),
            Self::FailedHook => (Deactivations, Warning, "on_deactivate failed"),
            Self::HookAfterPanic => (Deactivations, Debug, "on_deactivate was skipped"),
            Self::SkippedHook => (Deactivations, ThrottledWarning, "on_deactivate was skipped"),
        }
    }
}

impl MessageLoss<'_> {
    const fn metric(self) -> LossMetric {
        match self {
            Self::OneWay { .. } => LossMetric::Messages,
            Self::Publication { .. } | Self::Handover { .. } | Self::Subscriber { .. } | Self::Stream { .. } => {
                LossMetric::TopicMessages
            }
        }
    }

    fn log(self, count: u64, cause: &dyn Display) {
        match self {
            Self::OneWay { grain } => {
                logging::warn!(%grain, messages = count, why = %cause, "one-way messages were lost");
            }
            Self::Publication { topic } => {
                logging::warn!(topic, count, error = %cause, "messages may not have reached their topic");
            }
            Self::Handover { topic } => {
                logging::warn!(topic, undelivered = count, "{cause}, so its grains miss messages");
            }
            Self::Subscriber { topic, subscriber } => {
                let subscriber = subscriber.to_string();
                let error = cause.to_string();
                logging::warn!(topic, subscriber, error, count, "a subscriber has missed messages of a topic");
            }
            Self::Stream { topic } => {
                logging::warn!(topic, count, cause = cause.to_string(), "a stream may have missed messages of a topic");
            }
        }
    }
}

/// A metric that counts losses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each has its name and its problem")]
pub enum LossMetric {
    UnsavedStates,
    MovedStates,
    MemoryStates,
    Deactivations,
    Messages,
    TopicMessages,
}

/// How operators learn that a [`LossMetric`] has grown.
#[derive(Debug, Clone, Copy)]
pub struct LossProblem {
    /// Its name in the admin API.
    pub condition: &'static str,
    /// The rule in `docs/operations/alerts.yml`.
    pub alert: &'static str,
    /// The text before the count.
    pub predicate: &'static str,
    /// What is counted.
    pub unit: &'static str,
    /// The consequence, and what to do.
    pub effect: &'static str,
}

impl LossMetric {
    /// In the order of their problems.
    pub const ALL: [Self; 6] = [
        Self::UnsavedStates,
        Self::MovedStates,
        Self::MemoryStates,
        Self::Deactivations,
        Self::Messages,
        Self::TopicMessages,
    ];

    /// Its field in a [`MetricsSnapshot`](crate::MetricsSnapshot).
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnsavedStates => "lost_unsaved_states",
            Self::MovedStates => "lost_moved_states",
            Self::MemoryStates => "lost_memory_states",
            Self::Deactivations => "failed_deactivations",
            Self::Messages => "lost_messages",
            Self::TopicMessages => "missed_topic_messages",
        }
    }

    /// `None` if an increase needs no attention.
    #[must_use]
    pub const fn problem(self) -> Option<LossProblem> {
        Some(match self {
            // Each deployment resets the memory grains that are not movable.
            Self::MemoryStates => return None,
            Self::UnsavedStates => LossProblem {
                condition: "state_lost",
                alert: "GristmillUnsavedStateIsLost",
                predicate: "may have lost the write-behind changes of",
                unit: "grain",
                effect: "Those changes were acknowledged. Its log names each grain and the cause.",
            },
            Self::MovedStates => LossProblem {
                condition: "moved_state_lost",
                alert: "GristmillMovedStateIsLost",
                predicate: "has dropped the memory of",
                unit: "moving grain",
                effect: "Such a grain starts from its default. Pause any deployment, and find the cause in the \
                         member's log.",
            },
            Self::Deactivations => LossProblem {
                condition: "deactivation_failed",
                alert: "GristmillDeactivationsFail",
                predicate: "has not completed the on_deactivate of",
                unit: "grain",
                effect: "Whatever such a hook was to save or send is lost. Its log has the cause.",
            },
            Self::Messages => LossProblem {
                condition: "messages_lost",
                alert: "GristmillMessagesAreLost",
                predicate: "has lost",
                unit: "one-way message",
                effect: "A mailbox was full, or a grain did not activate. Its log names the grains.",
            },
            Self::TopicMessages => LossProblem {
                condition: "topic_messages_missed",
                alert: "GristmillTopicMessagesAreMissed",
                predicate: "may have missed",
                unit: "topic message",
                effect: "Such messages are not delivered again. Its log names the topics and the cause.",
            },
        })
    }

    const fn departed_gauge(self, metrics: &Metrics) -> &Gauge {
        match self {
            Self::UnsavedStates => &metrics.departed_lost_unsaved_states,
            Self::MovedStates => &metrics.departed_lost_moved_states,
            Self::MemoryStates => &metrics.departed_lost_memory_states,
            Self::Deactivations => &metrics.departed_failed_deactivations,
            Self::Messages => &metrics.departed_lost_messages,
            Self::TopicMessages => &metrics.departed_missed_topic_messages,
        }
    }

    const fn counter(self, metrics: &Metrics) -> &SharedCounter {
        match self {
            Self::UnsavedStates => &metrics.lost_unsaved_states,
            Self::MovedStates => &metrics.lost_moved_states,
            Self::MemoryStates => &metrics.lost_memory_states,
            Self::Deactivations => &metrics.failed_deactivations,
            Self::Messages => &metrics.lost_messages,
            Self::TopicMessages => &metrics.missed_topic_messages,
        }
    }
}

impl Telemetry {
    pub(crate) fn report_loss(&self, loss: Loss, identity: &ClusterIdentity, cause: &dyn Display) {
        let (metric, log, message) = loss.row();
        let counter = metric.counter(&self.metrics);
        let is_first = counter.recent().is_none();
        counter.add_one();
        self.tally.count_loss(metric, identity);

        match log {
            Log::Error => logging::error!(%identity, error = cause.to_string(), "{message}"),
            Log::Warning => logging::warn!(%identity, error = %cause, "{message}"),
            Log::ThrottledWarning if self.warnings.admit() || is_first => {
                logging::warn!(%identity, %cause, "{message}")
            }
            Log::ThrottledWarning => {}
            Log::Debug => logging::debug!(%identity, %cause, "{message}"),
        }
        // These two break a guarantee, so they also appear among the kind's errors and in a simulation's report.
        if matches!(loss, Loss::UnsavedState | Loss::MovedState) {
            observer::state_lost(identity, message, cause);
            self.failure(identity, "", Outcome::Failed, &format_args!("{message}: {cause}"));
        }
    }

    /// How much a metric of this node has recently grown.
    pub(crate) fn recent_losses(&self, metric: LossMetric) -> u64 {
        metric.counter(&self.metrics).recent().map_or(0, |increase| increase.count)
    }

    /// Adds losses of members that have left or died, and removes those that have expired.
    pub(crate) fn merge_departed_losses(&self, losses: Vec<MemberLoss>) {
        let mut departed = lock(&self.departed);
        departed.merge(losses, wall_clock());
        for metric in LossMetric::ALL {
            metric.departed_gauge(&self.metrics).set(departed.total(metric));
        }
    }

    /// The losses of the members that have recently left or died.
    pub(crate) fn departed_losses(&self) -> Vec<MemberLoss> {
        self.merge_departed_losses(Vec::new());
        lock(&self.departed).to_vec()
    }

    /// Does nothing if `count` is 0.
    pub(crate) fn report_lost_messages(&self, loss: MessageLoss<'_>, count: u64, cause: &dyn Display) {
        if count == 0 {
            return;
        }
        loss.metric().counter(&self.metrics).add(count);
        if self.warnings.admit() {
            loss.log(count, cause);
        }
    }
}
