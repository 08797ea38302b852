//! Members in child processes, so that a test can kill them.
#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::cell::Cell;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio, exit};
use std::time::Duration;
use std::{env, fs, io, thread};

use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterIdentity, MemberId, Shutdown,
    Timing,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// Marks a process as a member. The value has one line each for its address, its seeds and the shared folder.
const MEMBER_VARIABLE: &str = "GRISTMILL_TEST_MEMBER";

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    static HAS_STARTED: Cell<bool> = const { Cell::new(false) };
}

/// A cluster of members in child processes on loopback, with a client in this process. Dropping it kills the members
/// and removes their folder.
///
/// Each member re-executes the running test or program, and never returns from [`start`](Self::start). So call `start`
/// first, once, on the test's thread, and do not pause Tokio's clock. Each method panics after a timeout of one minute.
///
/// ```no_run
/// use gristmill::storage::SqliteStorage;
/// use gristmill_testkit::{Probe, ProcessCluster, Said, Say};
///
/// # async fn test() {
/// let mut cluster = ProcessCluster::start(3, async |config, folder| {
///     config.kind(Probe::new().kind("echo")).storage(SqliteStorage::open(folder.join("state")).unwrap())
/// })
/// .await;
/// cluster.kill(cluster.owner(("echo", "a"))).await;
/// let _: Said = cluster.context().request(("echo", "a"), Say::new("hello")).await.unwrap();
/// # }
/// ```
#[derive(Debug)]
pub struct ProcessCluster {
    members: Members,
    client: Cluster,
    context: ClusterContext,
}

#[derive(Debug)]
struct Members {
    /// The command line arguments that run only this test.
    arguments: Vec<String>,
    folder: PathBuf,
    addresses: Vec<String>,
    /// `None` for a member that the test has stopped.
    processes: Vec<Option<Child>>,
}

impl ProcessCluster {
    /// Starts the members, and returns when all have joined. `configure` runs in each member and receives a shared
    /// folder. It should add kinds and a storage backend, but no addresses and no secret. The timing is
    /// [`Timing::fast_lan`].
    pub async fn start(
        members: usize,
        configure: impl AsyncFnOnce(ClusterConfigBuilder, &Path) -> ClusterConfigBuilder,
    ) -> Self {
        Self::start_with(members, configure, async |_, _| {}).await
    }

    /// Like [`start`](Self::start), but each member also runs `beside` once it has joined, for example a server in
    /// front of the grains.
    pub async fn start_with(
        members: usize,
        configure: impl AsyncFnOnce(ClusterConfigBuilder, &Path) -> ClusterConfigBuilder,
        beside: impl AsyncFnOnce(ClusterContext, &Path),
    ) -> Self {
        assert!(
            !HAS_STARTED.replace(true),
            "a test can start only one ProcessCluster: members never get past the first"
        );
        let before = Instant::now();
        thread::sleep(Duration::from_millis(1));
        assert!(Instant::now() > before, "a ProcessCluster needs real time: remove `start_paused`");

        let variable = env::var(MEMBER_VARIABLE).unwrap_or_default();
        if let [listen, seeds, folder] = variable.splitn(3, '\n').collect::<Vec<_>>()[..] {
            let folder = Path::new(folder);
            let config = configure(base_config(folder).listen(listen).seeds([seeds]), folder).await;
            run_member(config, async |context| beside(context, folder).await).await;
        }

        let mut members = Members::new(members);
        for member in 0..members.addresses.len() {
            members.spawn(member);
        }

        let config = base_config(&members.folder).seeds(members.addresses.clone());
        let config = config.build().expect("the configuration is valid");
        let (client, context) = tokio::select! {
            biased;
            started = start_client(config) => started,
            () = members.until("a member responds", None, || false) => unreachable!("the wait panics"),
        };
        let all = members.addresses.len();
        members.until("all have joined", None, || context.topology().members().len() == all).await;
        Self { members, client, context }
    }

    /// The client's context, for calling grains.
    #[must_use]
    pub const fn context(&self) -> &ClusterContext {
        &self.context
    }

    /// The folder that the members share.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.members.folder
    }

    /// The number of the member that owns a grain.
    #[must_use]
    #[track_caller]
    pub fn owner(&self, grain: impl Into<ClusterIdentity>) -> usize {
        let grain = grain.into();
        let Some(owner) = self.context.owner(&grain) else { panic!("no member hosts the kind {:?}", grain.kind) };
        self.members
            .addresses
            .iter()
            .position(|it| it == owner.address.as_str())
            .expect("the owner is not in this cluster")
    }

    /// Kills a member immediately. Returns when the client has learned of it, or if no other member is running.
    pub async fn kill(&mut self, member: usize) {
        self.members.kill(member);
        self.gone(member).await;
    }

    /// Kills all members at once, as in a power cut.
    pub fn kill_all(&mut self) {
        for member in 0..self.members.addresses.len() {
            self.members.kill(member);
        }
    }

    /// Shuts a member down gracefully, with 10 s for its grains to drain.
    pub async fn shutdown(&mut self, member: usize) {
        let process = self.members.process(member);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        drop(process.stdin.take());
        while matches!(process.try_wait(), Ok(None)) && Instant::now() < deadline {
            sleep(Duration::from_millis(10)).await;
        }
        assert!(
            matches!(process.try_wait(), Ok(Some(end)) if end.success()),
            "member {member} did not shut down gracefully"
        );
        self.kill(member).await;
    }

    /// Restarts a member at the same address, and returns when it has joined. A running member is killed first.
    pub async fn restart(&mut self, member: usize) {
        let context = &self.context;
        let address = self.members.addresses[member].clone();
        let old = id_at(context, &address);
        self.members.kill(member);
        self.members.spawn(member);
        self.members
            .until("the member has joined", Some(member), || id_at(context, &address).is_some_and(|id| Some(id) != old))
            .await;
    }

    /// Pauses a member's process with `SIGSTOP`. The other members declare it dead after a few seconds.
    #[cfg(unix)]
    pub fn stall(&mut self, member: usize) {
        self.members.signal(member, "STOP");
    }

    /// Resumes a paused member. If it was declared dead, it exits.
    #[cfg(unix)]
    pub fn resume(&mut self, member: usize) {
        self.members.signal(member, "CONT");
    }

    /// Waits until the client has learned that a member has left or is dead, or until no member is running.
    pub async fn gone(&mut self, member: usize) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.members.any_runs() && id_at(&self.context, &self.members.addresses[member]).is_some() {
            assert!(Instant::now() < deadline, "member {member} is still in {:?}", self.context.topology());
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        self.client.actor().stop(None);
    }
}

