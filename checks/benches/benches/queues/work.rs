//! The step that both systems run. It checks the limit of its tenant.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

pub(crate) const TENANTS: u32 = 10;
const MAX_TENANTS: usize = 1_000;
pub(crate) const CONCURRENCY: usize = 5;

/// The steps that have begun since the last [`check`], by tenant.
pub(crate) static BEGUN: [AtomicU64; MAX_TENANTS] = [const { AtomicU64::new(0) }; _];
static IN_FLIGHT: [AtomicU64; MAX_TENANTS] = [const { AtomicU64::new(0) }; _];
static MAX_IN_FLIGHT: AtomicU64 = AtomicU64::new(0);

#[gristmill::value]
#[derive(Clone, Copy)]
pub(crate) struct Mail {
    pub(crate) tenant: u32,
    pub(crate) milliseconds: u64,
}

pub(crate) async fn send(mail: Mail) {
    let tenant = mail.tenant as usize;
    BEGUN[tenant].fetch_add(1, SeqCst);
    MAX_IN_FLIGHT.fetch_max(IN_FLIGHT[tenant].fetch_add(1, SeqCst) + 1, SeqCst);
    if mail.milliseconds > 0 {
        tokio::time::sleep(Duration::from_millis(mail.milliseconds)).await;
    }
    IN_FLIGHT[tenant].fetch_sub(1, SeqCst);
}

/// Checks that this many steps have run, within their limit.
pub(crate) fn check(steps: u64) {
    assert_eq!(BEGUN.iter().map(|count| count.swap(0, SeqCst)).sum::<u64>(), steps);
    assert!(MAX_IN_FLIGHT.swap(0, SeqCst) <= CONCURRENCY as u64);
}
