//! Addresses, with `psql` as the oracle. `libpq/cases.txt` has the cases and explains their format.
//!
//! `GRISTMILL_PSQL` names another `psql`, for the cases that need a newer one than the installed server has.

use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use gristmill::{GrainStorage as _, PostgresStorage, Sql};
use gristmill_support::folder::Folder;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::process::test_named;
use gristmill_support::wait::eventually;
use tokio::net::TcpSocket;

/// Every password contains this, so no message may.
const SECRET: &str = "hush";

const RULES: &str = "local all all trust
    hostnossl tls_only all all reject
    hostssl plain_only all all reject
    host all secret all scram-sha-256
    host all hashed all md5
    hostssl all carol all cert
    host all all all trust\n";

/// A line of the table, with its placeholders filled in.
struct Case {
    line: String,
    /// The first version of `psql` that behaves as expected.
    since: u32,
    class: String,
    expected: String,
    environment: Vec<(String, String)>,
    address: String,
}

/// Runs both clients in the folder of certificates and home directories.
struct Clients {
    psql: PathBuf,
    version: u32,
    folder: Folder,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_reach_what_psql_reaches() {
    let a = Server::start_with("libpq", "listen_addresses=127.0.0.1,::1");
    let b = Server::start_with("libpq", "ssl=off");
    let (Some(a), Some(b)) = tokio::join!(a, b) else { return };
    let user = output(Command::new("id").arg("-un"));
    prepare(&a, &user).await;
    prepare(&b, &user).await;
    let pooler = Pooler::start(&b, "shop", 1).await;
    let clients = Clients::new(&a, &b).await;
    std::fs::write(a.folder.0.join("data/pg_hba.conf"), RULES).unwrap();
    install(&a, "ssl_ca_file", &clients.folder.0, "root.crt").await;
    execute(&a, "CREATE DATABASE frozen").await;
    execute(&a, "ALTER DATABASE frozen SET default_transaction_read_only = on").await;
    execute(&b, "CREATE DATABASE frozen").await;
    // Bound, so that nothing else gets the port, but not listening.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed_port = closed.local_addr().unwrap().port();

    let mut table = std::fs::read_to_string(fixture("cases.txt")).unwrap();
    let socket = a.folder.0.to_str().unwrap();
    let ports = [("{A}", a.port), ("{B}", b.port), ("{CLOSED}", closed_port)];
    for (placeholder, port) in ports.into_iter().chain(pooler.as_ref().map(|pooler| ("{POOLER}", pooler.port))) {
        table = table.replace(placeholder, &port.to_string());
    }
    table = table.replace("{SOCKET}", socket).replace("{%SOCKET}", &socket.replace('/', "%2F"));
    table = table.replace("{USER}", &user);
    // No case can fall back to a server that this test has not started.
    let nowhere = format!("PGHOST={} PGPORT={closed_port} HOME=homes/empty", clients.folder.0.display());
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();

    let mut failures = Vec::new();
    let mut count = 0;
    let mut environment = "";
    for section in table.split("\n[").skip(1) {
        let (header, lines) = section.split_once("]\n").unwrap();
        let certificate;
        (certificate, environment) = header.split_once(' ').unwrap_or((header, environment));
        serve(&a, &clients.folder.0, certificate).await;
        let lines = lines.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let lines = lines.filter(|line| !line.contains("{POOLER}") && (has_ipv6 || !line.contains("::1")));
        let cases: Vec<_> = lines.map(|line| Case::parse(line, &format!("{nowhere} {environment}"))).collect();
        count += cases.len();
        failures.extend(clients.check_all(&cases).into_iter().map(|failure| format!("[{certificate}] {failure}")));
    }
    assert!(count > 200, "only {count} cases");
    assert!(failures.is_empty(), "{} of {count} cases fail:\n{}", failures.len(), failures.join("\n"));
}

/// The child process: connects in the environment of a case.
#[tokio::test]
async fn child_connects_for_one_case() {
    let (Ok(address), Ok(query)) = (std::env::var("CASE_ADDRESS"), std::env::var("CASE_QUERY")) else { return };
    tracing_subscriber::fmt().init();
    let builder = PostgresStorage::builder(&address);
    println!("{builder:?}");
    match builder.connect().await {
        Ok(storage) => {
            let rows = storage.select(&Sql::new(query)).await.unwrap();
            println!("{storage:?}\nreached: {}", rows[0].get::<String>("session").unwrap());
        }
        Err(error) => println!("{error:?}\nrefused: {}", error.to_string().replace('\n', " ")),
    }
}

impl Case {
    fn parse(line: &str, defaults: &str) -> Self {
        let columns: Vec<_> = line.splitn(3, '|').map(str::trim).collect();
        let (class, expected) = columns[0].split_once(' ').unwrap();
        let (class, since) = class.split_once('@').unwrap_or((class, "0"));
        let variables = defaults.split_whitespace().chain(columns[1].split_whitespace());
        let variables = variables.map(|variable| variable.split_once('=').unwrap());
        Self {
            line: line.into(),
            since: since.parse().unwrap(),
            class: class.into(),
            expected: expected.into(),
            environment: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            address: columns[2].replace("{TAB}", "\t"),
        }
    }

    /// Describes the session, with the settings that the case expects.
    fn query(&self) -> String {
        let settings = self.expected.split(' ').filter_map(|word| word.strip_prefix('+')?.split_once('='));
        let settings: String = settings.map(|(name, _)| format!(", '+{name}=' || current_setting('{name}')")).collect();
        format!(
            "SELECT concat_ws(' ', current_setting('port'), current_user, current_database(),
                CASE WHEN ssl THEN version WHEN inet_client_addr() IS NULL THEN 'socket' ELSE 'plain' END,
                client_dn {settings}) AS session
            FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        )
    }
}

