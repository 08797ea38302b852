//! Checks that PostgreSQL connection strings, service files and password files yield the values that were written into
//! them, and that no error reveals a password. It only parses: nothing here can connect, and no file is opened.
//!
//! The input is used as each of these texts, and as a password within them.

#[path = "../../../storage/src/backend/postgres/connect/endpoint.rs"]
mod endpoint;
#[path = "../../../storage/src/backend/postgres/connect/parameters.rs"]
#[allow(dead_code, reason = "the driver's settings are not built")]
mod parameters;
#[path = "../../../storage/src/backend/postgres/connect/address/passwords.rs"]
#[allow(dead_code, reason = "no file is read")]
mod passwords;
#[path = "../../../storage/src/backend/postgres/connect/syntax.rs"]
mod syntax;

/// What `parameters` imports. The type has no values, so the code that reads service files cannot be called.
mod environment {
    pub enum Environment {}

    impl Environment {
        pub fn variable(&self, _name: &str) -> Option<&std::ffi::OsString> {
            match *self {}
        }

        pub fn service_files(&self) -> Vec<std::path::PathBuf> {
            match *self {}
        }
    }
}

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use self::endpoint::{Endpoint, Route};
use self::parameters::Parameters;

/// The keywords that the parsers treat specially, and an ordinary one.
const KEYWORDS: [&str; 9] =
    ["host", "hostaddr", "port", "user", "password", "dbname", "options", "sslmode", "application_name"];

/// A part of the passwords in the seeds. No error text has this word of its own.
const SECRET: &str = "hush";

pub fn run(input: &[u8]) {
    check_service_file(input);
    check_password_file(input);

    let Ok(text) = str::from_utf8(input) else { return };
    if let Ok(parameters) = syntax::parse(text) {
        check_both_forms(&parameters);
        check_endpoints(&parameters);
    }
    check_errors(text);
    check_password(text);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let service = "# a\n[other]\nport=1\n[shop]\r\nhost=one,two\n user=me\npassword=hush\n\n[last]\nldap://a\n";
    let texts = [
        "postgres://me:hush@one:1,[::1]:2,%2Fsockets/shop?sslmode=require&options=-cwork_mem=7MB",
        "postgresql://o%27d:a/hush%FF=@one/%C3%A4?ssl=true&requiressl=1&keepalives_retries=3&",
        "postgres:///shop?host=one&hostaddr=127.0.0.1&password=hush==&application_name=a+b?c",
        "host = 'one,,/sockets'port= 1,2,3\tuser='o\\'d' dbname=ä\\ b password='hush:/ @\\\\' requirepeer=me",
        "hostaddr=::1,127.0.0.1 port=' 7 ' sslpassword=hush sslmode= password=hush",
        "hush/hush?hush=hush&hush",
        "hush@hush?hush=1",
        "one:1/shop?user=me",
        "# a\nother:*:*:*:no\r\n\\:\\:1:5432:shop:me:hush\\:\\\\:rest\n::1:*:shop:*:later",
        "\u{feff}[shop]\rdbname=shop\rservice=other\r",
        service,
    ];
    let mut seeds = texts.map(Vec::from).to_vec();
    seeds.push(format!("\u{feff}{service}").encode_utf16().flat_map(u16::to_le_bytes).collect());
    seeds
}

/// Parameters that were accepted have the same values when they are written as a URI and as keywords.
fn check_both_forms(parameters: &Parameters) {
    let mut uri = String::from("postgres:///?");
    let mut keywords = String::new();
    for keyword in KEYWORDS {
        if let Some(value) = parameters.get(keyword) {
            assert!(!value.contains('\0'), "a zero byte would end the value in the startup message");
            uri += &format!("{keyword}={}&", encode(value));
            keywords += &format!("{keyword}={} ", quote(value));
        }
    }
    for address in [uri, keywords] {
        let parsed = syntax::parse(&address).expect("the values were accepted before");
        assert_eq!(KEYWORDS.map(|keyword| parsed.get(keyword)), KEYWORDS.map(|keyword| parameters.get(keyword)));
    }
}

fn check_endpoints(parameters: &Parameters) {
    let Ok(endpoints) = endpoint::endpoints(parameters, "/sockets") else { return };
    let hosts = parameters.text("host").or(parameters.text("hostaddr")).unwrap_or_default();
    assert_eq!(endpoints.len(), hosts.split(',').count());
    for endpoint in endpoints {
        assert_ne!(endpoint.port, 0);
        if let Route::Name(name) = endpoint.route {
            assert!(!name.is_empty() && !name.contains('@'), "{name:?} would be sent to a name server");
        }
    }
}

fn check_errors(text: &str) {
    // Whatever follows a password, neither the servers nor the error depend on it.
    for start in ["postgres://me:{}@", "postgres:///?password={}&", "password='{}' "] {
        let with = |password| endpoints_of(&(start.replace("{}", password) + text));
        assert_eq!(with(SECRET), with("other"));
    }

    if let Err(error) = endpoints_of(&format!("postgres://me:{text}@one/shop")) {
        assert!(!error.contains(SECRET), "the error has a part of an unencoded password: {error}");
    }
}

/// Any password can be written in each form.
fn check_password(password: &str) {
    if password.is_empty() || password.contains('\0') {
        return;
    }
    for address in [format!("postgres://me:{}@one", encode(password)), format!("password={}host=one", quote(password))]
    {
        let parsed = syntax::parse(&address).expect("the password is escaped");
        assert_eq!(parsed.password(), Some(password.as_bytes()));
        assert_eq!(parsed.get("host"), Some("one"));
    }

    if !password.contains(['\r', '\n']) {
        // It is also the name of the user, which has the same escapes.
        let escaped = password.replace('\\', r"\\").replace(':', r"\:");
        let file = format!("one:1:shop:{escaped}x:wrong\none:*:shop:{escaped}:{escaped}\n*:*:*:*:later");
        let found = passwords::find_in(file.as_bytes(), ["one", "1", "shop", password]);
        assert_eq!(found.as_deref(), Some(password.as_bytes()));
    }
}

fn check_service_file(content: &[u8]) {
    let mut parameters = syntax::parse("user=given").expect("it is valid");
    match parameters.add_section("shop", content, "a file") {
        Ok(true) => check_both_forms(&parameters),
        Ok(false) => assert_eq!(KEYWORDS.iter().filter_map(|keyword| parameters.get(keyword)).count(), 1),
        Err(error) => assert!(!error.contains(SECRET), "the error quotes the file: {error}"),
    }
    assert_eq!(parameters.get("user"), Some("given"), "the address overrides the file");
}

fn check_password_file(content: &[u8]) {
    if let Some(password) = passwords::find_in(content, ["::1", "5432", "shop", "me"]) {
        assert!(!password.is_empty() && !password.contains(&b'\n'), "a password is a part of one line");
    }
}

fn endpoints_of(address: &str) -> Result<Vec<Endpoint>, String> {
    endpoint::endpoints(&syntax::parse(address)?, "/sockets")
}

fn encode(value: &str) -> String {
    percent_encode(value.as_bytes(), NON_ALPHANUMERIC).to_string()
}

fn quote(value: &str) -> String {
    format!("'{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
}
