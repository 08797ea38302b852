//! Runs the cases that mostly wait for real timeouts concurrently. The test harness has only one thread per core.
//!
//! Each case has a thread with its name, and its own runtime. `GRISTMILL_CASE` selects cases by a substring:
//!
//! ```console
//! $ GRISTMILL_CASE=silent:: cargo test --workspace --test storage concurrent:: -- --ignored
//! ```

use std::sync::Mutex;
use std::{env, thread};

/// More cases would compete for the CPU while they start their servers.
const MAX_RUNNING: usize = 8;

struct Case {
    name: &'static str,
    run: fn(),
}

macro_rules! cases {
    ($($module:ident $(::$segment:ident)+,)*) => {
        &[$(Case {
            name: concat!(stringify!($module) $(, "::", stringify!($segment))+),
            run: crate::$module $(::$segment)+,
        },)*]
    };
}

/// The longest come first. A case that is missing here is reported as dead code.
const CASES: &[Case] = cases![
    replication::connection_limit_holds_while_the_standby_is_down,
    replication::the_new_primary_is_found_while_commits_wait_on_the_old,
    silent::unread_query_ends_after_its_deadline,
    databases::a_save_without_a_caller_outlasts_a_failover,
    silent::commit_cut_anywhere_releases_its_grains,
    control::hung_write_blocks_no_read_and_is_not_repeated,
    silent::cut_behind_a_pool_and_a_pooler_releases_its_grains,
    bulkheads::hung_worker_of_a_stand_in_stalls_no_other,
    replication::settings_that_lose_commits_in_a_crash_are_reported,
    replication::a_synchronous_standby_keeps_every_answered_call,
    silent::slow_link_and_other_programs_keep_their_locks,
    user_errors::statements_within_their_timeouts_commit,
    silent::cut_on_citus_releases_its_grains,
    user_errors::statement_that_always_ends_its_session_fails,
    user_errors::lock_and_shutdown_do_not_count_against_a_statement,
    databases::saves_resume_after_busy_connections_are_blackholed,
    user_errors::errors_of_a_statement_are_no_outage_on_citus,
    silent::busy_runtime_commits,
    databases::timed_out_statement_is_cancelled,
    silent::server_ends_an_idle_transaction_without_any_member,
    sqlite::a_backend_called_by_a_grain_inherits_its_deadline,
    user_errors::background_work_is_retried_after_an_internal_error,
    silent::cut_load_on_citus_releases_its_grain,
    citus::queries_wait_for_prepared_transactions,
    databases::saves_resume_after_a_partly_sent_statement,
    databases::saves_resume_after_idle_connections_are_blackholed,
    silent::script_may_wait_for_longer_than_a_commit,
    silent::silent_connection_of_an_external_pool_is_replaced,
    sequence::restricted_user_repairs_or_gets_the_remedy,
    citus::reads_wait_for_the_locks_of_a_commit,
    user_errors::no_sqlstate_of_a_statement_is_an_outage,
    citus::concurrency::statements_wait_for_prepared_transactions,
    citus::concurrency::clearing_a_row_waits_for_its_insert,
    optional_objects::horizon_stays_behind_an_uncommitted_row,
    sqlite::a_save_waits_while_another_program_writes,
    databases::locked_row_blocks_only_its_grain,
    sqlite_wal::wal_is_emptied_when_idle_after_a_long_read,
];

impl Case {
    fn passes(&self) -> bool {
        thread::Builder::new().name(self.name.into()).spawn(self.run).unwrap().join().is_ok()
    }
}

#[test]
#[ignore = "drill"]
fn cases_that_wait_for_real_timeouts_pass() {
    let filter = env::var("GRISTMILL_CASE").unwrap_or_default();
    let selected: Vec<_> = CASES.iter().filter(|case| case.name.contains(&filter)).collect();
    assert!(!selected.is_empty(), "no case matches {filter:?}");

    let queue = Mutex::new(selected.into_iter());
    let next = || queue.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..MAX_RUNNING {
            scope.spawn(|| {
                while let Some(case) = next() {
                    if !case.passes() {
                        failed.lock().unwrap().push(case.name);
                    }
                }
            });
        }
    });

    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these cases have failed; GRISTMILL_CASE selects one: {failed:#?}");
}
