//! The member processes, and the directory through which they get the database URL and return their log.

use std::fs::{self, File};
use std::io::{Seek as _, Write as _};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fmt, process};

use gristmill::{ClusterConfigBuilder, Kind, OnEviction, PostgresStorage, Timing};
use gristmill_testkit::ProcessCluster;
use tokio::sync::{Mutex, MutexGuard};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use crate::history::Time;
use crate::trace::{self, Event};
use crate::wallet::Wallet;
use crate::{board, diary, grains};

const URL_FILE: &str = "url";
/// Exists on Citus. Each member that starts appends a byte.
const STARTS_FILE: &str = "starts";
const LOG_FILE: &str = "members.log";

/// [`ProcessCluster`] runs the test again in each member process, with this variable set. Its first line is the
/// address of the member.
const MEMBER_VARIABLE: &str = "GRISTMILL_TEST_MEMBER";

/// The members of a test.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) members: usize,
    pub(crate) has_witness: bool,
    /// Runs in each member, and may configure more than the backend.
    pub(crate) add_storage: fn(ClusterConfigBuilder, PostgresStorage) -> ClusterConfigBuilder,
}

impl Layout {
    pub(crate) fn plain(config: ClusterConfigBuilder, storage: PostgresStorage) -> ClusterConfigBuilder {
        config.storage(storage)
    }
}

/// Waits for the other runs of this process, which use the same directory. Does not return in a member process.
pub(crate) async fn begin_run(layout: Layout) -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::const_new(());
    if is_member() {
        cluster(layout).await;
    }
    RUNNING.lock().await
}

/// On Citus, every other member that starts connects to the workers.
pub(crate) async fn start(layout: Layout, url: &str, is_distributed: bool) -> ProcessCluster {
    fs::create_dir_all(directory()).unwrap();
    if is_distributed {
        File::create(directory().join(STARTS_FILE)).unwrap();
    }
    fs::write(directory().join(URL_FILE), url).unwrap();
    truncate_log();
    cluster(layout).await
}

/// The directory of this run. It is kept if the test fails.
pub(crate) fn directory() -> PathBuf {
    let test = if is_member() { parent_id() } else { process::id() };
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("durability-{test}"))
}

pub(crate) fn remove_directory() {
    fs::remove_dir_all(directory()).unwrap();
}

pub(crate) fn log() -> String {
    String::from_utf8_lossy(&fs::read(directory().join(LOG_FILE)).unwrap()).into_owned()
}

pub(crate) fn truncate_log() {
    File::create(directory().join(LOG_FILE)).unwrap();
}

/// The address of this member process.
pub(crate) fn address() -> String {
    env::var(MEMBER_VARIABLE).unwrap().lines().next().unwrap().into()
}

fn is_member() -> bool {
    env::var_os(MEMBER_VARIABLE).is_some()
}

fn next_member_is_direct() -> bool {
    let Ok(mut starts) = File::options().append(true).open(directory().join(STARTS_FILE)) else { return false };
    starts.write_all(b".").unwrap();
    starts.stream_position().unwrap() % 2 == 1
}

async fn cluster(layout: Layout) -> ProcessCluster {
    let configure = async |mut config: ClusterConfigBuilder, _: &Path| {
        log_to_file();
        let url = fs::read_to_string(directory().join(URL_FILE)).unwrap();
        // The proxy tells the members apart by this name.
        let separator = if url.contains('?') { '&' } else { '?' };
        let url = format!("{url}{separator}application_name={}", address());
        let builder = PostgresStorage::builder(&url);
        let storage = if next_member_is_direct() { builder.citus_direct() } else { builder }.connect().await.unwrap();
        if layout.has_witness {
            // As in the guide: no seeds, and the default timing.
            config = config.witness().seeds([""]).timing(Timing::lan());
        }
        // A busy machine can cause evictions that the nemesis did not plan; the member must come back by itself.
        let config = (layout.add_storage)(config, storage).on_eviction(OnEviction::Rejoin).kind(Kind::of::<Wallet>());
        grains::kinds()
            .into_iter()
            .chain(diary::kinds())
            .chain([board::kind()])
            .fold(config, |config, kind| config.kind(kind))
    };
    ProcessCluster::start_with(layout.members, configure, async |cluster, _| trace::record(&cluster, Event::Status))
        .await
}

fn log_to_file() {
    let file = File::options().append(true).open(directory().join(LOG_FILE)).unwrap();
    let prefix: fn(&mut Writer<'_>) -> fmt::Result = |line| write!(line, "{} pid {}", Time::now(), process::id());
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("warn,gristmill=info"));
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_timer(prefix);
    subscriber.with_ansi(false).with_writer(Arc::new(file)).init();
}