impl Members {
    fn new(count: usize) -> Self {
        assert!(count > 0, "a cluster needs a member");
        let arguments = match thread::current().name() {
            Some("main") | None => env::args().skip(1).collect(),
            Some(test) => [test, "--exact", "--include-ignored", "--nocapture"].map(String::from).into(),
        };
        let folder = env::temp_dir().join(format!("gristmill-test-{:016x}", rand::random::<u64>()));
        fs::create_dir(&folder).expect("cannot create a temporary folder");
        // Below the ephemeral port range, so that the ports are still free for a restart.
        let addresses = (rand::random_range(10_000..30_000)..32_000).map(|port| format!("127.0.0.1:{port}"));
        let addresses = addresses.filter(|address| TcpListener::bind(address).is_ok()).take(count).collect();
        Self { arguments, folder, addresses, processes: (0..count).map(|_| None).collect() }
    }

    fn spawn(&mut self, member: usize) {
        let mut command = Command::new(env::current_exe().expect("this program has no path"));
        let role = format!("{}\n{}\n{}", self.addresses[member], self.addresses.join(","), self.folder.display());
        command.args(&self.arguments).env(MEMBER_VARIABLE, role).stdin(Stdio::piped()).stdout(Stdio::null());
        self.processes[member] = Some(command.spawn().expect("cannot start this program again"));
    }

    fn process(&mut self, member: usize) -> &mut Child {
        self.processes[member].as_mut().expect("this member was already stopped")
    }

    fn any_runs(&mut self) -> bool {
        self.processes.iter_mut().flatten().any(|process| matches!(process.try_wait(), Ok(None)))
    }

    fn kill(&mut self, member: usize) {
        if let Some(mut process) = self.processes[member].take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    #[cfg(unix)]
    fn signal(&mut self, member: usize, signal: &str) {
        let process = self.process(member);
        assert!(matches!(process.try_wait(), Ok(None)), "member {member} has exited");
        let sent = Command::new("sh").args(["-c", &format!("kill -{signal} {}", process.id())]).status();
        assert!(sent.is_ok_and(|status| status.success()), "cannot signal member {member}");
    }

    /// Waits for a condition while the member `only`, or every member, is starting.
    async fn until(&mut self, what: &str, only: Option<usize>, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds() {
            assert!(Instant::now() < deadline, "timed out waiting until {what}");
            for member in only.map_or(0..self.processes.len(), |only| only..only + 1) {
                if let Ok(Some(end)) = self.process(member).try_wait() {
                    panic!("member {member} did not start ({end}); it was run with {:?}", self.arguments);
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for member in 0..self.processes.len() {
            self.kill(member);
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// A unique cluster name keeps out members of other tests that reuse the port of a killed member.
fn base_config(folder: &Path) -> ClusterConfigBuilder {
    ClusterConfig::builder(folder.file_name().unwrap_or_default().to_string_lossy()).timing(Timing::fast_lan())
}

/// Retries until a member responds.
async fn start_client(config: ClusterConfig) -> (Cluster, ClusterContext) {
    loop {
        match ClusterActor::start_client(config.clone()).await {
            Ok(started) => return started,
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
    }
}

fn id_at(context: &ClusterContext, address: &str) -> Option<MemberId> {
    context.topology().members().iter().rfind(|member| member.address.as_str() == address).map(|member| member.id)
}

/// Runs a member until its standard input closes, so that it never outlives the test.
async fn run_member(config: ClusterConfigBuilder, beside: impl AsyncFnOnce(ClusterContext)) -> ! {
    let (close, closed) = oneshot::channel::<()>();
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(close);
        thread::sleep(SHUTDOWN_TIMEOUT * 2);
        exit(1)
    });

    let started = ClusterActor::start_member(config.build().expect("the configuration is invalid")).await;
    let (cluster, context) = started.expect("the member did not start");
    let ending = async {
        tokio::select! {
            biased;
            _ = closed => {}
            _ = cluster.ended() => {}
        }
        if let Err(error) = cluster.shutdown(Shutdown::graceful(SHUTDOWN_TIMEOUT)).await {
            eprintln!("a member has stopped: {error}");
            exit(1);
        }
        exit(0)
    };
    let ((), ()) = tokio::join!(beside(context), ending);
    unreachable!("the process has exited")
}
