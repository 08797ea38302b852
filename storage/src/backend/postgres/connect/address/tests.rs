//! Cases that cannot be compared with `psql`, which would connect to the machine's default server. Nothing connects.

use super::*;
use crate::backend::postgres::connect::endpoint::Route;

fn read(address: &str, variables: &[(&str, &str)]) -> Result<Address, String> {
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
    Address::read(address, &Environment { variables, ..Environment::empty() })
}

fn config(address: &str) -> Config {
    read(address, &[]).unwrap().config
}

#[test]
fn missing_hosts_and_ports_have_defaults() {
    let name = |name: &str, port| (Route::Name(name.into()), port);
    let socket = |directory: &str, port| (Route::Socket(directory.into()), port);
    let variables = [("PGHOST", "other"), ("PGPORT", "7")];
    for (address, variables, expected) in [
        ("postgres://", &[][..], vec![socket("/sockets", 5432)]),
        ("postgres:///shop", &[], vec![socket("/sockets", 5432)]),
        ("postgres://one", &variables, vec![name("one", 7)]),
        // An empty value or element selects the built-in default, not the variable.
        ("host='' port=''", &variables, vec![socket("/sockets", 5432)]),
        ("postgres://one,two", &variables, vec![name("one", 5432), name("two", 5432)]),
        ("postgres://one:1,,:3", &variables, vec![name("one", 1), socket("/sockets", 5432), socket("/sockets", 3)]),
        ("host=one,/two", &variables, vec![name("one", 7), socket("/two", 7)]),
        ("postgres://[::1],[::2]:2", &[], vec![name("::1", 5432), name("::2", 2)]),
    ] {
        let endpoints = read(address, variables).unwrap().endpoints;
        let found: Vec<_> = endpoints.into_iter().map(|endpoint| (endpoint.route, endpoint.port)).collect();
        assert_eq!(found, expected, "{address}");
    }
}

#[test]
fn mistakes_do_not_reach_the_default_server() {
    for (address, advice) in [
        ("", "empty address"),
        ("\u{feff}\n", "empty address"),
        ("no address", "bare database name"),
        ("shop", "dbname=shop"),
    ] {
        let error = read(address, &[]).map(drop).unwrap_err();
        assert!(error.contains(advice), "{address}: {error}");
    }
}

#[test]
fn address_may_be_the_text_of_a_file() {
    for address in ["\u{feff}postgres://one/shop\r\n", "\u{feff}dbname=shop\n"] {
        assert_eq!(config(address).get_dbname(), Some("shop"), "{address:?}");
    }
}

#[test]
fn user_and_database_default_to_the_process_user() {
    let config = config("postgres://");
    assert_eq!((config.get_user(), config.get_dbname()), (Some("me"), Some("me")));
}

#[test]
fn default_socket_is_localhost_in_the_password_file() {
    let endpoints = read("host=,/sockets,/other,,one hostaddr=,,,::1,::1", &[]).unwrap().endpoints;
    let hosts: Vec<_> = endpoints.iter().map(|endpoint| &endpoint.password_host).collect();
    assert_eq!(hosts, ["localhost", "localhost", "/other", "::1", "one"]);
}

#[test]
fn time_limits_have_the_units_of_libpq() {
    let given = config("keepalives_idle=30 keepalives_interval=' 5 ' keepalives_count=+3 tcp_user_timeout=1500");
    assert!(given.get_keepalives());
    assert_eq!(given.get_keepalives_idle(), seconds(30));
    assert_eq!((given.get_keepalives_interval(), given.get_keepalives_retries()), (Some(seconds(5)), Some(3)));
    assert_eq!(given.get_tcp_user_timeout(), Some(&Duration::from_millis(1500)));
    assert!(!config("keepalives=0").get_keepalives());
    assert_eq!(config("keepalives_count=0 keepalives_interval=-1 tcp_user_timeout=0"), config("postgres://"));
    for (address, limit) in [("connect_timeout=7", 7), ("connect_timeout=0", 3), ("postgres://", 3)] {
        assert_eq!(read(address, &[]).unwrap().timeout, seconds(limit));
    }
}

#[test]
fn parameters_reach_the_driver() {
    assert_eq!(config("fallback_application_name=a").get_application_name(), Some("a"));
    assert_eq!(config("application_name=b fallback_application_name=a").get_application_name(), Some("b"));
    assert_eq!(config("sslmode=require sslnegotiation=direct").get_ssl_negotiation(), SslNegotiation::Direct);
    assert_eq!(config("postgres://me:a?b%FF@one").get_password(), Some(&b"a?b\xff"[..]));
    assert!(read("load_balance_hosts=random", &[]).unwrap().shuffle);
}

#[test]
fn unencoded_passwords_of_earlier_versions_are_accepted() {
    for (address, password) in [
        ("postgres://me:a/b+c=@one/shop", "a/b+c="),
        ("postgres://me:100%@one/shop", "100%"),
        ("postgres://me@one/shop?password=abc==", "abc=="),
    ] {
        let Address { config, endpoints, .. } = read(address, &[]).unwrap();
        assert_eq!((config.get_user(), config.get_password()), (Some("me"), Some(password.as_bytes())), "{address}");
        assert_eq!((&endpoints[0].route, config.get_dbname()), (&Route::Name("one".into()), Some("shop")));
    }
}

#[test]
fn mistyped_addresses_do_not_reveal_passwords() {
    for (address, advice) in [
        ("postgres://me:12/hush@one/shop", "%2F"),
        ("postgres://me:hush@hush@one/shop", "%40"),
        ("postgres://me:hush", "port must be"),
        ("postgres://one?password=hush&hush=", "after the password"),
        ("postgres://me:a@b?hush=1@one/shop", "encode the password"),
        ("postgres://me:12/a?hush=1&b@one/shop", "encode the password"),
        ("postgres://one/shop?user=me@home&typo=1", "unknown parameter \"typo\""),
        ("postgres://one?user=me?password=hush", "%3D"),
        ("postgresql+asyncpg://me:hush@one/shop", "must start with postgres://"),
        ("jdbc:postgresql://me:hush@one/shop?ssl=true", "neither"),
        (" postgres://me:hush@one/shop", "must start with postgres://"),
        ("dbname=postgres://me:hush@one/shop", "connection string"),
        ("host=one;password=hush", "connection string"),
        ("sslmode= password=hush", "sslmode has no value"),
    ] {
        let error = read(address, &[]).map(drop).unwrap_err();
        assert!(error.contains(advice) && !error.contains("hush"), "{address}: {error}");
    }
}

#[cfg(unix)]
#[test]
fn password_file_is_read_for_each_connection() {
    use std::os::unix::fs::PermissionsExt as _;
    let file = std::env::temp_dir().join(format!("gristmill-pgpass-{}", std::process::id()));
    let address = read("postgres://", &[("PGPASSFILE", file.to_str().unwrap())]).unwrap();
    for password in ["one", "two"] {
        std::fs::write(&file, format!("localhost:5432:me:me:{password}")).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(address.config(&address.endpoints[0]).get_password(), Some(password.as_bytes()));
    }
    std::fs::remove_file(file).unwrap();
}
