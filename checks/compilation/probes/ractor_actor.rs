use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

pub struct AccountActor;

pub enum AccountMessage {
    Deposit(u64, RpcReplyPort<u64>),
    Pay(Payment, RpcReplyPort<Result<u64, TooLittle>>),
    Balance(RpcReplyPort<u64>),
}

impl Actor for AccountActor {
    type Msg = AccountMessage;
    type State = Account;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<AccountMessage>, (): ()) -> Result<Account, ActorProcessingErr> {
        Ok(Account::default())
    }

    async fn handle(
        &self,
        _: ActorRef<AccountMessage>,
        message: AccountMessage,
        state: &mut Account,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AccountMessage::Deposit(cents, reply) => {
                state.cents += cents;
                let _ = reply.send(state.cents);
            }
            AccountMessage::Pay(payment, reply) if payment.cents > state.cents => {
                let _ = reply.send(Err(TooLittle { cents: payment.cents - state.cents }));
            }
            AccountMessage::Pay(payment, reply) => {
                state.cents -= payment.cents;
                state.last = Some(payment);
                let _ = reply.send(Ok(state.cents));
            }
            AccountMessage::Balance(reply) => {
                let _ = reply.send(state.cents);
            }
        }
        Ok(())
    }
}

#[inline(never)]
pub fn calls(payment: Payment) -> crate::Task {
    Box::pin(async move {
        let (account, _) = Actor::spawn(None, AccountActor, ()).await.ok()?;
        ractor::call!(account, AccountMessage::Deposit, 100).ok()?;
        ractor::call!(account, AccountMessage::Pay, payment).ok()?.ok()?;
        ractor::call!(account, AccountMessage::Balance).ok()
    })
}