impl Clients {
    async fn new(a: &Server, b: &Server) -> Self {
        let found = "SELECT setting || '/psql' FROM pg_config WHERE name = 'BINDIR'";
        // Not the one in PATH: Debian's wrapper has defaults of its own.
        let installed: String = a.session("postgres").await.query_one(found, &[]).await.unwrap().get(0);
        let psql = PathBuf::from(std::env::var("GRISTMILL_PSQL").unwrap_or(installed));
        let version = output(Command::new(&psql).arg("--version"));
        let version = version.split(|character: char| !character.is_ascii_digit()).find_map(|part| part.parse().ok());
        let folder = Folder::new("libpq-clients");
        output(Command::new("sh").arg(fixture("certificates.sh")).current_dir(&folder.0));
        let ports = [a, b].map(|server| server.port.to_string());
        output(Command::new("sh").arg(fixture("homes.sh")).args(ports).current_dir(&folder.0));
        Self { psql, version: version.unwrap(), folder }
    }

    fn check_all(&self, cases: &[Case]) -> Vec<String> {
        let queue = Mutex::new(cases.iter());
        let failures = Mutex::new(Vec::new());
        let next = || queue.lock().unwrap().next();
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    while let Some(case) = next() {
                        let failure = self.check(case).err();
                        failures.lock().unwrap().extend(failure);
                    }
                });
            }
        });
        failures.into_inner().unwrap()
    }

    fn check(&self, case: &Case) -> Result<(), String> {
        let (_, log) = self.run(case, test_named("libpq::child_connects_for_one_case").arg("--nocapture"));
        let after = |prefix| log.lines().find_map(|line| line.strip_prefix(prefix));
        let reaches = after("reached: ") == Some(case.expected.as_str());
        let refuses = after("refused: ").is_some_and(|error| error.contains(&case.expected));
        let mut psql = Command::new(&self.psql);
        let (connects, session) = self.run(case, psql.args(["-XwqAt", "-c", &case.query(), "-d", &case.address]));
        let is_same = connects && session.lines().next() == Some(case.expected.as_str());
        let warns = log.contains("TLS failed");
        let (ours, theirs) = match case.class.as_str() {
            "same" => (reaches && !warns, is_same),
            "warns" => (reaches && warns, is_same),
            "neither" => (refuses, !connects),
            "refused" => (refuses, connects),
            "differs" => (reaches && !warns, !is_same),
            other => panic!("unknown class {other}"),
        };
        if ours && (theirs || self.version < case.since) && !log.contains(SECRET) {
            return Ok(());
        }
        let ours = after("reached: ").or(after("refused: ")).filter(|_| !log.contains(SECRET)).unwrap_or(&log);
        Err(format!("{}\n    we: {ours} (warning: {warns})\n    psql: {}", case.line, session.trim()))
    }

    /// Returns whether the client has succeeded, and all that it has printed.
    fn run(&self, case: &Case, client: &mut Command) -> (bool, String) {
        client.env_clear().current_dir(&self.folder.0).stdin(Stdio::null());
        client.env("PGCONNECT_TIMEOUT", "60").envs(case.environment.iter().cloned());
        let done = client.env("CASE_ADDRESS", &case.address).env("CASE_QUERY", case.query()).output().unwrap();
        (done.status.success(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
    }
}

async fn prepare(server: &Server, user: &str) {
    execute(server, "ALTER SYSTEM SET fsync = off").await;
    execute(server, "SELECT pg_reload_conf()").await;
    let roles = r#"CREATE ROLE alice SUPERUSER LOGIN; CREATE ROLE carol SUPERUSER LOGIN;
        CREATE ROLE "o'd@d" SUPERUSER LOGIN; CREATE ROLE secret SUPERUSER LOGIN PASSWORD 'hush:/ @''\';
        SET password_encryption = md5; CREATE ROLE hashed SUPERUSER LOGIN PASSWORD 'hush'"#;
    execute(server, roles).await;
    for database in ["shop", "alice", "tls_only", "plain_only", "\"ä b\""] {
        execute(server, &format!("CREATE DATABASE {database}")).await;
    }
    if !["test", "alice", "carol"].contains(&user) {
        execute(server, &format!("CREATE ROLE \"{user}\" SUPERUSER LOGIN")).await;
    }
}

/// Makes the server present this certificate.
async fn serve(server: &Server, folder: &Path, certificate: &str) {
    install(server, "ssl_key_file", folder, &format!("{certificate}.key")).await;
    install(server, "ssl_cert_file", folder, &format!("{certificate}.crt")).await;
    execute(server, "SELECT pg_reload_conf()").await;
    // The server loads its rules and certificate with the settings, before it accepts the next connection.
    let shown = "SELECT current_setting('ssl_cert_file') = 'case-' || $1 || '.crt'";
    let is_loaded =
        async || server.session("postgres").await.query_one(shown, &[&certificate]).await.unwrap().get::<_, bool>(0);
    eventually("the server has reloaded", is_loaded).await;
}

/// Gives the server a copy of a file, which it uses from the next reload on.
async fn install(server: &Server, setting: &str, folder: &Path, name: &str) {
    let copy = server.folder.0.join(format!("data/case-{name}"));
    std::fs::copy(folder.join(name), &copy).unwrap();
    chown(&copy, Some(server.folder.0.metadata().unwrap().uid()), None).unwrap();
    execute(server, &format!("ALTER SYSTEM SET {setting} = 'case-{name}'")).await;
}

async fn execute(server: &Server, statement: &str) {
    server.session("postgres").await.batch_execute(statement).await.unwrap();
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/storage/libpq").join(name)
}

fn output(command: &mut Command) -> String {
    let done = command.output().unwrap();
    assert!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap().trim().into()
}
