//! Normalizes and validates the addresses in settings and environment variables.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use gristmill_core::Address;

/// The required format of an address in a setting.
pub(crate) const HOST_AND_PORT: &str = "it must be host:port, such as 127.0.0.1:7711";

/// Removes surrounding whitespace, and the scheme that some variables have, such as `SHOP_PORT=tcp://10.1.2.3:7711` in
/// Kubernetes. Invalid addresses are otherwise left unchanged.
pub(crate) fn normalize(written: &str) -> Address {
    let bare = trim(written);
    let scheme = ["tcp://", "http://"].into_iter().find(|scheme| bare.to_lowercase().starts_with(scheme));
    let bare = scheme.and_then(|scheme| bare.get(scheme.len()..)).map_or(bare, |rest| rest.trim_end_matches('/'));
    let (host, port) = bare.rsplit_once(':').unwrap_or((bare, ""));
    let socket = match host.parse::<Ipv6Addr>() {
        // An IPv6 address without brackets.
        Ok(ip) => port.parse().ok().map(|port| SocketAddr::new(ip.into(), port)),
        Err(_) => bare.parse().ok(),
    };
    socket.map_or_else(|| bare.into(), |socket| socket.to_string().into())
}

/// Normalizes each address in a list that is separated by commas or line ends. Empty elements are skipped.
pub(crate) fn normalize_list(written: &str) -> impl Iterator<Item = Address> + '_ {
    written.split([',', '\n', '\r']).filter(|one| !trim(one).is_empty()).map(normalize)
}

/// Also removes the byte order mark of a file.
fn trim(written: &str) -> &str {
    written.trim_start_matches('\u{feff}').trim()
}

/// The host, without the brackets of an IPv6 address.
fn host(address: &Address) -> &str {
    let host = address.as_str().rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Whether the address consists of exactly a host and a port.
pub(crate) fn is_host_and_port(address: &Address) -> bool {
    let host = host(address);
    address.is_host_and_port() && !host.contains('/') && (!host.contains(':') || host.parse::<Ipv6Addr>().is_ok())
}

/// Whether the address is reachable only from this host.
pub(crate) fn is_loopback(address: &Address) -> bool {
    host(address) == "localhost" || host(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether peers can connect to the address: it has neither a wildcard host nor port 0.
pub(crate) fn is_connectable(address: &Address) -> bool {
    !address.as_str().ends_with(":0") && !host(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_be_the_text_of_a_file() {
        let addresses: Vec<_> = normalize_list("\u{feff}a:1\r\nb:2,\rc:3\n").collect();
        assert_eq!(addresses, ["a:1", "b:2", "c:3"].map(Address::from));
    }

    #[test]
    fn common_address_forms_are_normalized() {
        for (written, address) in [
            (" shop-1:7711\n", "shop-1:7711"),
            ("tcp://10.1.2.3:7711", "10.1.2.3:7711"),
            ("HTTP://shop:7711/", "shop:7711"),
            ("::1:7711", "[::1]:7711"),
            ("[0:0::1]:7711", "[::1]:7711"),
        ] {
            assert_eq!(normalize(written).as_str(), address);
            assert!(is_host_and_port(&normalize(written)) && is_connectable(&normalize(written)));
        }
        let all: Vec<_> = normalize_list("a:1, b:2 ,,").collect();
        assert_eq!(all, ["a:1", "b:2"].map(Address::from));
    }

    #[test]
    fn invalid_addresses_are_left_unchanged() {
        for written in ["shop", "https://shop:7711", "shop:7711/path", "fd00::7", "a b:1", ":7711"] {
            assert_eq!(normalize(written).as_str(), written);
            assert!(!is_host_and_port(&normalize(written)), "{written}");
        }
    }
}
