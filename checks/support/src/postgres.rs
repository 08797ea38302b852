//! A PostgreSQL server for tests, from the system's packages.

use std::fs::File;
use std::io::Seek as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use deadpool_postgres::tokio_postgres::{Client, NoTls, connect};
use tokio::net::TcpSocket;
use tokio::sync::Mutex;

use crate::folder::Folder;
use crate::wait::{TIMEOUT, Wait};

/// Without TLS this database refuses connections.
pub const ENCRYPTED: &str = "encrypted";

pub struct Server {
    process: Child,
    pub port: u16,
    pub folder: Folder,
    /// The network namespace of the server, if it is not that of this process.
    namespace: Option<String>,
}

/// The newest version that Debian has installed.
pub fn programs() -> Option<PathBuf> {
    let mut versions: Vec<_> = std::fs::read_dir("/usr/lib/postgresql").ok()?.flatten().collect();
    versions.sort_by_key(std::fs::DirEntry::path);
    Some(versions.pop()?.path().join("bin")).filter(|folder| folder.join("postgres").exists())
}

/// PostgreSQL and pgbouncer refuse to run as root.
pub(crate) fn as_ordinary_user(folder: &Path, program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    #[cfg(unix)]
    drop_root(&mut command, folder);
    command.current_dir(folder);
    command
}

#[cfg(unix)]
fn drop_root(command: &mut Command, folder: &Path) {
    use std::os::unix::process::CommandExt as _;
    use std::sync::LazyLock;

    fn id(arguments: &[&str]) -> Option<u32> {
        let output = Command::new("id").args(arguments).output().ok()?;
        String::from_utf8(output.stdout).ok()?.trim().parse().ok()
    }
    static IS_ROOT: LazyLock<bool> = LazyLock::new(|| id(&["-u"]) == Some(0));
    static OWNER: LazyLock<Option<(u32, u32)>> = LazyLock::new(|| id(&["-u", "postgres"]).zip(id(&["-g", "postgres"])));

    if *IS_ROOT && let Some((user, group)) = *OWNER {
        std::os::unix::fs::chown(folder, Some(user), Some(group)).unwrap();
        command.uid(user).gid(group);
    }
}

/// Like [`as_ordinary_user`], in a network namespace. Only root may enter one, so the user changes afterwards.
fn in_namespace(namespace: &str, folder: &Path, program: &Path) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, "setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]);
    command.arg(program).current_dir(folder).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Creates `data` in this folder. Only the first call runs `initdb`, which costs ten times as much as a copy.
fn create_data_directory(programs: &Path, folder: &Path) {
    static ARCHIVE: std::sync::Mutex<Option<File>> = std::sync::Mutex::new(None);
    let run = |command: &mut Command| assert!(command.status().unwrap().success(), "{command:?}");
    let mut archive = ARCHIVE.lock().unwrap();
    if let Some(archive) = &mut *archive {
        archive.rewind().unwrap();
        return run(as_ordinary_user(folder, "tar").args(["-xf", "-"]).stdin(archive.try_clone().unwrap()));
    }
    run(as_ordinary_user(folder, programs.join("initdb")).args(["-A", "trust", "-U", "test", "-N", "-D", "data"]));
    run(as_ordinary_user(folder, "tar").args(["-cf", "data.tar", "data"]));
    // The open file outlives its folder, and disappears with the process.
    *archive = Some(File::open(folder.join("data.tar")).unwrap());
}

/// Returns a port that stays free until its server starts, and while that server restarts.
///
/// The kernel may give an ephemeral port to any other socket as soon as it is released, so this one is below that
/// range. A counter keeps concurrent tests apart, and its start depends on the process.
pub fn free_port() -> u16 {
    const PORTS: Range<u16> = 10_000..32_000;
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    let next = |_| {
        let offset = std::process::id() as usize * 101 + TRIED.fetch_add(1, Ordering::Relaxed);
        PORTS.start + u16::try_from(offset % PORTS.len()).unwrap()
    };
    // The socket does not listen, so a copy in a child that another test has just forked cannot block the server.
    let is_free = |port: &u16| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).and_then(|()| socket.bind(([127, 0, 0, 1], *port).into())).is_ok()
    };
    PORTS.map(next).find(is_free).unwrap_or_else(|| panic!("no port is free"))
}

