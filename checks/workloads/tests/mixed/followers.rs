//! Readers that follow the changes of a grain through all faults, and their presence.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use gristmill::storage::NewState;
use gristmill::{CallError, ClusterIdentity};
use gristmill_testkit::internal::{Host, Internals as _};
use tokio::time::{Instant, sleep, timeout};

use crate::caller::Caller;
use crate::change::{ExecutionId, Grain};
use crate::feature::{Feature, Verdict, ensure, operation, rules};
use crate::grains::page::PageClient;
use crate::grains::tracker::TrackerClient;
use crate::history::{CommonState, History};
use crate::recorder::{Moment, Recorder};

pub(crate) const FEATURE: Feature = Feature {
    // A stream keeps its grain active, which hides a lost wake-up.
    operations: &[
        operation!(follow_to_the_end).weight(2).rarity(4),
        operation!(follow_briefly).rarity(3),
        operation!(follow_a_deleted_grain).rarity(3),
    ],
    final_operations: &[operation!(await_followers), operation!(await_presence)],
    rules: rules![
        follower_catches_up,
        follower_outlasts_all_faults,
        exactly_the_readers_are_present,
        follower_recreates_no_grain
    ],
    expected_counts: &["follower: up to date", "follower: present", "follower: grain stays deleted"],
};

/// After the cluster has settled.
const MAX_LAG: Duration = Duration::from_secs(12);

/// The silence after which a stream is dropped, with a margin.
const MAX_PRESENCE_LAG: Duration = Duration::from_secs(35);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a reader shows from now on.
#[derive(Debug, Clone)]
struct Shown {
    reader: u32,
    grain: Grain,
    /// `None` after it has ended.
    log: Option<Vec<ExecutionId>>,
}

/// A stream that had begun has ended by itself.
#[derive(Debug)]
struct Interrupted(Option<CallError>);

/// What a reader has shown in the end, and what was stored then.
#[derive(Debug)]
struct Compared {
    shown: Shown,
    stored: Vec<ExecutionId>,
}

#[derive(Debug)]
struct Presence {
    readers: Vec<u32>,
    present: Result<Vec<u32>, CallError>,
}

/// The deletion of a followed page has returned `Ok`.
#[derive(Debug)]
struct PageDeleted {
    page: ClusterIdentity,
    /// Its creation, and the first opening of its stream.
    preparation: Range<Moment>,
}

/// It also records its end if its process crashes.
struct Reader {
    caller: Caller,
    grain: Grain,
}

pub(crate) fn is_followed(history: &History, grain: Grain) -> bool {
    history.observed::<Shown>().any(|shown| shown.grain == grain)
}

#[allow(clippy::unused_async, reason = "an operation is async")]
async fn follow_to_the_end(mut caller: Caller) {
    let grain = caller.ledger_or_tracker();
    tokio::spawn(Reader { caller, grain }.follow());
}

async fn follow_briefly(mut caller: Caller) {
    let duration = caller.random.milliseconds(0..2_000);
    _ = timeout(duration, Reader { caller, grain: Grain::Tracker }.follow()).await;
}

async fn follow_a_deleted_grain(mut caller: Caller) {
    let page = PageClient::new(&caller.context, caller.operation.to_string());
    let started = caller.recorder.now();
    let Ok(()) = page.write().await else { return };
    let Ok(mut stream) = page.watch().follow().await else { return };
    let preparation = started..caller.recorder.now();

    let delay = caller.random.milliseconds(0..1_000);
    let duration = delay + caller.random.milliseconds(0..3_000);
    let read = async { while stream.next().await.is_some() {} };
    let delete = async {
        sleep(delay).await;
        if page.as_ref().delete().await.is_ok() {
            caller.recorder.record_and_note(PageDeleted { page: page.as_ref().identity().clone(), preparation });
        }
    };
    _ = tokio::join!(timeout(duration, read), delete);
}

