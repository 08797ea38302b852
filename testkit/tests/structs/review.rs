//! Interleavings and inputs at the limits of what struct grains guarantee.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::query::Index;
use gristmill::storage::{GrainStorage as _, StorageError};
use gristmill::{CallError, Collection, GrainContext, GrainError, Kind, State, Timing, Turn, View};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::{sleep, timeout};

use crate::account::{Account, AccountClient, Ending, Gate, SEATS, account, is_commit_of_alice, start, start_with};
use crate::{SECOND, becomes, builder};

/// Replaces the member that hosts a kind. Member 0 only calls.
async fn deploy(cluster: &mut TestCluster, kind: Kind) {
    let added = cluster.add_member_with(|config| config.kind(kind)).await;
    if added > 1 {
        cluster.shutdown(added - 1).await.unwrap();
    }
    cluster.eventually("all agree", TestCluster::all_agree).await;
}

#[tokio::test(start_paused = true)]
async fn draining_grain_answers_the_read_of_a_new_caller() {
    let (mut cluster, alice, gate) = start().await;
    let client = cluster.add_client().await;
    let _change = spawn(alice.slow_deposit(5).deadline(100 * SECOND));
    gate.holds(1).await;
    alice.as_ref().deactivate().await.unwrap();
    let remote = AccountClient::new(cluster.member(client).context(), "alice");
    assert_eq!(remote.balance().deadline(2 * SECOND).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn draining_change_reads_itself_although_a_call_waits() {
    let (_cluster, alice, gate) = start().await;
    let change = spawn(alice.deposit_and_look());
    gate.holds(1).await;
    alice.as_ref().deactivate().await.unwrap();
    let _next = spawn(alice.deposit(1));
    sleep(SECOND / 10).await;
    gate.open_for(1);
    assert_eq!(change.await.unwrap(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn moving_change_reads_itself() {
    let gate = Gate::new();
    let mut cluster = TestCluster::builder().kind(Kind::with::<Account>(gate.clone())).start().await;
    let changes = spawn(join_all((0..16).map(|name| account(&cluster, &name.to_string()).deposit_and_look())));
    gate.holds(16).await;
    cluster.add_member().await;
    sleep(SECOND / 2).await;
    gate.open_for(16);
    assert_eq!(changes.await.unwrap(), (0..16).map(|_| Ok(0)).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn moving_grain_answers_the_reads_of_known_callers() {
    let gate = Gate::new();
    let mut cluster = TestCluster::builder().kind(Kind::with::<Account>(gate.clone())).start().await;
    let accounts: Vec<_> = (0..16).map(|name| account(&cluster, &name.to_string())).collect();
    let _changes = spawn(join_all(accounts.iter().map(|it| it.slow_deposit(1).deadline(100 * SECOND))));
    gate.holds(16).await;
    cluster.add_member().await;
    sleep(SECOND / 2).await;
    let reads = join_all(accounts.iter().map(|it| it.balance().deadline(SECOND))).await;
    assert_eq!(reads, vec![Ok(0); 16]);
}

#[tokio::test(start_paused = true)]
async fn read_passes_changes_that_overload_the_mailbox() {
    let (_cluster, alice, gate) = start_with(|kind| kind.mailbox(NonZeroUsize::MIN)).await;
    let _change = spawn(alice.slow_deposit(5).deadline(100 * SECOND));
    gate.holds(1).await;
    let _others = [spawn(alice.deposit(1)), spawn(alice.deposit(1))];
    let _one_way = spawn(alice.deposit(1).one_way());
    sleep(SECOND / 10).await;
    assert_eq!(alice.balance().deadline(SECOND).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn read_passes_one_way_messages_that_overload_the_mailbox() {
    let (mut cluster, alice, gate) = start_with(|kind| kind.mailbox(NonZeroUsize::new(2).unwrap())).await;
    let client = cluster.add_client().await;
    let remote = AccountClient::new(cluster.member(client).context(), "alice");
    let _change = spawn(alice.slow_deposit(5).deadline(100 * SECOND));
    gate.holds(1).await;
    for _ in 0..5 {
        remote.deposit(1).one_way().await.unwrap();
    }
    sleep(SECOND / 10).await;
    assert_eq!((alice.balance().deadline(SECOND).await, remote.balance().deadline(SECOND).await), (Ok(0), Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn many_running_reads_survive_a_deactivation() {
    let (_cluster, alice, gate) = start().await;
    let reads = spawn(join_all((0..900).map(|_| alice.slow_balance())));
    gate.holds(900).await;
    alice.as_ref().deactivate().await.unwrap();
    sleep(SECOND).await;
    gate.open_for(900);
    assert_eq!(reads.await.unwrap().into_iter().find(Result::is_err), None);
}

#[tokio::test(start_paused = true)]
async fn answered_change_is_not_overwritten_by_a_late_commit() {
    let (cluster, alice, _) = start().await;
    alice.divide(1.0, 1.0).await.unwrap();
    let late = Arc::new(Mutex::new(None));
    let held = Arc::clone(&late);
    cluster.storage().before(move |operation| {
        let is_held = is_commit_of_alice(&operation);
        if let (true, StorageOperation::Commit(commit)) = (is_held, operation) {
            *held.lock().unwrap() = Some(commit);
        }
        async move { if is_held { Err(StorageError::Failed("timed out".into())) } else { Ok(()) } }
    });
    alice.divide(2.0, 1.0).await.unwrap_err();
    cluster.storage().heal();
    alice.divide(1.0, 1.0).await.unwrap();
    let commit = late.lock().unwrap().take().unwrap();
    drop(cluster.storage().commit(&commit).await);
    alice.as_ref().deactivate().await.unwrap();
    assert_eq!(alice.rate().await, Ok(1.0));
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Edit {
    Email(Option<String>),
    Phone(Option<String>),
}

/// Panics when it is dropped, if it is armed.
#[derive(Default, Clone)]
struct Fuse(Arc<AtomicBool>);

impl Drop for Fuse {
    fn drop(&mut self) {
        assert!(!self.0.swap(false, SeqCst), "told to panic");
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Profile {
    edits: u32,
    limit: Option<f64>,
    #[serde(skip)]
    fuse: Fuse,
}

#[gristmill::grain]
impl Profile {
    const FRIENDS: Collection<String, ()> = Collection::new("friends");
    const EDITS: Index<ProfileClient, Self, u32> = Index::new("edits", |profile| Some(profile.edits));

    fn create(&mut self) {
        self.edits = 0;
    }

    fn edit(&mut self, _edit: Edit) {
        self.edits += 1;
    }

    fn count(&mut self) {
        self.edits += 1;
    }

    fn erase_later(&mut self, turn: &Turn<Self>) {
        turn.after(SECOND).send(turn.me().edit(Edit::Email(None)));
        turn.after(2 * SECOND).send(turn.me().edit(Edit::Phone(None)));
    }

    async fn remind(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        turn.remind("count", SECOND).await?;
        Ok(())
    }

    fn set_limit(&mut self, dividend: f64, divisor: f64) {
        self.limit = Some(dividend / divisor);
    }

    fn patch(&mut self, email: Option<Option<String>>) -> String {
        format!("{email:?}")
    }

    fn befriend(&mut self, turn: &Turn<Self>, name: String) {
        Self::FRIENDS.insert(turn, &name, &());
    }

    /// Makes the previous state panic when it is dropped.
    fn arm(&mut self) {
        let shared = std::mem::take(&mut self.fuse);
        let armed = Arc::clone(&shared.0);
        drop(shared);
        armed.store(true, SeqCst);
        self.edits += 1;
    }

    fn edits(&self) -> u32 {
        self.edits
    }

    fn limit(&self) -> String {
        format!("{:?}", self.limit)
    }

    async fn friend(&self, view: &View<Self>, name: String) -> Result<Option<()>, CallError> {
        Self::FRIENDS.get(view, &name).await
    }

    async fn pay_and_wait(&self, view: &View<Self>) -> Result<(), CallError> {
        ProfileClient::new(view, "payee").count().await?;
        sleep(SECOND).await;
        Ok(())
    }
}

async fn start_profile() -> (TestCluster, ProfileClient) {
    let cluster = builder().kind(Kind::of::<Profile>()).start().await;
    let profile = ProfileClient::new(cluster.member(0).context(), "a");
    (cluster, profile)
}

#[tokio::test(start_paused = true)]
async fn scheduled_calls_with_different_variants_both_run() {
    let (_cluster, profile) = start_profile().await;
    profile.erase_later().await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(profile.edits().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn key_is_rejected_for_a_different_variant() {
    let (_cluster, profile) = start_profile().await;
    profile.edit(Edit::Email(None)).once("key").await.unwrap();
    assert!(profile.edit(Edit::Phone(None)).once("key").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn optional_infinity_is_stored_or_fails_its_change() {
    let (_cluster, profile) = start_profile().await;
    drop(profile.set_limit(1.0, 0.0).await);
    let before = profile.limit().await;
    profile.as_ref().deactivate().await.unwrap();
    assert_eq!(profile.limit().await, before);
}

#[tokio::test(start_paused = true)]
async fn nested_option_arrives_or_fails_its_call() {
    let (_cluster, profile) = start_profile().await;
    assert_ne!(profile.patch(Some(None)).await, Ok("None".into()));
}

#[tokio::test(start_paused = true)]
async fn optional_unit_is_returned_or_fails_its_call() {
    let (_cluster, profile) = start_profile().await;
    profile.befriend("bob".into()).await.unwrap();
    assert_ne!(profile.friend("bob".into()).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn grain_that_was_changed_to_the_default_is_indexed() {
    let (cluster, profile) = start_profile().await;
    profile.create().await.unwrap();
    profile.befriend("bob".into()).await.unwrap();
    let context = cluster.member(0).context();
    let found = (context.find_all::<ProfileClient>().count().await, context.find(Profile::EDITS).count().await);
    assert_eq!(found, (Ok(1), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn reminder_calls_a_change_or_cannot_be_set() {
    let (_cluster, profile) = start_profile().await;
    if profile.remind().await.is_ok() {
        sleep(30 * SECOND).await;
        assert_eq!(profile.edits().await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn read_that_awaits_a_change_does_not_repeat_it() {
    let (cluster, profile) = start_profile().await;
    let payee = ProfileClient::new(cluster.member(0).context(), "payee");
    let read = spawn(profile.pay_and_wait());
    sleep(SECOND / 2).await;
    profile.as_ref().deactivate().await.unwrap();
    drop(read.await.unwrap());
    assert!(payee.edits().await.unwrap() <= 1);
}

#[tokio::test(start_paused = true)]
async fn state_that_panics_when_dropped_does_not_hang_its_grain() {
    let (_cluster, profile) = start_profile().await;
    let armed = profile.arm().await;
    profile.as_ref().deactivate().await.unwrap();
    sleep(SECOND).await;
    assert_eq!((armed, profile.count().await, profile.edits().await), (Ok(()), Ok(()), Ok(2)));
}

mod resources {
    use super::*;

    #[derive(Default, Clone)]
    pub(super) struct Holder {
        resource: Option<Arc<()>>,
        friend: Option<HolderClient>,
    }

    #[gristmill::grain(memory)]
    impl Holder {
        pub(super) fn acquire(&mut self, resource: &Weak<()>) {
            self.resource = resource.upgrade();
        }

        pub(super) async fn greet(&mut self, turn: &Turn<Self>, friend: String) -> Result<(), CallError> {
            let friend = self.friend.insert(HolderClient::new(turn, friend));
            friend.ping().await?;
            friend.ping().await
        }

        pub(super) fn ping(&self) {}
    }
}

#[tokio::test(start_paused = true)]
async fn state_is_dropped_when_its_activation_ends() {
    let resource = Arc::new(());
    let cluster = builder().kind(Kind::with::<resources::Holder>(Arc::downgrade(&resource))).start().await;
    let holder = resources::HolderClient::new(cluster.member(0).context(), "a");
    holder.acquire().await.unwrap();
    holder.acquire().await.unwrap();
    holder.as_ref().deactivate().await.unwrap();
    sleep(300 * SECOND).await;
    assert_eq!(Arc::strong_count(&resource), 1);
}

#[tokio::test(start_paused = true)]
async fn grains_that_keep_clients_of_each_other_are_freed() {
    let resource = Arc::new(());
    let mut cluster = builder().kind(Kind::with::<resources::Holder>(Arc::downgrade(&resource))).start().await;
    for (name, friend) in [("a", "b"), ("b", "a")] {
        let holder = resources::HolderClient::new(cluster.member(0).context(), name);
        holder.acquire().await.unwrap();
        holder.greet(friend.into()).await.unwrap();
    }
    cluster.shutdown(0).await.unwrap();
    drop(cluster);
    sleep(300 * SECOND).await;
    assert_eq!(Arc::strong_count(&resource), 1);
}

#[derive(Clone)]
struct Broken;

impl Default for Broken {
    fn default() -> Self {
        panic!("told to panic")
    }
}

#[gristmill::grain(memory)]
impl Broken {
    fn change(&mut self) {}

    fn read(&self) {}
}

#[tokio::test(start_paused = true)]
async fn read_reports_an_activation_that_has_panicked() {
    let cluster = builder().kind(Kind::of::<Broken>()).start().await;
    let broken = BrokenClient::new(cluster.member(0).context(), "a");
    let change = broken.change().await;
    sleep(60 * SECOND).await;
    assert_eq!(broken.read().await, change);
}

#[tokio::test(start_paused = true)]
async fn read_reports_an_activation_that_has_timed_out() {
    let (cluster, alice, _) = start_with(|kind| kind.activation_timeout(SECOND)).await;
    cluster.storage().before(async |operation| match operation {
        StorageOperation::Load(grain) if grain.identity == "alice" => std::future::pending().await,
        _ => Ok(()),
    });
    let change = alice.deposit(1).await.unwrap_err().to_string();
    sleep(60 * SECOND).await;
    assert_eq!(alice.balance().await.unwrap_err().to_string(), change);
}

macro_rules! settings {
    ($module:ident, $default:literal, $schema:literal) => {
        mod $module {
            use super::*;

            #[derive(Clone, Serialize, Deserialize)]
            pub(super) struct Settings {
                limit: u32,
            }

            impl Default for Settings {
                fn default() -> Self {
                    Self { limit: $default }
                }
            }

            #[gristmill::grain(schema = $schema)]
            impl Settings {
                const LOG: Collection<u32, u32> = Collection::new("log");

                pub(super) fn set(&mut self, limit: u32) {
                    self.limit = limit;
                }

                pub(super) fn log(&mut self, turn: &Turn<Self>) {
                    Self::LOG.insert(turn, &0, &$schema);
                }

                pub(super) fn get(&self) -> u32 {
                    self.limit
                }
            }
        }
    };
}

settings!(first, 10, 1);
settings!(second, 20, 2);

#[tokio::test(start_paused = true)]
async fn value_that_equals_the_default_survives_a_new_default() {
    let mut cluster = TestCluster::builder().start().await;
    let settings = first::SettingsClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<first::Settings>()).await;
    settings.set(10).await.unwrap();
    deploy(&mut cluster, Kind::of::<second::Settings>()).await;
    assert_eq!(settings.get().await, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn rows_of_a_newer_schema_raise_the_stored_schema() {
    let mut cluster = TestCluster::builder().start().await;
    let settings = first::SettingsClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<first::Settings>()).await;
    settings.set(1).await.unwrap();
    deploy(&mut cluster, Kind::of::<second::Settings>()).await;
    settings.log().await.unwrap();
    let record = cluster.storage().load(&("settings", "a").into()).await.unwrap().unwrap();
    assert_eq!(record.schema, 2);
}

static NEXT_TOKEN: AtomicU64 = AtomicU64::new(1);

fn new_token() -> u64 {
    NEXT_TOKEN.fetch_add(1, SeqCst)
}

/// The next version of the settings, with a field whose default differs each time, as a random id does.
#[derive(Default, Clone, Serialize, Deserialize)]
struct WithToken {
    limit: u32,
    #[serde(default = "new_token")]
    token: u64,
}

#[gristmill::grain(kind = "settings")]
impl WithToken {
    fn issue(&mut self) -> u64 {
        self.token
    }
}

#[tokio::test(start_paused = true)]
async fn change_stores_the_default_of_a_new_field() {
    let mut cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context().clone();
    deploy(&mut cluster, Kind::of::<first::Settings>()).await;
    first::SettingsClient::new(&context, "a").set(1).await.unwrap();
    deploy(&mut cluster, Kind::of::<WithToken>()).await;
    let settings = WithTokenClient::new(&context, "a");
    let issued = settings.issue().await;
    settings.as_ref().deactivate().await.unwrap();
    assert_eq!(settings.issue().await, issued);
}

#[derive(Clone, PartialEq, prost::Message)]
struct Blob {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
}

#[gristmill::grain(kind = "file")]
trait OldFile {
    async fn write(&mut self, blob: Blob) -> Result<(), GrainError>;
}

impl OldFile for State<Blob> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        *self = State::load(context).await?;
        Ok(())
    }

    async fn write(&mut self, blob: Blob) -> Result<(), GrainError> {
        Ok(self.save(|state| *state = blob).await?)
    }
}

macro_rules! files {
    ($module:ident, $option:ident $(, $index:ident)?) => {
        mod $module {
            use super::*;

            #[derive(Default, Clone, Serialize, Deserialize)]
            pub(super) struct File {
                data: Vec<u8>,
                /// The prost message lacks it.
                likes: u32,
            }

            impl From<Blob> for File {
                fn from(Blob { data }: Blob) -> Self {
                    assert_ne!(data, b"malformed", "told to panic");
                    Self { data, likes: 0 }
                }
            }

            impl From<File> for Blob {
                fn from(File { data, .. }: File) -> Self {
                    Self { data }
                }
            }

            #[gristmill::grain($option = Blob)]
            impl File {
                const VERSIONS: Collection<u32, File> = Collection::new("versions").$option::<Blob>();
                $(pub(super) const $index: Index<FileClient, Self, u32> = Index::new("likes", |it| Some(it.likes));)?

                pub(super) fn like(&mut self) -> u32 {
                    self.likes += 1;
                    self.likes
                }

                pub(super) async fn like_version(&mut self, turn: &Turn<Self>) -> Result<u32, CallError> {
                    let mut version = Self::VERSIONS.get(turn, &0).await?.unwrap_or_default();
                    version.likes += 1;
                    Self::VERSIONS.insert(turn, &0, &version);
                    Ok(version.likes)
                }
            }
        }
    };
}

files!(writing, writes_prost);
files!(reading, reads_prost);
files!(indexed, reads_prost, LIKES);

#[tokio::test(start_paused = true)]
async fn field_that_prost_lacks_is_stored_or_fails_its_change() {
    let cluster = builder().kind(Kind::of::<writing::File>()).start().await;
    let file = writing::FileClient::new(cluster.member(0).context(), "a");
    if file.like().await.is_ok() {
        file.as_ref().deactivate().await.unwrap();
        assert_eq!(file.like().await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_to_prost_keeps_the_fields_of_a_json_row() {
    let mut cluster = TestCluster::builder().start().await;
    let file = reading::FileClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<reading::File>()).await;
    assert_eq!(file.like_version().await, Ok(1));
    deploy(&mut cluster, Kind::of::<writing::File>()).await;
    assert_eq!((file.like_version().await, file.like_version().await), (Ok(2), Ok(3)));
}

#[tokio::test(start_paused = true)]
async fn state_whose_json_is_too_large_can_still_be_migrated() {
    let mut cluster = TestCluster::builder().configure(|config| config.max_state_size(1_000)).start().await;
    let context = cluster.member(0).context().clone();
    deploy(&mut cluster, State::<Blob>::kind(State::default)).await;
    OldFileClient::new(&context, "a").write(Blob { data: vec![200; 300] }).await.unwrap();
    deploy(&mut cluster, Kind::of::<reading::File>()).await;
    assert_eq!(reading::FileClient::new(&context, "a").like().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn index_is_built_although_decoding_one_state_panics() {
    let mut cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context().clone();
    deploy(&mut cluster, State::<Blob>::kind(State::default)).await;
    for name in ["good", "malformed"] {
        OldFileClient::new(&context, name).write(Blob { data: name.into() }).await.unwrap();
    }
    deploy(&mut cluster, Kind::of::<indexed::File>()).await;
    sleep(40 * SECOND).await;
    assert_eq!(context.find(indexed::File::LIKES).count().await, Ok(1), "{}", cluster.describe());
}

#[derive(Default, Clone)]
struct ByVariant;

#[gristmill::grain(memory, name_type = Edit)]
impl ByVariant {
    fn name(&self, view: &View<Self>) -> Edit {
        view.name().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn variant_with_none_is_a_name() {
    let cluster = builder().kind(Kind::of::<ByVariant>()).start().await;
    let grain = ByVariantClient::new(cluster.member(0).context(), Edit::Email(None));
    assert_eq!(grain.name().await, Ok(Edit::Email(None)));
}

#[derive(Default, Clone)]
struct Busy;

#[gristmill::grain(memory)]
impl Busy {
    /// Blocks its thread until `release` has run, or for two seconds.
    fn compute(&self, is_released: &AtomicBool) -> bool {
        let begin = std::time::Instant::now();
        while !is_released.load(SeqCst) && begin.elapsed() < 2 * SECOND {
            std::thread::sleep(Duration::from_millis(1));
        }
        is_released.load(SeqCst)
    }

    fn activate(&mut self) {}

    fn release_as_change(&mut self, is_released: &AtomicBool) {
        self.release(is_released);
    }

    fn release(&self, is_released: &AtomicBool) {
        is_released.store(true, SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn synchronous_reads_run_concurrently() {
    let cluster = builder().kind(Kind::with::<Busy>(AtomicBool::new(false))).start().await;
    let busy = BusyClient::new(cluster.member(0).context(), "a");
    busy.activate().await.unwrap();
    let slow = spawn(busy.compute());
    std::thread::sleep(SECOND / 5);
    busy.release().await.unwrap();
    assert_eq!(slow.await.unwrap(), Ok(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn read_behind_a_synchronous_read_keeps_its_deadline() {
    let cluster = builder().kind(Kind::with::<Busy>(AtomicBool::new(false))).start().await;
    let busy = BusyClient::new(cluster.member(0).context(), "a");
    busy.activate().await.unwrap();
    let slow = spawn(busy.compute());
    std::thread::sleep(SECOND / 5);
    drop(busy.release().deadline(SECOND / 10).await);
    busy.release_as_change().await.unwrap();
    assert_eq!(slow.await.unwrap(), Ok(true));
}

#[tokio::test(start_paused = true)]
async fn read_is_retried_if_reading_its_rows_fails() {
    let (cluster, alice, _) = start().await;
    alice.deposit(1).await.unwrap();
    let has_failed = AtomicBool::new(false);
    cluster.storage().before(move |operation| {
        let is_log = matches!(operation, StorageOperation::Scan { limit: 100, .. });
        let fails = is_log && !has_failed.swap(true, SeqCst);
        async move { if fails { Err(StorageError::Failed("injected".into())) } else { Ok(()) } }
    });
    assert_eq!(alice.log().await, Ok(vec![]));
}

/// The methods that only the turn of a struct grain has do not hide those of an existing program.
#[test]
fn turn_of_a_trait_grain_keeps_its_signatures() {
    trait Extension {
        fn now(&self) -> u8 {
            0
        }
    }
    impl Extension for Turn {}
    async fn existing<F: Future>(turn: &Turn, call: gristmill::durable::GrainCall<F>) -> Result<u8, StorageError> {
        let name: fn(&Turn) -> &str = Turn::name;
        let rows: Result<_, StorageError> = turn.query(gristmill::Sql::new(name(turn).to_owned())).await;
        turn.send(call);
        rows.map(|_| turn.now())
    }
    fn assert_auto_traits<T: Send + Sync + Unpin>() {}
    assert_auto_traits::<(Turn, gristmill::durable::Later<'_>, gristmill::durable::Sent<'_>)>();
    let _ = existing::<std::future::Ready<()>>;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reads_are_not_stale_while_commits_fail_and_grains_move() {
    let gate = Gate::new();
    let kind = Kind::with::<Account>(gate.clone());
    let mut cluster = TestCluster::builder().timing(Timing::lan()).members(2).tables(SEATS).kind(kind).start().await;
    gate.open_for(100_000_000);
    let commits = Arc::new(AtomicU64::new(0));
    for after in [false, true] {
        let commits = Arc::clone(&commits);
        let hook = move |operation: StorageOperation| {
            let fails = is_commit_of_alice(&operation) && commits.fetch_add(1, SeqCst).is_multiple_of(97);
            async move { if fails { Err(StorageError::Failed("injected".into())) } else { Ok(()) } }
        };
        if after { cluster.storage().after(hook) } else { cluster.storage().before(hook) }
    }
    let (known, is_done) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let tasks: Vec<_> = (0..12_u32)
        .map(|task| {
            let alice = AccountClient::new(cluster.member(task as usize % 2).context(), "alice");
            let (known, is_done) = (Arc::clone(&known), Arc::clone(&is_done));
            spawn(async move {
                let (mut deposits, mut round) = (0, 0);
                while !is_done.load(SeqCst) {
                    round += 1;
                    let least = known.load(SeqCst);
                    let step = async {
                        match task / 2 {
                            0 | 1 => loop {
                                if let Ok(cents) = alice.deposit(1).once(format!("{task} {round}")).await {
                                    deposits += 1;
                                    break Some(cents);
                                }
                                sleep(SECOND / 100).await;
                            },
                            2 | 3 => alice.balance().await.ok(),
                            4 => alice.slow_balance().await.ok(),
                            _ => {
                                drop(alice.change_everything(Ending::Refuse).await);
                                drop(alice.visit().await);
                                if round % 20 == 0 {
                                    drop(alice.as_ref().deactivate().await);
                                }
                                None
                            }
                        }
                    };
                    if let Some(cents) = timeout(60 * SECOND, step).await.expect("no call hangs") {
                        assert!(cents >= least, "{cents} after {least}");
                        known.fetch_max(cents, SeqCst);
                    }
                    tokio::task::yield_now().await;
                }
                deposits
            })
        })
        .collect();
    for _ in 0..3 {
        let member = cluster.add_member().await;
        sleep(SECOND).await;
        cluster.shutdown(member).await.unwrap();
        sleep(SECOND).await;
    }
    is_done.store(true, SeqCst);
    let deposits: u64 = join_all(tasks).await.into_iter().map(Result::unwrap).sum();
    cluster.storage().heal();
    assert!(deposits > 0 && known.load(SeqCst) == deposits);
    becomes(|| account(&cluster, "alice").balance(), Ok(deposits)).await;
}
