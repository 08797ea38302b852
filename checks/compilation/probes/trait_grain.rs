use gristmill::{ClusterContext, ErrorCode, GrainContext, GrainError, Kind, State};

#[derive(Clone, PartialEq, prost::Message)]
pub struct Balance {
    #[prost(uint64, tag = "1")]
    cents: u64,
    #[prost(message, optional, tag = "2")]
    last: Option<Payment>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Payment {
    #[prost(string, tag = "1")]
    order: String,
    #[prost(uint64, tag = "2")]
    cents: u64,
}

#[gristmill::grain]
pub trait Account {
    async fn deposit(&mut self, cents: u64) -> Result<u64, GrainError>;
    async fn pay(&mut self, payment: Payment) -> Result<u64, GrainError>;
    async fn balance(&self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Ledger {
    balance: State<Balance>,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: u64) -> Result<u64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        Ok(self.balance.cents)
    }

    async fn pay(&mut self, payment: Payment) -> Result<u64, GrainError> {
        if payment.cents > self.balance.cents {
            return Err(GrainError::new(ErrorCode::FailedPrecondition, "too little"));
        }
        let withdraw = |balance: &mut Balance| {
            balance.cents -= payment.cents;
            balance.last = Some(payment);
        };
        self.balance.save(withdraw).await?;
        Ok(self.balance.cents)
    }

    async fn balance(&self) -> Result<u64, GrainError> {
        Ok(self.balance.cents)
    }
}

#[inline(never)]
pub fn kind() -> Kind {
    Ledger::kind(Ledger::default)
}

#[inline(never)]
pub fn calls(context: ClusterContext, payment: Payment) -> crate::Task {
    Box::pin(async move {
        let account = AccountClient::new(&context, "alice");
        account.deposit(100).await.ok()?;
        account.pay(payment).await.ok()?;
        account.balance().await.ok()
    })
}