/// Shuts a server down gracefully, so that PostgreSQL also stops its backend processes.
pub(crate) fn shut_down(process: &mut Child) {
    if matches!(process.try_wait(), Ok(None)) {
        drop(Command::new("kill").args(["-INT", &process.id().to_string()]).status());
    }
    drop(process.wait());
}

impl Server {
    /// The server that all tests of this process share, so their databases and roles need distinct names. If PostgreSQL
    /// is not installed, prints that and returns `None`.
    pub async fn shared() -> Option<Arc<Self>> {
        static SHARED: Mutex<Option<(Arc<Server>, Child)>> = Mutex::const_new(None);
        let mut shared = SHARED.lock().await;
        if shared.is_none() {
            // Autovacuum would keep visiting the databases of all tests that have ended.
            let server = Self::start_with("postgres", "fsync=off autovacuum=off max_connections=300").await?;
            let watchdog = server.remove_at_exit();
            *shared = Some((Arc::new(server), watchdog));
        }
        shared.as_ref().map(|(server, _)| Arc::clone(server))
    }

    /// Starts a shell that stops the server and removes its folder when the shell's stdin closes. A static is never
    /// dropped, but the kernel closes that pipe however this process ends.
    fn remove_at_exit(&self) -> Child {
        const SCRIPT: &str = r#"read -r line; "$1" stop --mode=immediate -D data; rm -rf "$2""#;
        let mut shell = as_ordinary_user(&self.folder.0, "sh");
        shell.args(["-c", SCRIPT, "sh"]).arg(programs().unwrap().join("pg_ctl")).arg(&self.folder.0);
        // Ctrl-C must not reach it.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut shell, 0);
        shell.stdin(Stdio::piped()).spawn().unwrap()
    }

    pub async fn start(name: &str) -> Option<Self> {
        Self::start_with(name, "fsync=off").await
    }

    /// The settings are `name=value`, separated by spaces.
    pub async fn start_with(name: &str, settings: &str) -> Option<Self> {
        Self::start_in(None, name, settings).await
    }

    /// In a network namespace, the server accepts connections from its whole subnet.
    pub async fn start_in(namespace: Option<String>, name: &str, settings: &str) -> Option<Self> {
        let Some(programs) = programs() else {
            println!("skipped: PostgreSQL is not installed (apt-get install postgresql)");
            return None;
        };
        for variable in ["PGHOSTADDR", "PGSERVICE"] {
            assert!(
                std::env::var_os(variable).is_none(),
                "unset {variable}: it would send the tests to another server"
            );
        }
        let port = free_port();
        let folder = Folder::new(&format!("{name}-{port}"));
        let run = |program: &Path, arguments: &[&str]| {
            assert!(as_ordinary_user(&folder.0, program).args(arguments).status().unwrap().success(), "{program:?}");
        };
        create_data_directory(&programs, &folder.0);
        let certificate = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost";
        let names = "-addext subjectAltName=DNS:localhost -keyout data/server.key -out data/server.crt";
        run(Path::new("openssl"), &certificate.split(' ').chain(names.split(' ')).collect::<Vec<_>>());
        let rules = folder.0.join("data/pg_hba.conf");
        let others = std::fs::read_to_string(&rules).unwrap();
        let subnet = if namespace.is_some() { "host all all samenet trust\n" } else { "" };
        std::fs::write(
            &rules,
            format!("hostnossl {ENCRYPTED} all all reject\nhost all secret all scram-sha-256\n{others}{subnet}"),
        )
        .unwrap();

        Some(Self::run(namespace, folder, port, settings).await)
    }

    async fn run(namespace: Option<String>, folder: Folder, port: u16, settings: &str) -> Self {
        let server =
            Self { process: Self::spawn(namespace.as_deref(), &folder, port, settings), port, folder, namespace };
        server.wait_until_up().await;
        server
    }

