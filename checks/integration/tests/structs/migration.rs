//! A trait grain becomes a struct grain in two rolling upgrades, with its state, rows, index and waiting calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use gristmill::query::Index;
use gristmill::{
    CallError, ClusterContext, Collection, ErrorCode, GrainContext, GrainError, Kind, Rows, State, Turn, View,
};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::account::Declined;
use crate::{SECOND, becomes, stored};

const HOUR: Duration = Duration::from_secs(3_600);
const ACCOUNTS: usize = 8;
const START: u64 = 100_000;

#[derive(Clone, PartialEq, prost::Message)]
struct Balance {
    #[prost(uint64, tag = "1")]
    cents: u64,
    #[prost(uint64, tag = "2")]
    payments: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Payment {
    #[prost(string, tag = "1")]
    to: String,
    #[prost(uint64, tag = "2")]
    cents: u64,
}

#[gristmill::grain(kind = "account")]
trait Old {
    async fn deposit(&mut self, cents: u64) -> Result<(), GrainError>;
    async fn pay(&mut self, payment: Payment, turn: &Turn) -> Result<u64, GrainError>;
    async fn plan_interest(&mut self, turn: &Turn) -> Result<(), GrainError>;
    #[call(idempotent)]
    async fn balance(&self) -> Result<u64, GrainError>;
}

fn too_little() -> GrainError {
    GrainError::new(ErrorCode::Other("TOO_LITTLE".into()), "too little money")
}

#[derive(Default)]
struct Ledger {
    balance: State<Balance>,
    log: Rows<u64, u64>,
}

impl Old for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        self.log = Rows::open(context, "log").await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: u64) -> Result<(), GrainError> {
        Ok(self.balance.save(|balance| balance.cents += cents).await?)
    }

    async fn pay(&mut self, Payment { to, cents }: Payment, turn: &Turn) -> Result<u64, GrainError> {
        let left = self.balance.cents.checked_sub(cents).ok_or(too_little())?;
        self.log.insert(turn, &self.balance.payments, &cents);
        self.balance
            .save(|balance| {
                balance.cents = left;
                balance.payments += 1;
            })
            .await?;
        turn.send(OldClient::new(turn.cluster(), to).deposit(cents));
        Ok(self.balance.payments)
    }

    async fn plan_interest(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.after(HOUR).send(OldClient::new(turn.cluster(), turn.name()).deposit(7));
        Ok(())
    }

    async fn balance(&self) -> Result<u64, GrainError> {
        Ok(self.balance.cents)
    }
}

/// The two upgrades differ in the option, and in the client with which they send.
macro_rules! upgrade {
    ($module:ident, $option:ident, $client:ident) => {
        mod $module {
            use super::*;

            #[derive(Default, Clone, Serialize, Deserialize)]
            pub(super) struct Account {
                cents: u64,
                payments: u64,
            }

            impl From<Balance> for Account {
                fn from(Balance { cents, payments }: Balance) -> Self {
                    Self { cents, payments }
                }
            }

            impl From<Account> for Balance {
                fn from(Account { cents, payments }: Account) -> Self {
                    Self { cents, payments }
                }
            }

            #[gristmill::grain($option = Balance)]
            impl Account {
                const LOG: Collection<u64, u64> = Collection::new("log").$option::<u64>();
                pub(super) const CENTS: Index<AccountClient, Self, u64> = Index::new("cents", |it| Some(it.cents));

                pub(super) fn deposit(&mut self, cents: u64) {
                    self.cents += cents;
                }

                pub(super) fn pay(&mut self, turn: &Turn<Self>, to: String, cents: u64) -> Result<u64, Declined> {
                    self.cents = self.cents.checked_sub(cents).ok_or(Declined::Closed)?;
                    Self::LOG.insert(turn, &self.payments, &cents);
                    turn.send($client::new(turn.cluster(), to).deposit(cents));
                    self.payments += 1;
                    Ok(self.payments)
                }

                pub(super) fn balance(&self) -> u64 {
                    self.cents
                }

                pub(super) async fn log(&self, view: &View<Self>) -> Result<Vec<u64>, CallError> {
                    Ok(Self::LOG.ascending(view, .., usize::MAX).await?.into_iter().map(|(_, cents)| cents).collect())
                }

                #[call(prost = "deposit")]
                fn deposit_prost(&mut self, cents: u64) {
                    self.deposit(cents);
                }

                #[call(prost = "pay")]
                fn pay_prost(&mut self, turn: &Turn<Self>, payment: Payment) -> Result<u64, GrainError> {
                    self.pay(turn, payment.to, payment.cents).map_err(|_| too_little())
                }

                #[call(prost = "balance")]
                fn balance_prost(&self) -> u64 {
                    self.cents
                }
            }
        }
    };
}

upgrade!(first, writes_prost, OldClient);
upgrade!(second, reads_prost, AccountClient);

fn old_kind() -> Kind {
    Ledger::kind(Ledger::default).index(Index::<OldClient, Balance, u64>::new("cents", |it| Some(it.cents)))
}

/// The JSON of 80 is also a valid protobuf message, whose value is 0.
const fn amount(account: usize) -> u64 {
    80 + account as u64
}

