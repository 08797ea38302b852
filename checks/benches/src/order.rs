//! The message of ten fields.

/// A message of ten fields. Its JSON has about 200 bytes. Only a trait grain uses the protobuf encoding.
#[gristmill::value]
#[derive(Clone, PartialEq, prost::Message)]
pub struct Order {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    customer: String,
    #[prost(string, tag = "3")]
    product: String,
    #[prost(uint32, tag = "4")]
    quantity: u32,
    /// The only field that a grain uses.
    #[prost(int64, tag = "5")]
    pub cents: i64,
    #[prost(string, tag = "6")]
    currency: String,
    #[prost(string, tag = "7")]
    country: String,
    #[prost(bool, tag = "8")]
    is_gift: bool,
    #[prost(string, optional, tag = "9")]
    coupon: Option<String>,
    #[prost(string, repeated, tag = "10")]
    tags: Vec<String>,
}

impl prost::Name for Order {
    const PACKAGE: &'static str = "bench";
    const NAME: &'static str = "Order";
}

impl Order {
    /// Creates an order with this total.
    #[must_use]
    pub fn new(cents: i64) -> Self {
        Self {
            id: 2_718_281_828,
            customer: "alice@example.com".into(),
            product: "green tea, 250 g".into(),
            quantity: 3,
            cents,
            currency: "EUR".into(),
            country: "NL".into(),
            is_gift: false,
            coupon: Some("WELCOME".into()),
            tags: vec!["web".into(), "express".into()],
        }
    }
}