    fn spawn(namespace: Option<&str>, folder: &Folder, port: u16, settings: &str) -> Child {
        let program = programs().unwrap().join("postgres");
        let (mut server, addresses) = match namespace {
            Some(namespace) => (in_namespace(namespace, &folder.0, &program), "listen_addresses=0.0.0.0"),
            None => (as_ordinary_user(&folder.0, program), "listen_addresses=127.0.0.1"),
        };
        server.args(["-D", "data", "-k"]).arg(&folder.0).args(["-p", &port.to_string()]);
        for setting in [addresses, "ssl=on"].into_iter().chain(settings.split(' ')) {
            server.args(["-c", setting]);
        }
        server.spawn().unwrap()
    }

    async fn wait_until_up(&self) {
        let url = self.url("postgres");
        let error = async || connect(&url, NoTls).await.err().map(|error| error.to_string());
        Wait::up_to(TIMEOUT).becomes(error, None).await;
    }

    /// Starts a streaming standby of this server.
    pub async fn standby(&self) -> Self {
        self.standby_in(None).await
    }

    pub async fn standby_in(&self, namespace: Option<String>) -> Self {
        let port = free_port();
        let primary = self.url("postgres");
        let folder = Folder::new(&format!("standby-{port}"));
        let mut backup = as_ordinary_user(&folder.0, programs().unwrap().join("pg_basebackup"));
        backup.args(["-d", &primary, "-D", "data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"]);
        assert!(backup.status().unwrap().success());
        Self::run(namespace, folder, port, "fsync=off").await
    }

    pub fn stop(&mut self) {
        shut_down(&mut self.process);
    }

    /// Restarts the server after [`stop`](Self::stop).
    pub async fn restart(&mut self) {
        self.restart_with("fsync=off").await;
    }

    pub async fn restart_with(&mut self, settings: &str) {
        self.process = Self::spawn(self.namespace.as_deref(), &self.folder, self.port, settings);
        self.wait_until_up().await;
    }

    /// Changes a setting of the server, and waits until every process has been signalled to reload it.
    pub async fn configure(&self, setting: &str, value: &str) {
        let admin = self.session("postgres").await;
        admin.batch_execute(&format!("ALTER SYSTEM SET {setting} = '{value}'")).await.unwrap();
        admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        // The postmaster reloads, and signals its children, before it accepts the next connection.
        let current = async || -> String {
            let session = self.session("postgres").await;
            session.query_one("SELECT current_setting($1)", &[&setting]).await.unwrap().get(0)
        };
        Wait::up_to(TIMEOUT).becomes(current, value.to_owned()).await;
    }

    /// Creates a database with these settings.
    pub async fn create(&self, name: &str, settings: &str) -> String {
        let admin = self.session("postgres").await;
        // Copying the files takes half the time of copying through the WAL, which version 15 made the default.
        let has_strategies = "SELECT current_setting('server_version_num')::int >= 150000";
        let has_strategies: bool = admin.query_one(has_strategies, &[]).await.unwrap().get(0);
        let strategy = if has_strategies { "STRATEGY file_copy" } else { "" };
        admin.batch_execute(&format!("CREATE DATABASE {name} {strategy}")).await.unwrap();
        if !settings.is_empty() {
            admin.batch_execute(&format!("ALTER DATABASE {name} {settings}")).await.unwrap();
        }
        self.url(name)
    }

    /// The URL for this process, which reaches a server in another network namespace through its Unix socket.
    pub fn url(&self, database: &str) -> String {
        let socket = || self.folder.0.display().to_string().replace('/', "%2F");
        let host = if self.namespace.is_some() { socket() } else { "127.0.0.1".to_owned() };
        format!("postgres://test@{host}:{}/{database}", self.port)
    }

    /// A session of another program, such as `psql`.
    pub async fn session(&self, database: &str) -> Client {
        let (client, connection) = connect(&self.url(database), NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        shut_down(&mut self.process);
    }
}