/// Replaces the two members with these numbers one by one, while each account pays the next. No call may fail.
async fn roll(cluster: &mut TestCluster, members: [usize; 2], kind: Kind, uses_json: bool, paid: &mut [u64; ACCOUNTS]) {
    let is_done = Arc::new(AtomicBool::new(false));
    let payers = std::array::from_fn::<_, ACCOUNTS, _>(|account| {
        let context = cluster.member(0).context().clone();
        tokio::spawn(keep_paying(context, account, paid[account], uses_json, Arc::clone(&is_done)))
    });
    for member in members {
        cluster.add_member_with(|config| config.kind(kind.clone())).await;
        sleep(SECOND / 4).await;
        cluster.shutdown(member).await.unwrap();
        sleep(SECOND / 4).await;
    }
    is_done.store(true, SeqCst);
    for (paid, payer) in paid.iter_mut().zip(payers) {
        let total = payer.await.unwrap();
        assert!(total > *paid + 4);
        *paid = total;
    }
}

async fn keep_paying(
    context: ClusterContext,
    account: usize,
    mut paid: u64,
    uses_json: bool,
    is_done: Arc<AtomicBool>,
) -> u64 {
    let name = account.to_string();
    let to = ((account + 1) % ACCOUNTS).to_string();
    let cents = amount(account);
    let old = OldClient::new(&context, &name);
    let new = second::AccountClient::new(&context, &name);
    while !is_done.load(SeqCst) {
        paid += 1;
        // Nodes of the previous version keep calling with the old client.
        if uses_json && paid.is_multiple_of(2) {
            assert_eq!(new.pay(to.clone(), cents).once(paid.to_string()).await, Ok(paid));
        } else {
            assert_eq!(old.once(paid.to_string()).pay(Payment { to: to.clone(), cents }).await, Ok(paid));
        }
        assert!(old.balance().await.unwrap() > START / 2);
        sleep(SECOND / 20).await;
    }
    paid
}

#[tokio::test(start_paused = true)]
async fn trait_grain_migrates_and_each_upgrade_can_be_undone() {
    let mut cluster = TestCluster::builder().start().await;
    for _ in 0..2 {
        cluster.add_member_with(|config| config.kind(old_kind())).await;
    }
    cluster.eventually("all agree", TestCluster::all_agree).await;
    let context = cluster.member(0).context().clone();
    for name in (0..ACCOUNTS).map(|account| account.to_string()).chain(["idle".into()]) {
        let account = OldClient::new(&context, name);
        account.deposit(START).await.unwrap();
        account.plan_interest().await.unwrap();
    }

    let first = Kind::of::<first::Account>();
    let second = Kind::of::<second::Account>();
    let steps =
        [(&first, false), (&old_kind(), false), (&first, false), (&second, true), (&first, true), (&second, true)];
    let mut paid = [0; ACCOUNTS];
    for (step, (kind, uses_json)) in steps.into_iter().enumerate() {
        roll(&mut cluster, [2 * step + 1, 2 * step + 2], kind.clone(), uses_json, &mut paid).await;
        assert_eq!(stored(&cluster, "account", "0").await.unwrap().starts_with('{'), uses_json);
        let refused = OldClient::new(&context, "idle").pay(Payment { to: "0".into(), cents: u64::MAX }).await;
        assert_eq!(refused, Err(gristmill::RequestError::Rejected(too_little())));
    }

    // The calls that the trait grain has scheduled are still prost messages.
    assert!(!stored(&cluster, "account", "idle").await.unwrap().starts_with('{'));
    cluster.jump(HOUR);
    for account in 0..ACCOUNTS {
        let client = second::AccountClient::new(&context, account.to_string());
        let payer = (account + ACCOUNTS - 1) % ACCOUNTS;
        let cents = START + 7 + paid[payer] * amount(payer) - paid[account] * amount(account);
        becomes(|| client.balance(), Ok(cents)).await;
        assert_eq!(client.log().await, Ok(vec![amount(account); paid[account] as usize]));
        assert!(context.find(second::Account::CENTS).equal(cents).count().await.unwrap() >= 1);
    }
    becomes(|| stored(&cluster, "account", "idle"), Some(r#"{"cents":100007,"payments":0}"#.into())).await;
    assert_eq!(context.find(second::Account::CENTS).count().await, Ok(ACCOUNTS as u64 + 1));
    assert!(context.refused_calls().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn prost_state_without_a_migration_names_the_option() {
    let mut cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context().clone();
    let old = cluster.add_member_with(|config| config.kind(old_kind())).await;
    cluster.eventually("all agree", TestCluster::all_agree).await;
    OldClient::new(&context, "alice").deposit(5).await.unwrap();
    cluster
        .add_member_with(|config| config.kind(Kind::with::<crate::account::Account>(crate::account::Gate::new())))
        .await;
    cluster.shutdown(old).await.unwrap();
    let error = crate::account::AccountClient::new(&context, "alice").deposit(1).await.unwrap_err().to_string();
    assert!(error.contains("reads_prost"), "{error}");
}
