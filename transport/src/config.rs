use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gristmill_core::session::{LocalPeer, Policy, Secret};

use crate::frame::PREFIX;
use crate::tls::{CertificateReloader, Certificates, Tls};

/// Limits and timeouts for all connections of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransportConfig {
    /// The maximum frame size in bytes. Must be the same on all members. Larger frames fail at the sender. Default 16
    /// MiB (gRPC allows 4 MiB; more would delay other frames on the lane).
    pub frame_limit: usize,
    /// The maximum number of requests in a connection's send queue. Default 8,192 (measured: more only adds latency).
    pub queue_frames: usize,
    /// The maximum bytes of requests in a connection's send queue; the last request may exceed it. While the queue
    /// holds more than this in replies, further requests from the peer are refused. Default 16 MiB.
    pub queue_bytes: usize,
    /// The maximum number of calls in flight per connection and direction. Must be the same on all members. Default
    /// 16,384 (throughput is flat above 1,000; the rest is headroom for slow grains and nested calls).
    pub window: usize,
    /// The connection is closed if the peer reads nothing for this long while data is waiting. Default 10 s (an
    /// estimate: longer than any stall that membership tolerates). With TCP on Linux, the kernel times out after 5 s.
    pub stall_timeout: Duration,
    /// The timeout for connecting, including the handshake. Default 5 s.
    pub handshake_timeout: Duration,
    /// The maximum number of concurrent inbound handshakes. Further connections wait until one completes or stalls.
    /// Default 512 (the limit on open files is often 1,024).
    pub max_handshakes: usize,
    /// The maximum number of accepted connections; more are refused as overloaded. Default 16,384 (two lanes for each
    /// of 1,000 members, and 14,000 clients).
    pub max_connections: usize,
    /// How long a closing connection tries to flush its queue. Default 1 s (an estimate).
    pub linger: Duration,
    /// The interval between checks for expired deadlines. Default 10 ms. Each check costs one wake-up per connection
    /// with pending calls.
    pub sweep_interval: Duration,
}

impl TransportConfig {
    /// Returns the defaults, which suit members in one data centre.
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

    /// Returns a configuration with short timeouts, for tests.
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
    /// Names the first field that is out of range.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        let sizes = [
            ("frame_limit", self.frame_limit, 4096, MAX_SIZE - PREFIX),
            ("queue_frames", self.queue_frames, 1, MAX_SIZE),
            ("queue_bytes", self.queue_bytes, self.queue_frames, MAX_SIZE),
            ("window", self.window, 1, MAX_SIZE),
            ("max_handshakes", self.max_handshakes, 1, MAX_SIZE),
            ("max_connections", self.max_connections, 1, MAX_SIZE),
        ];
        for (field, value, min, max) in sizes {
            if !(min..=max).contains(&value) {
                return Err(InvalidConfig(format!("{field} is {value}, not {min} to {max}")));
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

/// 512 MiB, the capacity of a Tokio semaphore on 32-bit platforms.
const MAX_SIZE: usize = 512 * 1024 * 1024;

/// A [`TransportConfig`] field is out of range, or a file of [`Certificates`] is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(String);

/// Authentication and encryption settings in addition to the cluster secret.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Security {
    /// See [`Policy::former_secret`].
    pub former_secret: Secret,
    /// Certificates for mutual TLS (mTLS), as a further way to authenticate peers.
    pub certificates: Option<Certificates>,
    /// See [`Policy::requires_encryption`].
    pub requires_encryption: bool,
}

/// The local node's identity and settings, as its connections use them. Clones share the same data.
#[derive(Debug, Clone)]
pub struct Local(Arc<LocalInner>);

#[derive(Debug)]
struct LocalInner {
    peer: LocalPeer,
    config: TransportConfig,
    policy: Policy,
    tls: Tls,
}

impl Local {
    /// Combines the node's handshake identity with its limits.
    ///
    /// # Errors
    /// See [`TransportConfig::validate`].
    pub fn new(peer: LocalPeer, config: TransportConfig) -> Result<Self, InvalidConfig> {
        Self::with_security(peer, config, Security::default())
    }

    /// Like [`new`](Self::new), with additional security settings.
    ///
    /// # Errors
    /// Also fails if the certificates cannot be read, or if peers with the same files would refuse them.
    pub fn with_security(peer: LocalPeer, config: TransportConfig, security: Security) -> Result<Self, InvalidConfig> {
        config.validate()?;
        let mut policy = Policy::default();
        policy.former_secret = security.former_secret;
        policy.has_certificate = security.certificates.is_some();
        policy.requires_encryption = security.requires_encryption;
        let tls = match security.certificates {
            Some(files) => {
                Tls::Certified(CertificateReloader::new(&files, peer.address.is_some()).map_err(InvalidConfig)?)
            }
            None => Tls::Anonymous(OnceLock::new()),
        };
        Ok(Self(Arc::new(LocalInner { peer, config, policy, tls })))
    }

    /// Describes a problem with this node's certificate, if any: it has expired, it is in the last tenth of its
    /// validity period, or its files were replaced by invalid ones.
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

    /// Returns the identity that the node presents in handshakes.
    #[must_use]
    pub fn peer(&self) -> &LocalPeer {
        &self.0.peer
    }

    /// Returns the limits and timeouts.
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
