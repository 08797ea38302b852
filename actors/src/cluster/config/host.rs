//! The address that a member advertises if none is configured.

use std::net::{IpAddr, SocketAddr};

use gristmill_core::Address;

use crate::cluster::config::ConfigError;

/// Returns the address at which peers reach a member that is bound to `bound`. For a wildcard address this is the
/// host's own address, provided that it has only one.
pub(crate) fn reachable(bound: Address) -> Result<Address, ConfigError> {
    match bound.as_str().parse::<SocketAddr>() {
        Ok(socket) if socket.ip().is_unspecified() => {
            let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
            let ip = sole_address(socket.ip(), interfaces.iter().map(if_addrs::Interface::ip))?;
            Ok(SocketAddr::new(ip, socket.port()).to_string().into())
        }
        _ => Ok(bound),
    }
}

/// Selects the host's only routable address for a wildcard listener, preferring IPv4 to IPv6. Falls back to loopback on
/// a host without a network.
fn sole_address(unspecified: IpAddr, addresses: impl Iterator<Item = IpAddr>) -> Result<IpAddr, ConfigError> {
    let is_global = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => unspecified.is_ipv6() && !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    let mut candidates: Vec<_> = addresses.filter(is_global).collect();
    candidates.sort_unstable();
    candidates.dedup();
    if candidates.iter().any(IpAddr::is_ipv4) {
        candidates.retain(IpAddr::is_ipv4);
    }

    match candidates.as_slice() {
        [] => Ok([127, 0, 0, 1].into()),
        [ip] => Ok(*ip),
        several => {
            let value = several.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ");
            Err(ConfigError { field: "advertise", value, rule: "choose one, as the host has several addresses" })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(unspecified: &str, host: &[&str]) -> Result<String, String> {
        let addresses = host.iter().map(|ip| ip.parse().unwrap());
        let found = sole_address(unspecified.parse().unwrap(), addresses);
        found.map(|ip| ip.to_string()).map_err(|error| error.value)
    }

    #[test]
    fn only_address_of_a_host_is_advertised() {
        let container = ["127.0.0.1", "::1", "10.1.2.3", "fe80::1", "fd00::7"];
        assert_eq!(found("0.0.0.0", &container), Ok("10.1.2.3".into()));
        assert_eq!(found("::", &container), Ok("10.1.2.3".into()));
        assert_eq!(found("::", &["::1", "fe80::1", "fd00::7"]), Ok("fd00::7".into()));
        assert_eq!(found("0.0.0.0", &["127.0.0.1"]), Ok("127.0.0.1".into()));
        assert_eq!(found("0.0.0.0", &["172.17.0.1", "10.1.2.3"]), Err("10.1.2.3 or 172.17.0.1".into()));
    }
}
