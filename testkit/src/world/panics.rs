//! Turns a panic in a simulated process into a violation, even if a node or Tokio catches it.
//!
//! Only a panic hook learns of those panics and of their place. It also keeps each run of shrinking from printing one.

use std::cell::OnceCell;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

use super::state::Shared;

thread_local! {
    static RUN: OnceCell<Shared> = const { OnceCell::new() };
}

/// Reports the panics on this thread to a run. Other threads keep their hook.
pub(super) fn report_to(shared: Shared) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            // The previous hook prints the backtrace, which helps in a replay.
            if !report(panic) || std::env::var_os("GRISTMILL_REPLAY").is_some() {
                previous(panic);
            }
        }));
    });
    RUN.with(|run| {
        run.get_or_init(|| shared);
    });
}

/// Returns `false` if the panic is not one of a running process.
fn report(panic: &PanicHookInfo<'_>) -> bool {
    let Ok(Some(shared)) = RUN.try_with(|run| run.get().cloned()) else { return false };
    let Some(mut state) = shared.try_lock() else { return false };
    if state.running.is_none() {
        return false;
    }
    let rule = panic.location().map_or_else(|| "panicked".into(), |place| format!("panicked at {place}"));
    state.note(rule.clone());
    state.fail(rule, panic.payload_as_str().unwrap_or("the panic has no message"));
    true
}
