use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gristmill_core::session::{LocalPeer, Policy, Secret};

use crate::frame::PREFIX;
use crate::tls::{Certificates, Renewed, Tls};

/// Limits and timers of all connections of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransportConfig {
    /// Bytes of a frame, at most; the same on all members. Larger ones fail at the sender. Default 16 MiB (gRPC allows
    /// 4 MiB; more would delay other frames of the lane).
    pub frame_limit: usize,
    /// Requests in the send queue of a connection, at most. Default 8,192 (measured: more only adds latency).
    pub queue_frames: usize,
    /// Bytes of requests in the send queue of a connection, at most; the last one may exceed it. With more bytes of
    /// answers in it, further requests of the peer are refused. Default 16 MiB.
    pub queue_bytes: usize,
    /// Calls of one side of a connection without an answer, at most; the same on all members. Default 16,384
    /// (throughput is flat from 1,000 on; the rest is for slow grains, and for calls that wait for calls back).
    pub window: usize,
    /// The connection is closed when the peer takes no byte for so long while something is to be sent. Default 10 s
    /// (guess: longer than a stall that membership forgives). Over TCP on Linux the system gives up after 5 s.
    pub stall_timeout: Duration,
    /// For connecting and the handshake together. Default 5 s.
    pub handshake_timeout: Duration,
    /// Accepted sockets without a finished handshake, at most. Further ones wait until one ends or stalls.
    /// Default 512 (a process may often open no more than 1,024 files).
    pub max_handshakes: usize,
    /// Accepted connections, at most; more are refused as overloaded. Default 16,384 (two lanes of 1,000 members, and
    /// 14,000 clients).
    pub max_connections: usize,
    /// How long a closing connection tries to send what is queued. Default 1 s (guess).
    pub linger: Duration,
    /// How late an expired deadline may be noticed. Default 10 ms (costs one wake-up per interval and connection with
    /// open calls).
    pub sweep_interval: Duration,
}

impl TransportConfig {
    /// For members in one data centre: the defaults.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            frame_limit: 16 * 1024 * 1024,
            queue_frames: 8192,
            queue_bytes: 16 * 1024 * 1024,
            window: 16 * 1024,
            stall_timeout: Duration::from_secs(10),
            handshake_timeout: Duration::from_secs(5),
            max_handshakes: 512,
            max_connections: 16 * 1024,
            linger: Duration::from_secs(1),
            sweep_interval: Duration::from_millis(10),
        }
    }

    /// For tests: short timeouts.
    #[must_use]
    pub const fn test() -> Self {
        Self {
            stall_timeout: Duration::from_secs(2),
            handshake_timeout: Duration::from_secs(1),
            linger: Duration::from_millis(200),
            sweep_interval: Duration::from_millis(5),
            ..Self::lan()
        }
    }

    /// Checks that each field is in its range.
    ///
    /// # Errors
    /// The first field that is not.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        let sizes = [
            ("frame_limit", self.frame_limit, 4096, MAX_SIZE - PREFIX),
            ("queue_frames", self.queue_frames, 1, MAX_SIZE),
            ("queue_bytes", self.queue_bytes, self.queue_frames, MAX_SIZE),
            ("window", self.window, 1, MAX_SIZE),
            ("max_handshakes", self.max_handshakes, 1, MAX_SIZE),
            ("max_connections", self.max_connections, 1, MAX_SIZE),
        ];
        for (field, value, least, most) in sizes {
            if !(least..=most).contains(&value) {
                return Err(InvalidConfig(format!("{field} is {value}, not {least} to {most}")));
            }
        }
        let timers = [
            ("stall_timeout", self.stall_timeout),
            ("handshake_timeout", self.handshake_timeout),
            ("sweep_interval", self.sweep_interval),
        ];
        match timers.into_iter().find(|(_, value)| value.is_zero()) {
            Some((field, _)) => Err(InvalidConfig(format!("{field} is zero"))),
            None => Ok(()),
        }
    }
}

/// 512 MiB: what a tokio semaphore counts on every platform.
const MAX_SIZE: usize = 512 * 1024 * 1024;

/// The field of a [`TransportConfig`] that is out of its range, or the file of [`Certificates`] that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(String);

/// What a node accepts and demands beside its secret.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Security {
    /// See [`Policy::former_secret`].
    pub former_secret: Secret,
    /// By which peers are accepted, too.
    pub certificates: Option<Certificates>,
    /// See [`Policy::requires_encryption`].
    pub requires_encryption: bool,
}

/// What a node's connections know of it. A clone shares it.
#[derive(Debug, Clone)]
pub struct Local(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    peer: LocalPeer,
    config: TransportConfig,
    policy: Policy,
    tls: Tls,
}

impl Local {
    /// Combines the node's side of each handshake with its limits.
    ///
    /// # Errors
    /// See [`TransportConfig::validate`].
    pub fn new(peer: LocalPeer, config: TransportConfig) -> Result<Self, InvalidConfig> {
        Self::with_security(peer, config, Security::default())
    }

    /// As [`new`](Self::new), with more than a secret.
    ///
    /// # Errors
    /// Also if the certificates cannot be read, or peers with the same ones would refuse them.
    pub fn with_security(peer: LocalPeer, config: TransportConfig, security: Security) -> Result<Self, InvalidConfig> {
        config.validate()?;
        let mut policy = Policy::default();
        policy.former_secret = security.former_secret;
        policy.has_certificate = security.certificates.is_some();
        policy.requires_encryption = security.requires_encryption;
        let tls = match security.certificates {
            Some(files) => Tls::Certified(Renewed::new(&files, peer.address.is_some()).map_err(InvalidConfig)?),
            None => Tls::Anonymous(OnceLock::new()),
        };
        Ok(Self(Arc::new(Shared { peer, config, policy, tls })))
    }

    /// What is wrong with this node's certificate: it has expired or is in the last tenth of its time, or its files
    /// were replaced by some that cannot be used.
    #[must_use]
    pub fn certificate_problem(&self) -> Option<String> {
        let Tls::Certified(files) = self.tls() else { return None };
        files.problem()
    }

    pub(crate) fn policy(&self) -> &Policy {
        &self.0.policy
    }

    pub(crate) fn tls(&self) -> &Tls {
        &self.0.tls
    }

    /// The node's side of each handshake.
    #[must_use]
    pub fn peer(&self) -> &LocalPeer {
        &self.0.peer
    }

    /// The limits.
    #[must_use]
    pub fn config(&self) -> &TransportConfig {
        &self.0.config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_is_valid() {
        for config in [TransportConfig::lan(), TransportConfig::test()] {
            assert_eq!(config.validate(), Ok(()));
        }
    }

    #[test]
    fn a_field_out_of_range_is_named() {
        let named = |config: TransportConfig| config.validate().unwrap_err().to_string();
        assert!(named(TransportConfig { window: 0, ..TransportConfig::lan() }).contains("window"));
        let no_interval = TransportConfig { sweep_interval: Duration::ZERO, ..TransportConfig::lan() };
        assert!(named(no_interval).contains("sweep_interval"));
    }
}
