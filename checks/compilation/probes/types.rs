#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
#[cfg_attr(contract, derive(schemars::JsonSchema))]
pub struct Account {
    cents: u64,
    last: Option<Payment>,
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[cfg_attr(contract, derive(schemars::JsonSchema))]
pub struct Payment {
    order: String,
    cents: u64,
}

#[derive(Debug, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[cfg_attr(contract, derive(schemars::JsonSchema))]
#[error("{cents} are missing")]
pub struct TooLittle {
    cents: u64,
}
