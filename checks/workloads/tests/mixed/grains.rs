//! The workload's grains. Each but the meter has a method `apply`, which [executes](execution::execute) a change.
#![allow(unreachable_pub, reason = "`pub` makes a method part of a grain's client")]

mod client;
mod execution;
mod ledger;
pub(crate) mod meter;
pub(crate) mod profile;
mod relay;
mod tally;

use std::time::Duration;

use gristmill::hosting::IncomingCall;
use gristmill::{GrainError, Kind};

pub(crate) use self::client::{CallOptions, TAG, call, notify, topic};
pub(crate) use self::execution::{Execution, Refused};
pub(crate) use self::ledger::{Ledger, LedgerClient, job};
use self::meter::Meter;
pub(crate) use self::relay::Receipt;
use self::relay::Relay;
use self::tally::{StoredTally, Tally as _};
pub(crate) use self::tally::{TallyClient, TallyLog};
use crate::recorder::Recorder;

/// The interceptor of the ledgers denies calls with this tag.
pub(crate) const DENIED_TAG: u32 = u32::MAX;

/// Short enough to occur in a run.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn first_version(recorder: &Recorder) -> [Kind; 5] {
    let profile = Kind::with::<profile::first::Profile>(recorder.clone());
    [ledger(recorder), profile, tally(recorder), Kind::with::<Relay>(recorder.clone()), Kind::of::<Meter>()]
}

/// It adds a field to the profile, and an index to the tally.
pub(crate) fn next_version(recorder: &Recorder) -> [Kind; 5] {
    let profile = Kind::with::<profile::next::Profile>(recorder.clone());
    [
        ledger(recorder),
        profile,
        tally(recorder).index(TallyLog::LATEST),
        Kind::with::<Relay>(recorder.clone()),
        Kind::of::<Meter>(),
    ]
}

fn ledger(recorder: &Recorder) -> Kind {
    Kind::with::<Ledger>(recorder.clone()).intercept(check_tag).idle_after(IDLE_TIMEOUT)
}

fn tally(recorder: &Recorder) -> Kind {
    let recorder = recorder.clone();
    StoredTally::kind(move || StoredTally::new(recorder.clone()))
}

fn check_tag(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    if call.metadata(TAG) == Some(DENIED_TAG) { Err(GrainError::permission_denied("as planned")) } else { Ok(()) }
}
