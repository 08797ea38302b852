//! A change is a transaction: it takes effect completely and once, or not at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use gristmill::durable::DurableCallStatus;
use gristmill::query::Index;
use gristmill::storage::MemoryStorage;
use gristmill::{
    CallError, ClusterActor, ClusterConfig, ErrorCode, GrainClient as _, GrainError, Kind, RequestError, State, Turn,
};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

use crate::account::{
    Account, AccountClient, Declined, Ending, Gate, account, is_commit_of_alice, local_and_remote, start,
};
use crate::{SECOND, becomes, builder, failure, stored};

#[test]
fn unit_test_calls_the_struct() {
    let mut alice = Account::default();
    assert_eq!(alice.deposit(100), Ok(100));
    alice.close();
    assert_eq!(alice.deposit(1), Err(Declined::Closed));
}

#[tokio::test(start_paused = true)]
async fn unit_test_gets_a_turn_and_a_view() {
    let (cluster, hosted, _) = start().await;
    hosted.change_everything(Ending::Succeed).await.unwrap();
    let mut alice = Account::default();
    let turn = cluster.member(0).turn_for::<Account>("alice").await;
    alice.deposit(100).unwrap();
    assert_eq!(alice.pay(&turn, "carol".into(), 30), Ok(70));
    let carol = AccountClient::new(&turn, "carol");
    assert_eq!([30, 31].map(|cents| turn.has_sent(carol.deposit(cents))), [true, false]);

    alice.change_everything(&turn, Ending::Succeed).unwrap();
    assert_eq!(Account::LOG.get(&*turn, &71).await, Ok(Some("changed".into())));

    let view = cluster.member(0).view_for::<Account>("alice").await;
    assert_eq!(alice.log(&view).await, Ok(vec![(1, "changed".into())]));
    sleep(5 * SECOND).await;
    assert_eq!((carol.balance().await, hosted.balance().await), (Ok(0), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn state_is_stored_as_json_and_survives_a_crash() {
    let (mut cluster, alice, _) = start().await;
    assert_eq!(alice.deposit(100).await, Ok(100));
    assert_eq!(stored(&cluster, "account", "alice").await.unwrap(), r#"{"cents":100,"closed":false,"rate":0.0}"#);
    cluster.restart(0).await;
    assert_eq!(account(&cluster, "alice").balance().await, Ok(100));
}

#[tokio::test(start_paused = true)]
async fn error_or_panic_undoes_all_and_keeps_the_activation() {
    let (cluster, alice, gate) = start().await;
    assert_eq!(alice.visit().await, Ok(1));
    alice.spawn().await.unwrap();
    assert_eq!(alice.change_everything(Ending::Refuse).await, Err(CallError::Refused(Declined::Closed)));
    assert_eq!(failure(alice.change_everything(Ending::Fail).await, ErrorCode::Internal).message, "the model is down");
    failure(alice.change_everything(Ending::Panic).await, ErrorCode::Panicked);
    sleep(5 * SECOND).await;
    let bob = account(&cluster, "bob");
    assert_eq!((alice.balance().await, alice.log().await, bob.balance().await), (Ok(0), Ok(vec![]), Ok(0)));
    // A skipped field and a spawned task last as long as the activation.
    assert_eq!(alice.visits().await, Ok(1));
    gate.holds(1).await;

    alice.change_everything(Ending::Succeed).await.unwrap();
    assert_eq!((alice.balance().await, alice.log().await), (Ok(1), Ok(vec![(1, "changed".into())])));
    becomes(|| bob.balance(), Ok(1)).await;
}

#[tokio::test(start_paused = true)]
async fn change_that_leaves_the_json_unchanged_is_not_committed() {
    let (cluster, alice, _) = start().await;
    let commits = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&commits);
    cluster.storage().before(move |operation| {
        counted.fetch_add(is_commit_of_alice(&operation).into(), SeqCst);
        async { Ok(()) }
    });
    assert_eq!((alice.balance().await, stored(&cluster, "account", "alice").await), (Ok(0), None));
    assert_eq!((alice.deposit(5).await, alice.deposit(0).await, alice.visit().await), (Ok(5), Ok(5), Ok(1)));
    alice.as_ref().deactivate().await.unwrap();
    assert_eq!((alice.deposit(0).await, alice.visit().await), (Ok(5), Ok(1)));
    assert_eq!(commits.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn state_that_would_not_load_again_fails_its_change() {
    let (_cluster, alice, _) = start().await;
    alice.divide(1.0, 4.0).await.unwrap();
    let error = failure(alice.divide(0.0, 0.0).await, ErrorCode::Internal);
    assert!(error.message.contains("not finite") && error.message.contains("Account"), "{error}");
    assert_eq!(alice.rate().await, Ok(0.25));
}

#[tokio::test(start_paused = true)]
async fn numbers_are_loaded_exactly() {
    let (_cluster, alice, _) = start().await;
    for root in (2..100).map(|number| f64::from(number).sqrt()) {
        alice.divide(root, 1.0).await.unwrap();
        alice.as_ref().deactivate().await.unwrap();
        assert_eq!(alice.rate().await, Ok(root));
    }
}

#[tokio::test(start_paused = true)]
async fn too_large_state_fails_its_change() {
    let kind = Kind::with::<Account>(Gate::new());
    let cluster = builder().kind(kind).configure(|config| config.max_state_size(40)).start().await;
    let alice = account(&cluster, "alice");
    assert_eq!(alice.deposit(1).await, Ok(1));
    assert!(failure(alice.deposit(1_000_000).await, ErrorCode::Internal).details.contains_key("max_state_size"));
    assert_eq!(alice.balance().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn refusal_sends_the_fallback_and_is_stored_under_a_key() {
    let (cluster, alice, _) = start().await;
    alice.deposit(100).await.unwrap();
    account(&cluster, "closed").close().await.unwrap();
    assert_eq!(alice.pay("closed".into(), 30).await, Ok(70));
    becomes(|| alice.balance(), Ok(100)).await;

    let refused = Err(CallError::Refused(Declined::TooLittle { missing: 20 }));
    assert_eq!(alice.pay("bob".into(), 120).once("order").await, refused);
    alice.deposit(100).await.unwrap();
    alice.as_ref().deactivate().await.unwrap();
    assert_eq!(alice.pay("bob".into(), 120).once("order").await, refused);
    failure(alice.pay("bob".into(), 121).once("order").await, ErrorCode::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn payments_happen_once_although_members_crash() {
    let kind = Kind::with::<Account>(Gate::new());
    let mut cluster = TestCluster::builder().members(3).kind(kind).start().await;
    let client = cluster.add_client().await;
    let accounts: Vec<_> =
        (0..6).map(|it| AccountClient::new(cluster.member(client).context(), it.to_string())).collect();
    for account in &accounts {
        account.deposit(100).await.unwrap();
    }
    // Crashes fall between commits and their responses.
    cluster.storage().after(async |_| {
        sleep(SECOND / 100).await;
        Ok(())
    });
    let payers = accounts.iter().cloned().enumerate().map(|(number, payer)| {
        tokio::spawn(async move {
            for payment in 0..40 {
                let pay = || payer.pay(((number + 1) % 6).to_string(), number as u64 % 2 + 1).once(payment.to_string());
                becomes(async || pay().await.is_ok(), true).await;
            }
        })
    });
    let payers: Vec<_> = payers.collect();
    for member in [1, 2] {
        sleep(SECOND / 10).await;
        assert!(payers.iter().all(|payer| !payer.is_finished()));
        cluster.restart(member).await;
    }
    futures_util::future::try_join_all(payers).await.unwrap();
    for (account, cents) in accounts.iter().zip([140, 60].repeat(3)) {
        becomes(|| account.balance(), Ok(cents)).await;
    }
    assert!(cluster.member(0).context().refused_calls().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn index_in_the_block_is_registered_and_sees_stored_fields() {
    let (cluster, alice, _) = start().await;
    alice.visit().await.unwrap();
    alice.deposit(5).await.unwrap();
    alice.deposit(2).await.unwrap();
    account(&cluster, "bob").deposit(3).await.unwrap();
    let find = || cluster.member(0).context().find(Account::BALANCE);
    let page = find().page(10).await.unwrap();
    assert_eq!(page.grains.iter().map(AccountClient::grain_name).collect::<Vec<_>>(), ["bob", "alice"]);
    assert_eq!(find().equal(7).count().await, Ok(1));
    alice.delete().await.unwrap();
    assert_eq!(find().count().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn change_can_give_up_when_its_caller_has_gone() {
    let (mut cluster, _, gate) = start().await;
    for alice in local_and_remote(&mut cluster).await {
        let call = tokio::spawn(alice.deposit_unless_cancelled().deadline(1_000 * SECOND));
        gate.holds(1).await;
        call.abort();
        gate.holds(0).await;
        let late = alice.deposit_unless_cancelled().deadline(SECOND).await;
        assert!(late.is_err());
        gate.holds(0).await;
        assert_eq!(alice.deposit(0).await, Ok(0));
    }
}

#[tokio::test(start_paused = true)]
async fn durable_call_is_never_cancelled() {
    let (_cluster, alice, gate) = start().await;
    alice.deposit_later().await.unwrap();
    gate.holds(1).await;
    sleep(60 * SECOND).await;
    gate.open_for(1);
    becomes(|| alice.balance(), Ok(1)).await;
}

#[tokio::test(start_paused = true)]
async fn change_runs_to_its_end_without_its_caller() {
    let (_cluster, alice, gate) = start().await;
    let late = alice.slow_deposit(5).deadline(SECOND).await;
    assert!(matches!(late, Err(CallError::Failed(RequestError::DeadlineExceeded { .. }))), "{late:?}");
    gate.open_for(1);
    becomes(|| alice.balance(), Ok(5)).await;
}

#[tokio::test(start_paused = true)]
async fn timer_and_one_way_message_call_a_change() {
    let (_cluster, alice, _) = start().await;
    alice.deposit(5).one_way().await.unwrap();
    alice.start_visiting().await.unwrap();
    assert_eq!(alice.balance().await, Ok(5));
    becomes(|| alice.visits(), Ok(3)).await;
}

#[tokio::test(start_paused = true)]
async fn reminder_calls_a_change_but_another_message_does_not() {
    let (_cluster, alice, _) = start().await;
    alice.as_ref().notify_encoded("close", "\n\x06reason".into()).await.unwrap();
    alice.remind_to_visit().await.unwrap();
    becomes(|| alice.visits(), Ok(1)).await;
    assert_eq!(alice.deposit(1).await, Ok(1));
}

#[derive(Default, Clone)]
struct Limiter(u32);

#[gristmill::grain(memory)]
impl Limiter {
    fn take(&mut self, limit: u32) -> Result<u32, Declined> {
        self.0 += 1;
        if self.0 > limit { Err(Declined::Closed) } else { Ok(self.0) }
    }

    fn reward(&mut self, turn: &Turn<Self>) {
        self.0 += 10;
        turn.send(AccountClient::new(turn, "alice").deposit(1));
    }

    fn taken(&self) -> u32 {
        self.0
    }
}

#[tokio::test]
async fn memory_grain_needs_no_storage_backend() {
    let config = ClusterConfig::builder("test").kind(Kind::of::<Limiter>()).build().unwrap();
    let (_member, context) = ClusterActor::start_member(config).await.unwrap();
    let limiter = LimiterClient::new(&context, "a");
    assert_eq!((limiter.take(1).await, limiter.take(1).await), (Ok(1), Err(CallError::Refused(Declined::Closed))));
    for error in [
        failure(limiter.reward().await, ErrorCode::Internal),
        failure(limiter.take(9).once("a").await, ErrorCode::Internal),
    ] {
        assert!(error.message.contains("no storage backend"), "{error}");
    }
    assert_eq!(limiter.taken().await, Ok(1));
    limiter.as_ref().deactivate().await.unwrap();
    assert_eq!(limiter.taken().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn memory_grain_sends_durable_calls_and_stores_no_state() {
    let cluster = builder().kind(Kind::of::<Limiter>()).kind(Kind::with::<Account>(Gate::new())).start().await;
    let context = cluster.member(0).context();
    let alice = account(&cluster, "alice");
    LimiterClient::new(context, "a").reward().await.unwrap();
    becomes(|| alice.balance(), Ok(1)).await;
    assert_eq!(stored(&cluster, "limiter", "a").await, None);
    assert!(context.durable_calls(DurableCallStatus::Refused).page(1).await.unwrap().calls.is_empty());
}

#[test]
fn configuration_rejects_a_kind_that_cannot_work() {
    let kind = || Kind::with::<Account>(Gate::new());
    let error = ClusterConfig::builder("test").kind(kind()).build().unwrap_err().to_string();
    assert!(error.contains("account") && error.contains("storage()"), "{error}");
    let kind = kind().index(Index::<AccountClient, u64, u64>::new("prost", |cents| Some(*cents)));
    let error = ClusterConfig::builder("test").storage(MemoryStorage::new()).kind(kind).build().unwrap_err();
    assert!(error.to_string().contains("as a constant"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn state_that_was_never_loaded_logs_an_error() {
    #[gristmill::grain]
    trait Forgetful {
        async fn get(&self) -> Result<i32, GrainError>;
    }

    impl Forgetful for State<i32> {
        async fn get(&self) -> Result<i32, GrainError> {
            Ok(**self)
        }
    }

    capture_log();
    let cluster = builder().kind(State::<i32>::kind(State::default)).start().await;
    let grain = ForgetfulClient::new(cluster.member(0).context(), "a");
    assert_eq!((grain.get().await, grain.get().await), (Ok(0), Ok(0)));
    assert_eq!(count_logged("a State was read before it was loaded"), 1);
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
    async fn existing<F: Future>(
        turn: &Turn,
        call: gristmill::durable::GrainCall<F>,
    ) -> Result<u8, gristmill::storage::StorageError> {
        let name: fn(&Turn) -> &str = Turn::name;
        let rows: Result<_, gristmill::storage::StorageError> =
            turn.query(gristmill::Sql::new(name(turn).to_owned())).await;
        turn.send(call);
        rows.map(|_| turn.now())
    }
    fn assert_auto_traits<T: Send + Sync + Unpin>() {}
    assert_auto_traits::<(Turn, gristmill::durable::Later<'_>, gristmill::durable::Sent<'_>)>();
    let _ = existing::<std::future::Ready<()>>;
}
