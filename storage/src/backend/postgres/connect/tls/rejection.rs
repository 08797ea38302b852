use super::x509::Certificate;

/// The reason why the client aborts a handshake.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(super) struct Rejection(pub(super) String);

pub(super) fn untrusted(certificate: &Certificate<'_>, problem: &str) -> Rejection {
    Rejection(format!("the certificate {} {problem}", label(certificate)))
}

pub(super) fn unsupported(certificate: &Certificate<'_>, feature: &str) -> Rejection {
    Rejection(format!("the certificate {}: {feature} is not supported", label(certificate)))
}

fn label(certificate: &Certificate<'_>) -> String {
    format!("{:?}", String::from_utf8_lossy(certificate.common_name().unwrap_or_default()))
}
