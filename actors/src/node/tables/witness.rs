//! What the member list has learned about the witness, and whether this member can use the backend that stores it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwapOption;
use gristmill_core::Member;
use gristmill_core::membership::Config;
use gristmill_core::membership::witness::{AccessCheck, StorageAccess};
use gristmill_messages::logging;
use tokio::sync::Notify;

use crate::runtime::sync::lock;

pub(crate) struct WitnessStatus {
    is_in_charge: AtomicBool,
    outage: ArcSwapOption<String>,
    read_error: ArcSwapOption<String>,
    fingerprint: ArcSwapOption<String>,
    proxy: Mutex<Option<Member>>,
    proxy_found: Notify,
    read_begun: Notify,
    access: Mutex<StorageAccess>,
}

impl WitnessStatus {
    pub(in crate::node) fn new(config: &Config) -> Self {
        Self {
            is_in_charge: AtomicBool::new(false),
            outage: ArcSwapOption::empty(),
            read_error: ArcSwapOption::empty(),
            fingerprint: ArcSwapOption::empty(),
            proxy: Mutex::default(),
            proxy_found: Notify::new(),
            read_begun: Notify::new(),
            access: Mutex::new(StorageAccess::new(config)),
        }
    }

    /// Whether all members use the witness, which then alone decides on evictions.
    pub(crate) fn is_in_charge(&self) -> bool {
        self.is_in_charge.load(Ordering::SeqCst)
    }

    pub(crate) fn set_in_charge(&self, is_in_charge: bool) {
        self.is_in_charge.store(is_in_charge, Ordering::SeqCst);
    }

    /// Why the witness is unavailable, if it is.
    pub(crate) fn outage(&self) -> Option<Arc<String>> {
        self.outage.load_full()
    }

    /// Logs the beginning and the end of an outage.
    pub(crate) fn set_outage(&self, reason: Option<&str>) {
        match (self.outage.swap(reason.map(|reason| Arc::new(reason.into()))), reason) {
            (None, Some(reason)) => logging::warn!(reason, "the witness is unavailable"),
            (Some(_), None) => logging::info!("the witness is available again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    /// Completes when a read of the roster begins on the reserved connection, so that another can share its statement.
    pub(crate) fn next_read(&self) -> impl Future<Output = ()> {
        self.read_begun.notified()
    }

    pub(crate) fn announce_read(&self) {
        self.read_begun.notify_waiters();
    }

    /// Why the last read of the roster failed, if it did.
    pub(crate) fn read_error(&self) -> Option<Arc<String>> {
        self.read_error.load_full()
    }

    pub(crate) fn set_read_error(&self, error: Option<String>) {
        self.read_error.store(error.map(Arc::new));
    }

    /// Whether the backend had this fingerprint when it last responded. Only a member that keeps memory records it.
    pub(crate) fn had_fingerprint(&self, fingerprint: &str) -> bool {
        self.fingerprint.load().as_deref().is_some_and(|own| own == fingerprint)
    }

    pub(crate) fn set_fingerprint(&self, fingerprint: String) {
        self.fingerprint.store(Some(Arc::new(fingerprint)));
    }

    /// The node that reads and writes the roster for this member, until it fails or a read without it succeeds.
    pub(crate) fn proxy(&self) -> Option<Member> {
        lock(&self.proxy).clone()
    }

    /// The node must use this member's database.
    pub(crate) fn use_proxy(&self, proxy: Member) {
        let address = proxy.address.clone();
        if lock(&self.proxy).replace(proxy).is_none() {
            logging::info!(%address, "this member reaches the witness through another node");
        }
        self.proxy_found.notify_waiters();
    }

    /// Completes at the next call of [`use_proxy`](Self::use_proxy).
    pub(crate) fn next_proxy(&self) -> impl Future<Output = ()> {
        self.proxy_found.notified()
    }

    pub(crate) fn forget_proxy(&self, proxy: &Member) {
        lock(&self.proxy).take_if(|current| current.id == proxy.id);
    }

    /// The result of the access checks so far.
    pub(crate) fn access(&self) -> StorageAccess {
        lock(&self.access).clone()
    }

    pub(crate) fn record_access(&self, check: AccessCheck) {
        lock(&self.access).checked(check);
    }
}
