//! The two forms of a connection string. libpq's URIs differ from those of RFC 3986, so a URL parser does not fit.
//!
//! Some characters that libpq rejects unencoded are accepted in passwords and options, as in earlier versions.

use percent_encoding::percent_decode_str;

use super::parameters::Parameters;

pub(super) fn parse(address: &str) -> Result<Parameters, String> {
    let mut parameters = Parameters::default();
    match address.strip_prefix("postgresql://").or_else(|| address.strip_prefix("postgres://")) {
        Some(rest) => uri(rest, &mut parameters)?,
        None if address.contains('=') => keywords(address, &mut parameters)?,
        None if address.is_empty() => {}
        // For psql this is the name of a database. A mistyped URI would go to the default server, and into its log.
        None => {
            return Err("a bare database name is not supported: an address must start with postgres://, or be a list \
                of keyword=value such as dbname=shop"
                .into());
        }
    }
    Ok(parameters)
}

/// `keyword = value keyword = 'value'`, in which a backslash escapes any character.
fn keywords(address: &str, parameters: &mut Parameters) -> Result<(), String> {
    let is_space = |character| matches!(character, ' ' | '\t'..='\r');
    let mut rest = address.trim_start_matches(is_space);
    while !rest.is_empty() {
        let pair = rest.split_once('=').map(|(keyword, after)| (keyword.trim_end_matches(is_space), after));
        let (keyword, after) = pair
            .filter(|(keyword, _)| !keyword.contains(is_space))
            .ok_or("a keyword is not followed by \"=\": put a value with spaces in single quotes")?;
        let after = after.trim_start_matches(is_space);
        let quoted = after.strip_prefix('\'');
        let mut characters = quoted.unwrap_or(after).chars();
        let mut value = String::new();
        loop {
            match (characters.next(), quoted) {
                (Some('\\'), _) => value.extend(characters.next()),
                (Some('\''), Some(_)) | (None, None) => break,
                (Some(character), None) if is_space(character) => break,
                (Some(character), _) => value.push(character),
                (None, Some(_)) => return Err("a quoted value has no closing quote".into()),
            }
        }
        parameters.set(keyword, value.into())?;
        rest = characters.as_str().trim_start_matches(is_space);
    }
    Ok(())
}

/// `[user[:password]@][host][:port][,…][/dbname][?keyword=value[&…]]`
fn uri(uri: &str, parameters: &mut Parameters) -> Result<(), String> {
    let credentials =
        uri.split_once('@').filter(|(credentials, _)| !credentials.contains('/') || is_login(credentials));
    let (login, rest) = credentials.unwrap_or(("", uri));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    // libpq would treat the user as a host here, and send it the rest of the password as the database name.
    if credentials.is_none() && database.contains('@') {
        return Err("write / in a password as %2F, and @ in the name of a database as %40".into());
    }

    let (hosts, ports): (Vec<_>, Vec<_>) = authority.split(',').map(host_and_port).collect::<Result<_, _>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    if !password.is_empty() {
        parameters.set("password", percent_decode_str(password).collect())?;
    }
    let parts = [("user", user), ("host", &hosts), ("port", &ports), ("dbname", database)];
    for (keyword, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
        parameters.set(keyword, decode(value)?)?;
    }
    uri_query(query, parameters)
}

fn uri_query(query: &str, parameters: &mut Parameters) -> Result<(), String> {
    // With an unencoded `?` in the password, the query begins inside the password, and has the `@` that ends it.
    let mut unread_at_signs = query.matches('@').count();
    for pair in query.split_terminator('&') {
        if unread_at_signs > 0 {
            parameters.hide_next_keyword();
            unread_at_signs -= pair.matches('@').count();
        }

        let (keyword, value) = pair.split_once('=').ok_or("a parameter of the URI has no \"=\"")?;
        if value.contains('=') && !["options", "password"].contains(&keyword) {
            return Err("a parameter of the URI has a second \"=\": write it as %3D".into());
        }
        match (&*String::from_utf8_lossy(&decode(keyword)?), decode(value)?) {
            // As in JDBC.
            ("ssl", value) if value == b"true" => parameters.set("sslmode", "require".into())?,
            (keyword, value) => parameters.set(keyword, value)?,
        }
    }
    Ok(())
}

/// Returns whether text that contains a slash must be `user:password`, because it cannot be `host:port/database`.
fn is_login(text: &str) -> bool {
    let authority = text.split(['/', '?']).next().unwrap_or_default();
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit() || byte == b'%');
    authority.split(',').any(|element| host_and_port(element).is_ok_and(|(_, port)| !is_port(port)))
}

fn host_and_port(element: &str) -> Result<(&str, &str), &'static str> {
    let Some(bracketed) = element.strip_prefix('[') else {
        return Ok(element.split_once(':').unwrap_or((element, "")));
    };
    let parts = bracketed.split_once(']').filter(|(host, _)| !host.is_empty());
    let parts =
        parts.and_then(|(host, rest)| Some((host, if rest.is_empty() { rest } else { rest.strip_prefix(':')? })));
    parts.ok_or("an IPv6 host must be written as [address] or [address]:port")
}

fn decode(text: &str) -> Result<Vec<u8>, &'static str> {
    let is_escape = |after: &str| after.as_bytes().get(..2).is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return Err("a % in the URI is not followed by two hexadecimal digits: write it as %25");
    }
    Ok(percent_decode_str(text).collect())
}
