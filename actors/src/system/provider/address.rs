//! Addresses as people write them in settings and environment variables.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use gristmill_core::Address;

/// What an address in a setting has to look like.
pub(crate) const HOST_AND_PORT: &str = "it must be host:port, such as 127.0.0.1:7711";

/// The address that is meant: without spaces around it, and without the scheme that some variables have, as
/// `SHOP_PORT=tcp://10.1.2.3:7711` in Kubernetes. What is no address stays as it is.
pub(crate) fn meant(written: &str) -> Address {
    let bare = written.trim();
    let scheme = ["tcp://", "http://"].into_iter().find(|scheme| bare.to_lowercase().starts_with(scheme));
    let bare = scheme.and_then(|scheme| bare.get(scheme.len()..)).map_or(bare, |rest| rest.trim_end_matches('/'));
    let (host, port) = bare.rsplit_once(':').unwrap_or((bare, ""));
    let socket = match host.parse::<Ipv6Addr>() {
        // Without the brackets around it.
        Ok(ip) => port.parse().ok().map(|port| SocketAddr::new(ip.into(), port)),
        Err(_) => bare.parse().ok(),
    };
    socket.map_or_else(|| bare.into(), |socket| socket.to_string().into())
}

/// The addresses in a list with commas, which may end with one.
pub(crate) fn all_meant(written: &str) -> impl Iterator<Item = Address> + '_ {
    written.split(',').filter(|one| !one.trim().is_empty()).map(meant)
}

/// The host, without the brackets of an IPv6 address.
fn host(address: &Address) -> &str {
    let host = address.as_str().rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Whether it has a host and a port, and no more.
pub(crate) fn is_host_and_port(address: &Address) -> bool {
    let host = host(address);
    address.is_host_and_port() && !host.contains('/') && (!host.contains(':') || host.parse::<Ipv6Addr>().is_ok())
}

/// Whether only this host reaches it.
pub(crate) fn is_loopback(address: &Address) -> bool {
    host(address) == "localhost" || host(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether it names a process on a certain host, to which others can connect.
pub(crate) fn is_certain(address: &Address) -> bool {
    !address.as_str().ends_with(":0") && !host(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_clearly_meant_is_understood() {
        for (written, address) in [
            (" shop-1:7711\n", "shop-1:7711"),
            ("tcp://10.1.2.3:7711", "10.1.2.3:7711"),
            ("HTTP://shop:7711/", "shop:7711"),
            ("::1:7711", "[::1]:7711"),
            ("[0:0::1]:7711", "[::1]:7711"),
        ] {
            assert_eq!(meant(written).as_str(), address);
            assert!(is_host_and_port(&meant(written)) && is_certain(&meant(written)));
        }
        let all: Vec<_> = all_meant("a:1, b:2 ,,").collect();
        assert_eq!(all, ["a:1", "b:2"].map(Address::from));
    }

    #[test]
    fn what_is_unclear_stays_as_it_is() {
        for written in ["shop", "https://shop:7711", "shop:7711/path", "fd00::7", "a b:1", ":7711"] {
            assert_eq!(meant(written).as_str(), written);
            assert!(!is_host_and_port(&meant(written)), "{written}");
        }
    }
}