impl Reader {
    async fn follow(self) {
        let request = match self.grain {
            Grain::Tracker => tracker(&self.caller).watch(self.caller.operation),
            ledger => self.caller.ledger(ledger).watch(),
        };
        let Ok(mut stream) = request.follow().await else { return };
        loop {
            match stream.next().await {
                Some(Ok(log)) => self.show(Some(log)),
                end => return self.caller.recorder.record_and_note(Interrupted(end.and_then(Result::err))),
            }
        }
    }

    fn show(&self, log: Option<Vec<ExecutionId>>) {
        self.caller.recorder.record(Shown { reader: self.caller.operation, grain: self.grain, log });
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.show(None);
    }
}

/// Reads the database directly, because a call would make a stale activation check its version.
async fn await_followers(caller: Caller) {
    let database = caller.recorder.world.database().unwrap();
    let end = Instant::now() + MAX_LAG;
    for reader in readers(&caller.recorder).into_keys() {
        while let Some(shown) = readers(&caller.recorder).remove(&reader) {
            let record = database.load(&shown.grain.identity()).await.unwrap().filter(|it| !it.data.is_empty());
            let state = record.map(|record| serde_json::from_slice::<CommonState>(&record.data).unwrap());
            let stored = state.unwrap_or_default().log;
            if shown.log.as_ref() == Some(&stored) || Instant::now() > end {
                caller.recorder.record_and_note(Compared { shown, stored });
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn await_presence(caller: Caller) {
    let end = Instant::now() + MAX_PRESENCE_LAG;
    loop {
        let present = tracker(&caller).readers().await;
        let readers = readers(&caller.recorder).into_values().filter(|shown| shown.grain == Grain::Tracker);
        let readers: Vec<_> = readers.map(|shown| shown.reader).collect();
        if present.as_ref() == Ok(&readers) || Instant::now() > end {
            return caller.recorder.record_and_note(Presence { readers, present });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Those that have not ended.
fn readers(recorder: &Recorder) -> BTreeMap<u32, Shown> {
    let mut readers = BTreeMap::new();
    readers.extend(recorder.values::<Shown>().into_iter().map(|shown| (shown.reader, shown)));
    readers.retain(|_, shown| shown.log.is_some());
    readers
}

fn tracker(caller: &Caller) -> TrackerClient {
    TrackerClient::new(&caller.context, Grain::Tracker.name())
}

fn follower_catches_up(history: &History) -> Verdict {
    for compared in history.observed::<Compared>() {
        ensure!(compared.shown.log.as_ref() == Some(&compared.stored), "{compared:?}");
        history.count("follower: up to date");
    }
    Ok(())
}

/// Only the client never shuts down.
fn follower_outlasts_all_faults(history: &History) -> Verdict {
    for interrupted in history.observed::<Interrupted>() {
        let is_client = interrupted.process.is_some_and(|process| process.host == Host::Client);
        ensure!(!is_client, "a stream ends at {:?} with {:?}", interrupted.at, interrupted.0);
    }
    Ok(())
}

/// A failure during the preparation can delay a request or a commit that may create the page. No later one excuses.
fn follower_recreates_no_grain(history: &History) -> Verdict {
    for deleted in history.observed::<PageDeleted>().filter(|deleted| !history.has_failures(&deleted.preparation)) {
        let changes = history.commits.iter().filter_map(|commit| commit.sent.commit.state.as_ref());
        let changes = changes.filter(|change| change.grain == deleted.page);
        let mut later = changes.skip_while(|change| change.old.is_none() || change.new != NewState::Nothing);
        let is_recreated = later.any(|change| matches!(&change.new, NewState::Record(it) if !it.data.is_empty()));
        ensure!(!is_recreated, "{deleted:?}, but it is stored again");
        history.count("follower: grain stays deleted");
    }
    Ok(())
}

fn exactly_the_readers_are_present(history: &History) -> Verdict {
    for presence in history.observed::<Presence>() {
        ensure!(presence.present.as_ref() == Ok(&presence.readers), "{presence:?}");
        if !presence.readers.is_empty() {
            history.count("follower: present");
        }
    }
    Ok(())
}
