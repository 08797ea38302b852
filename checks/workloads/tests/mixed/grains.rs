//! The workload's grains. Each but the meter, the page and the dispatcher [executes](execution::execute) changes.
#![allow(unreachable_pub, reason = "`pub` makes a method part of a grain's client")]

mod batcher;
mod client;
pub(crate) mod dispatcher;
mod execution;
mod ledger;
mod lobby;
pub(crate) mod meter;
pub(crate) mod movable;
pub(crate) mod page;
pub(crate) mod profile;
mod relay;
pub(crate) mod room;
pub(crate) mod session;
mod tally;
mod till;
pub(crate) mod tracker;

use std::time::Duration;

use gristmill::hosting::IncomingCall;
use gristmill::{GrainError, Kind};

use self::batcher::Batcher;
pub(crate) use self::client::{CallOptions, TAG, call, encode, notify, tagged_request, topic};
use self::dispatcher::Dispatcher;
pub(crate) use self::execution::{Execution, Refused};
pub(crate) use self::ledger::{Ledger, LedgerClient, job};
use self::lobby::Lobby;
use self::meter::Meter;
use self::page::Page;
pub(crate) use self::relay::Receipt;
use self::relay::Relay;
use self::room::Room;
use self::session::Session;
use self::tally::{StoredTally, Tally as _};
pub(crate) use self::tally::{TallyClient, TallyLog};
use self::till::Till;
use self::tracker::Tracker;
use crate::metrics::record_metrics_at_exit;
use crate::recorder::Recorder;
use crate::setup::Setup;

/// The interceptor of the ledgers denies calls with this tag.
pub(crate) const DENIED_TAG: u32 = u32::MAX;

/// Short enough to occur in a run.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Long enough for faults to find unsaved changes.
const WRITE_BEHIND_DELAY: Duration = Duration::from_millis(1_500);

pub(crate) fn first_version(recorder: &Recorder, setup: Setup) -> Vec<Kind> {
    let profile = Kind::with::<profile::first::Profile>(recorder.clone());
    with_common_kinds([profile, tally(recorder)], recorder, setup)
}

/// It adds a field to the profile, and an index to the tally.
pub(crate) fn next_version(recorder: &Recorder, setup: Setup) -> Vec<Kind> {
    let profile = Kind::with::<profile::next::Profile>(recorder.clone());
    with_common_kinds([profile, tally(recorder).index(TallyLog::LATEST)], recorder, setup)
}

fn with_common_kinds(versioned: [Kind; 2], recorder: &Recorder, setup: Setup) -> Vec<Kind> {
    let till = Till(recorder.clone());
    let in_memory = [
        Kind::actor("till", move || till.clone()).idle_after(IDLE_TIMEOUT),
        room(recorder).turn_timeout(room::TURN_TIMEOUT),
        lobby(recorder).idle_after(2 * IDLE_TIMEOUT),
    ];
    let with_database = [
        Kind::with::<Ledger>(recorder.clone()).intercept(check_tag).idle_after(IDLE_TIMEOUT),
        Kind::with::<Relay>(recorder.clone()),
        Kind::of::<Meter>(),
        Kind::with::<Dispatcher>(recorder.clone()).idle_after(IDLE_TIMEOUT),
        Kind::of::<Page>().idle_after(IDLE_TIMEOUT),
        Kind::with::<Tracker>(recorder.clone()).write_behind_delay(WRITE_BEHIND_DELAY).idle_after(IDLE_TIMEOUT),
        Kind::with::<Session>(recorder.clone()).idle_after(IDLE_TIMEOUT),
        Kind::with::<Batcher>(recorder.clone()).local().idle_after(IDLE_TIMEOUT),
    ];
    let with_database = with_database.into_iter().chain(versioned).filter(|_| setup.has_database());
    with_database.chain(in_memory).map(|kind| setup.configure(kind)).collect()
}

fn tally(recorder: &Recorder) -> Kind {
    let recorder = recorder.clone();
    StoredTally::kind(move || StoredTally::new(recorder.clone()))
}

/// Each member builds its services, also one that only passes a state on.
fn room(recorder: &Recorder) -> Kind {
    let recorder = recorder.clone();
    Kind::with_context::<Room>(move |context| {
        record_metrics_at_exit(&recorder, context);
        recorder.clone()
    })
}

fn lobby(recorder: &Recorder) -> Kind {
    let recorder = recorder.clone();
    Kind::new("lobby", move || Lobby::new(recorder.clone()))
}

fn check_tag(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    if call.metadata(TAG) == Some(DENIED_TAG) { Err(GrainError::permission_denied("as planned")) } else { Ok(()) }
}
