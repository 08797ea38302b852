//! The forms of call, and what each needs of the database.

use std::time::Duration;

use gristmill::{CallError, ClusterContext};

use crate::grains::{AccountClient, CrowdClient, MailerClient, QUEUES, SessionClient, TrackerClient};
use crate::journal::CallId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Keyed,
    Plain,
    /// A keyed change that activates its grain.
    First,
    Atomic,
    /// A change that sends a durable call.
    Durable,
    Scheduled,
    Published,
    /// A change that queues a job.
    Queued,
    Read,
    /// A read that activates its grain.
    FirstRead,
    WriteBehind,
    /// A method that needs the database only in some calls. These are the ones that do not.
    Hit(Lazy),
    /// The ones that do.
    Miss(Lazy),
    /// A call of a kind that has no healthy traffic.
    Flood(Flood),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lazy {
    /// A miss queries a table.
    MemoryChange,
    /// The same with an idempotency key, which is stored.
    KeyedMemoryChange,
    StoredChange,
    Read,
    /// A change of a memory grain, whose miss sends a durable call.
    Sender,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flood {
    Keyed,
    First,
    /// A read that activates its grain.
    FirstRead,
    /// A change without a key that activates its grain.
    FirstPlain,
    Atomic,
    Durable,
    Query,
    TwoQueries,
    /// A change that queries a table first.
    Audit,
    /// An atomic call of two such changes.
    AtomicAudit,
}

impl Form {
    /// The rows that a call and its background work write, rounded up.
    pub(crate) const fn rows(self) -> u32 {
        match self {
            Self::Read | Self::Hit(Lazy::MemoryChange | Lazy::Read | Lazy::Sender) => 0,
            Self::Miss(Lazy::MemoryChange | Lazy::Read) | Self::Flood(Flood::Query | Flood::TwoQueries) => 0,
            Self::Plain | Self::FirstRead | Self::WriteBehind => 1,
            Self::Hit(Lazy::StoredChange) | Self::Miss(Lazy::StoredChange) | Self::Flood(Flood::Audit) => 1,
            Self::Hit(Lazy::KeyedMemoryChange) | Self::Miss(Lazy::KeyedMemoryChange) => 4,
            Self::Keyed | Self::First | Self::Flood(Flood::Keyed | Flood::First | Flood::AtomicAudit) => 2,
            // These occur only where a load takes as long as a row.
            Self::Flood(Flood::FirstRead) => 1,
            Self::Flood(Flood::FirstPlain) => 2,
            Self::Atomic | Self::Flood(Flood::Atomic) => 4,
            Self::Durable | Self::Miss(Lazy::Sender) | Self::Flood(Flood::Durable) => 6,
            Self::Scheduled | Self::Published => 10,
            Self::Queued => 26,
        }
    }

    /// The operations of the database for which its caller waits, one after the other.
    pub(crate) const fn round_trips(self) -> u32 {
        match self {
            Self::Read | Self::WriteBehind | Self::Hit(Lazy::MemoryChange | Lazy::Read | Lazy::Sender) => 0,
            Self::First | Self::Flood(Flood::First) | Self::Miss(Lazy::StoredChange | Lazy::KeyedMemoryChange) => 2,
            Self::Hit(Lazy::KeyedMemoryChange) | Self::Flood(Flood::Audit | Flood::FirstPlain) => 2,
            // A call may have to wait for the previous commit of its grain.
            Self::Scheduled | Self::Queued | Self::Atomic | Self::Flood(Flood::Atomic) => 2,
            _ => 1,
        }
    }

    /// The queries of a call, one after the other.
    pub(crate) const fn queries(self) -> u32 {
        match self {
            Self::Miss(Lazy::Sender) => 0,
            Self::Miss(_) | Self::Flood(Flood::Query | Flood::Audit) => 1,
            Self::Flood(Flood::TwoQueries | Flood::AtomicAudit) => 2,
            _ => 0,
        }
    }

    /// Whether its caller waits for a commit.
    pub(crate) const fn commits(self) -> bool {
        self.rows() > 0 && !matches!(self, Self::FirstRead | Self::Flood(Flood::FirstRead) | Self::WriteBehind)
    }

    /// The form of the healthy calls of the same method.
    pub(crate) const fn as_hit(self) -> Self {
        if let Self::Miss(lazy) = self { Self::Hit(lazy) } else { self }
    }

    pub(crate) const fn activates(self) -> bool {
        matches!(self, Self::First | Self::FirstRead | Self::Flood(Flood::First | Flood::FirstRead | Flood::FirstPlain))
    }

    pub(crate) const fn sends_work(self) -> bool {
        matches!(self, Self::Durable | Self::Scheduled | Self::Published | Self::Queued)
    }

    /// Activates a grain before the load begins.
    pub(crate) async fn prepare(self, context: &ClusterContext, name: &str) -> Result<(), CallError> {
        let session = SessionClient::new(context, name);
        match self {
            Self::WriteBehind => TrackerClient::new(context, name).track().await,
            // A memory grain meets admission control only after it has used the database.
            Self::Hit(Lazy::MemoryChange | Lazy::KeyedMemoryChange)
            | Self::Miss(Lazy::MemoryChange | Lazy::KeyedMemoryChange) => session.touch(true).await,
            Self::Hit(Lazy::Sender) | Self::Miss(Lazy::Sender) => session.visit(true).await,
            Self::Flood(_) => CrowdClient::new(context, name).count().await.map(drop),
            _ => AccountClient::new(context, name).balance().await.map(drop),
        }
    }

    pub(crate) async fn call(
        self,
        context: &ClusterContext,
        name: &str,
        call: CallId,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let key = call.number().to_string();
        let partner = format!("{name}+");
        let account = AccountClient::new(context, name);
        let session = SessionClient::new(context, name);
        let crowd = CrowdClient::new(context, name);
        let is_miss = matches!(self, Self::Miss(_));
        match self {
            Self::Keyed => account.deposit().once(key).deadline(timeout).await,
            Self::Plain => account.add().deadline(timeout).await,
            Self::First => account.open().once(key).deadline(timeout).await,
            Self::Atomic => {
                let other = AccountClient::new(context, partner);
                let transfer = context.atomically((account.transfer(), other.transfer()));
                transfer.once(key).deadline(timeout).await.map(drop)
            }
            Self::Durable => account.notify(call).deadline(timeout).await,
            Self::Scheduled => account.remind(call).deadline(timeout).await,
            Self::Published => account.announce(call).deadline(timeout).await,
            Self::Queued => MailerClient::new(context, QUEUES).enqueue(call).deadline(timeout).await,
            Self::Read | Self::FirstRead => account.balance().deadline(timeout).await.map(drop),
            Self::WriteBehind => TrackerClient::new(context, name).track().deadline(timeout).await,
            Self::Hit(lazy) | Self::Miss(lazy) => match lazy {
                Lazy::MemoryChange => session.touch(is_miss).deadline(timeout).await,
                Lazy::KeyedMemoryChange => session.touch(is_miss).once(key).deadline(timeout).await,
                Lazy::StoredChange => account.buy(is_miss).deadline(timeout).await,
                Lazy::Read => account.quote(is_miss).deadline(timeout).await,
                Lazy::Sender => session.visit(is_miss).deadline(timeout).await,
            },
            Self::Flood(Flood::Keyed | Flood::First) => crowd.push().once(key).deadline(timeout).await,
            Self::Flood(Flood::FirstRead) => crowd.count().deadline(timeout).await.map(drop),
            Self::Flood(Flood::FirstPlain) => crowd.push().deadline(timeout).await,
            Self::Flood(Flood::Atomic) => {
                let other = CrowdClient::new(context, partner);
                context.atomically((crowd.push(), other.push())).once(key).deadline(timeout).await.map(drop)
            }
            Self::Flood(Flood::Durable) => crowd.forward().once(key).deadline(timeout).await,
            Self::Flood(Flood::Query | Flood::TwoQueries) => crowd.report(self.queries()).deadline(timeout).await,
            Self::Flood(Flood::Audit) => crowd.audit().deadline(timeout).await,
            Self::Flood(Flood::AtomicAudit) => {
                let other = CrowdClient::new(context, partner);
                context.atomically((crowd.audit(), other.audit())).deadline(timeout).await.map(drop)
            }
        }
    }
}
