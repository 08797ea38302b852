//! Decides what work does when no connection is idle, given the outcome of the last login. It performs no I/O.
//!
//! A *login* is any attempt to open a connection. While logins fail, work waits for the connections that are open, and
//! only a periodic probe logs in. Without an open connection, the failure is an outage.
//!
//! A node learns of the failure only when it next needs a connection. It then keeps its idle connections, since it
//! could not replace them. If the server is full, all but one still time out, so that other members can connect. If
//! only the reserved connection is left, it serves all work. If none is left, work waits for the logins in flight.

use std::time::Duration;

use gristmill_messages::logging;
use tokio::time::Instant;

use crate::backend::postgres::connect::{ConnectError, ConnectErrorKind};

/// The backoff before reconnecting to an unreachable database.
pub(in crate::backend::postgres) const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// The backoff after the server has rejected a connection because it has too many.
pub(super) const SERVER_FULL_BACKOFF: Duration = Duration::from_millis(250);

/// The interval between probes, and the backoff after any other refusal.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How often work that waits for a connection asks for its next step.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// For how long the use of a connection shows that the open connections work.
const USE_LIFETIME: Duration = Duration::from_secs(1);

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Logins {
    /// `None` if the last login has succeeded.
    failure: Option<ConnectError>,
    /// When a login last began or failed.
    last_attempt: Option<Instant>,
    last_failure: Option<Instant>,
    last_success: Option<Instant>,
    /// When work last got a connection. `None` while the backend is connecting for the first time.
    last_use: Option<Instant>,
    last_warning: Option<Instant>,
}

pub(super) enum Step {
    LogIn,
    /// Wait for a connection that other work is using.
    Wait,
    Fail(ConnectError),
}

impl Logins {
    /// Returns the next step of work that has been waiting `since` then. `open` is the number of connections.
    pub(super) fn step(&self, open: usize, since: Instant, now: Instant) -> Step {
        let Some(error) = &self.failure else { return Step::LogIn };
        if self.can_wait(open, now) {
            return Step::Wait;
        }
        if self.is_retry_due(now) && !self.has_failed_since(since) {
            return Step::LogIn;
        }
        let mut error = error.clone();
        // A configuration that has worked can work again, for example once a mounted secret is updated.
        if error.kind == ConnectErrorKind::Rejected && self.last_use.is_some() {
            error.kind = ConnectErrorKind::Unreachable;
        }
        Step::Fail(error)
    }

    pub(super) fn failure(&self) -> Option<ConnectErrorKind> {
        self.failure.as_ref().map(|error| error.kind)
    }

    pub(super) const fn are_failing(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn has_failed_since(&self, time: Instant) -> bool {
        self.last_failure >= Some(time)
    }

    /// Returns whether logins fail, but the open connections are expected to work.
    pub(super) fn can_wait(&self, open: usize, now: Instant) -> bool {
        open > 0 && self.is_refused() || self.are_failing() && self.is_serving(open, now)
    }

    /// Returns whether work has just used an open connection.
    pub(super) fn is_serving(&self, open: usize, now: Instant) -> bool {
        open > 0 && is_within(USE_LIFETIME, self.last_use, now)
    }

    pub(super) fn is_retry_due(&self, now: Instant) -> bool {
        let backoff = match self.failure() {
            None => return false,
            Some(ConnectErrorKind::Unreachable) => RECONNECT_BACKOFF,
            Some(ConnectErrorKind::TooManyConnections) => SERVER_FULL_BACKOFF,
            Some(ConnectErrorKind::Rejected) => PROBE_INTERVAL,
        };
        !is_within(backoff, self.last_attempt, now)
    }

    /// Describes failing logins, unless the whole database is unreachable, which a member reports as an outage.
    pub(super) fn warning(&self, open: usize, now: Instant) -> Option<String> {
        let error = self.failure.as_ref().filter(|_| self.is_refused() || self.can_wait(open, now))?;
        Some(format!("new connections to the database fail: {}", error.text))
    }

    pub(super) const fn record_use(&mut self, now: Instant) {
        self.last_use = Some(now);
    }

    pub(super) const fn record_attempt(&mut self, now: Instant) {
        self.last_attempt = Some(now);
    }

    pub(super) fn record_success(&mut self, now: Instant) {
        if self.last_warning > self.last_success {
            logging::info!("new connections to PostgreSQL succeed again");
        }
        self.failure = None;
        self.last_success = Some(now);
    }

    pub(super) fn record_failure(&mut self, error: &ConnectError, began: Instant, now: Instant) {
        // A login may time out after the end of an outage.
        if error.kind == ConnectErrorKind::Unreachable && self.last_success > Some(began) {
            return;
        }
        self.failure = Some(error.clone());
        self.last_failure = Some(now);
        self.last_attempt = Some(now);
        if self.last_use.is_some() && !is_within(WARNING_INTERVAL, self.last_warning, now) {
            self.last_warning = Some(now);
            logging::warn!(error = %error.text, "failed to open a connection to PostgreSQL; will retry");
        }
    }

    pub(super) fn is_refused(&self) -> bool {
        self.failure().is_some_and(|kind| kind != ConnectErrorKind::Unreachable)
    }
}

fn is_within(period: Duration, event: Option<Instant>, now: Instant) -> bool {
    event.is_some_and(|event| now - event < period)
}
