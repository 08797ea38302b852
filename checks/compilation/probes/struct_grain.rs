#[cfg_attr(contract, gristmill::grain(contract))]
#[cfg_attr(not(contract), gristmill::grain)]
impl Account {
    pub fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    pub fn pay(&mut self, payment: Payment) -> Result<u64, TooLittle> {
        if payment.cents > self.cents {
            return Err(TooLittle { cents: payment.cents - self.cents });
        }
        self.cents -= payment.cents;
        self.last = Some(payment);
        Ok(self.cents)
    }

    pub fn balance(&self) -> u64 {
        self.cents
    }
}

#[inline(never)]
pub fn kind() -> gristmill::Kind {
    gristmill::Kind::of::<Account>()
}

#[inline(never)]
pub fn calls(context: gristmill::ClusterContext, payment: Payment) -> crate::Task {
    Box::pin(async move {
        let account = AccountClient::new(&context, "alice");
        account.deposit(100).await.ok()?;
        account.pay(payment).await.ok()?;
        account.balance().await.ok()
    })
}
