//! Names that occur twice in a grain.
#![allow(unused)]

use gristmill::Collection;
use gristmill::calls::MetadataKey;
use serde::{Deserialize, Serialize};

const NOTES: &str = "notes";

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Account;

#[gristmill::grain]
impl Account {
    const PAYMENTS: Collection<u64, u64> = Collection::new("payments");
    const REFUNDS: Collection<u64, u64> = Collection::new("payments").reads_prost::<u64>();
    //^ `PAYMENTS` and `REFUNDS` have the same name | rows
    const ALIAS: Collection<u64, u64> = Self::PAYMENTS;

    #[cfg(false)]
    const OLD_NOTES: Collection<u64, u8> = Collection::new(NOTES);
    const NOTES: Collection<u64, String> = Collection::new(NOTES);
    const DRAFTS: Collection<u64, String> = gristmill::Collection::new(NOTES);
    //^ `NOTES` and `DRAFTS` have the same name

    const LEVELS: Collection<u64, u64> = Collection::new("levels");
    #[allow(deprecated)]
    const SMALL_LEVELS: Collection<u64, u8> = Collection::new("levels");

    const USER: MetadataKey<String> = MetadataKey::new("payments").idempotency_scope();
    const TENANT: MetadataKey<String> = MetadataKey::new("payments");
    //^ `USER` and `TENANT` have the same name | value

    pub fn pay(&mut self) {}

    #[cfg(false)]
    #[call(name = "pay")]
    pub fn pay_later(&mut self) {}

    #[cfg(true)]
    #[call(name = "pay")]
    pub fn refund(&mut self) {}
    //^ deprecated | two methods have the name `pay` | the calls of `refund` reach `pay`
}
