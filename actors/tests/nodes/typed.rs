//! Grains whose calls are the methods of a trait.
#![allow(clippy::unwrap_used, missing_docs)]

use std::time::Duration;

use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterContext, DeactivationReason, ErrorCode, GrainContext,
    GrainError, Kind, Reply, RequestError, Shutdown,
};

/// A message without a name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(int64, tag = "2")]
    cents: i64,
}

#[gristmill::grain]
pub trait Account {
    /// Adds an entry and returns the balance.
    async fn deposit(&mut self, entry: Entry, context: &GrainContext) -> Result<i64, GrainError>;
    #[call(idempotent)]
    async fn last(&self) -> Result<Entry, GrainError>;
    #[call(one_way)]
    async fn forget(&mut self);
}

/// Two versions of a kind of grain.
mod old {
    use gristmill::GrainError;

    #[gristmill::grain("door")]
    pub trait Door {
        async fn open(&mut self) -> Result<bool, GrainError>;
    }

    pub(super) struct Wooden;

    impl Door for Wooden {
        async fn open(&mut self) -> Result<bool, GrainError> {
            Ok(true)
        }
    }
}

mod new {
    use gristmill::GrainError;

    #[gristmill::grain("door")]
    pub trait Door {
        async fn open(&mut self) -> Result<bool, GrainError>;
        async fn close(&mut self) -> Result<(), GrainError>;
    }
}

#[derive(Default)]
struct Ledger {
    entries: Vec<Entry>,
    owner: String,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.owner = context.identity().identity.clone();
        Ok(())
    }

    async fn deposit(&mut self, entry: Entry, context: &GrainContext) -> Result<i64, GrainError> {
        if entry.cents < 0 {
            return Err(GrainError::new(ErrorCode::InvalidArgument, format!("{} has no credit", self.owner)));
        }
        // A call to another grain from within a call.
        if entry.text == "share" {
            let shared = Entry { text: "shared".into(), ..entry.clone() };
            AccountClient::new(context.cluster(), "bob").deposit(shared).await?;
        }
        self.entries.push(entry);
        Ok(self.entries.iter().map(|entry| entry.cents).sum())
    }

    async fn last(&self) -> Result<Entry, GrainError> {
        self.entries.last().cloned().ok_or_else(|| GrainError::new(ErrorCode::NotFound, "no entry"))
    }

    async fn forget(&mut self) {
        self.entries.clear();
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        let cents = call.decode::<i64>()?;
        self.entries.push(Entry { text: "untyped".into(), cents });
        Reply::message(&cents)
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {
        self.entries.clear();
    }
}

async fn start(kinds: Vec<Kind>, seeds: Vec<String>) -> (Cluster, ClusterContext) {
    let config = ClusterConfig::builder("typed").seeds(seeds);
    let config = kinds.into_iter().fold(config, |config, kind| config.kind(kind)).build().unwrap();
    ClusterActor::start_member(config).await.unwrap()
}

fn entry(text: &str, cents: i64) -> Entry {
    Entry { text: text.into(), cents }
}

// proves VA-2.1
#[tokio::test]
async fn calls_are_methods_on_any_member() {
    let (host, here) = start(vec![Ledger::kind(Ledger::default)], vec![]).await;
    let (other, there) = start(vec![], vec![here.address().to_string()]).await;
    for context in [&here, &there] {
        let alice = AccountClient::new(context, "alice");
        assert_eq!(alice.deposit(entry("share", 100)).await.unwrap(), 100);
        assert_eq!(alice.deadline(Duration::from_secs(9)).idempotent().last().await.unwrap(), entry("share", 100));
        assert_eq!(AccountClient::new(context, "bob").last().await.unwrap(), entry("shared", 100));
        let refused = alice.deposit(entry("", -1)).await.unwrap_err();
        assert_eq!(refused.to_string(), "error from the grain: INVALID_ARGUMENT: alice has no credit");
        assert_eq!(context.request::<_, i64>(("account", "alice"), 5_i64).await.unwrap(), 5, "untyped calls work too");
        assert_eq!(alice.last().await.unwrap(), entry("untyped", 5));
        alice.forget().await.unwrap();
        let Err(RequestError::Rejected(error)) = alice.last().await else { panic!("the entries were not cleared") };
        assert_eq!(error.code, ErrorCode::NotFound);
        alice.grain().deactivate().await.unwrap();
    }
    other.shutdown(Shutdown::immediate()).await.unwrap();
    host.shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test]
async fn an_older_member_does_not_know_a_new_method() {
    use old::Door as _;

    let (host, context) = start(vec![old::Wooden::kind(|| old::Wooden)], vec![]).await;
    let front = new::DoorClient::new(&context, "front");
    assert_eq!(front.open().await, Ok(true));
    let Err(RequestError::Rejected(error)) = front.close().await else { panic!("the call was not rejected") };
    assert_eq!(error.code, ErrorCode::Unimplemented);
    let text = format!(
        "the grains `door` on {} do not know the call `close`: they may be an older version",
        context.address()
    );
    assert_eq!(error.message, text);
    host.shutdown(Shutdown::immediate()).await.unwrap();
}
