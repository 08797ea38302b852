//! Two versions of a grain in one cluster, as during a rolling upgrade or its rollback.

use gristmill::durable::DurableCallStatus;
use gristmill::{CallError, ErrorCode, Kind};
use gristmill_testkit::TestCluster;

use crate::{becomes, deploy, failure, stored};

mod old {
    use serde::{Deserialize, Serialize};

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(super) struct Cart {
        items: u32,
        coupon: Option<String>,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Size {
        Small,
    }

    #[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
    pub(super) enum Problem {
        #[error("full")]
        Full,
    }

    #[gristmill::grain]
    impl Cart {
        pub(super) fn add(&mut self, _size: Size, coupon: Option<String>) -> u32 {
            self.items += 1;
            self.coupon = coupon;
            self.items
        }

        pub(super) fn check(&self) -> Result<(), Problem> {
            Err(Problem::Full)
        }
    }
}

mod new {
    use gristmill::Turn;
    use serde::{Deserialize, Serialize};

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(super) struct Cart {
        #[serde(rename = "items")]
        count: u32,
        #[serde(default, skip_serializing)]
        #[expect(dead_code, reason = "kept to erase it")]
        coupon: Option<String>,
        #[serde(default)]
        notes: Vec<String>,
        /// It is written, but is not among the fields that the struct reads.
        #[serde(skip_deserializing)]
        written: bool,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Size {
        Small,
        Large,
    }

    #[derive(Debug, thiserror::Error, Serialize, Deserialize)]
    pub(super) enum Problem {
        #[error("expired")]
        Expired,
    }

    #[gristmill::grain(reads_schema = 2)]
    impl Cart {
        pub(super) fn add(&mut self, _size: Size, _coupon: Option<String>, note: Option<String>) -> u32 {
            self.notes.extend(note);
            self.count += 1;
            self.count
        }

        pub(super) fn check(&self) -> Result<(), Problem> {
            Err(Problem::Expired)
        }

        pub(super) fn notes(&self) -> Vec<String> {
            self.notes.clone()
        }
    }

    #[derive(Default, Clone)]
    pub(super) struct Shop;

    #[gristmill::grain(memory)]
    impl Shop {
        pub(super) fn offer(&mut self, turn: &Turn<Self>) {
            let cart = CartClient::new(turn, "a");
            turn.send(cart.add(Size::Small, None, Some("offer".into()))).or(cart.add(Size::Small, None, None));
        }
    }
}

mod newest {
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub(super) struct Cart {
        items: u32,
    }

    #[gristmill::grain(schema = 2)]
    impl Cart {
        pub(super) fn clear(&mut self) {
            self.items = 100;
        }
    }
}

/// Member 0 hosts no carts, and member 1 the first version of them.
async fn start(carts: Kind) -> (TestCluster, old::CartClient, new::CartClient) {
    let mut cluster = TestCluster::builder().kind(Kind::of::<new::Shop>()).start().await;
    deploy(&mut cluster, carts).await;
    let context = cluster.member(0).context();
    let clients = (old::CartClient::new(context, "a"), new::CartClient::new(context, "a"));
    (cluster, clients.0, clients.1)
}

#[tokio::test(start_paused = true)]
async fn old_member_does_not_run_a_call_it_cannot_decode() {
    let (_cluster, _, cart) = start(Kind::of::<old::Cart>()).await;
    assert_eq!(cart.add(new::Size::Small, None, None).await, Ok(1));
    let unknown = [
        (cart.add(new::Size::Small, None, Some("gift".into())).await.map(drop), "unknown argument `note`"),
        (cart.add(new::Size::Large, None, None).await.map(drop), "`size`: unknown variant `Large`"),
        (cart.notes().await.map(drop), "do not know the call `notes`"),
    ];
    for (result, text) in unknown {
        assert!(matches!(&result, Err(CallError::Failed(error)) if !error.may_have_run()), "{result:?}");
        let error = failure(result, ErrorCode::Unimplemented);
        assert!(error.message.contains(text), "{error}");
    }
    assert_eq!(cart.add(new::Size::Small, None, None).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn durable_call_waits_for_a_member_that_understands_it() {
    let (mut cluster, _, cart) = start(Kind::of::<old::Cart>()).await;
    let context = cluster.member(0).context().clone();
    new::ShopClient::new(&context, "shop").offer().await.unwrap();
    becomes(async || context.durable_calls(DurableCallStatus::Failing).page(9).await.unwrap().calls.len(), 1).await;
    deploy(&mut cluster, Kind::of::<new::Cart>()).await;
    becomes(|| cart.notes(), Ok(vec!["offer".into()])).await;
    assert_eq!(cart.add(new::Size::Small, None, None).await, Ok(2), "the fallback was not sent");
}

#[tokio::test(start_paused = true)]
async fn rollback_keeps_new_fields_and_keys_still_match() {
    let (mut cluster, old, new) = start(Kind::of::<new::Cart>()).await;
    assert_eq!(new.add(new::Size::Small, None, Some("gift \"ä\"".into())).await, Ok(1));
    assert_eq!(new.add(new::Size::Small, None, None).once("key").await, Ok(2));
    assert_eq!(failure(old.check().await, ErrorCode::FailedPrecondition).message, "expired");

    deploy(&mut cluster, Kind::of::<old::Cart>()).await;
    assert_eq!(old.add(old::Size::Small, None).once("key").await, Ok(2));
    assert_eq!(old.add(old::Size::Small, Some("half".into())).await, Ok(3));
    let expected = r#"{"items":3,"coupon":"half","notes":["gift \"ä\""],"written":false}"#;
    assert_eq!(stored(&cluster, "cart", "a").await.unwrap(), expected);

    deploy(&mut cluster, Kind::of::<new::Cart>()).await;
    assert_eq!(new.add(new::Size::Small, None, None).await, Ok(4));
    assert_eq!(stored(&cluster, "cart", "a").await.unwrap(), r#"{"items":4,"notes":["gift \"ä\""],"written":false}"#);
}

#[tokio::test(start_paused = true)]
async fn newer_schema_is_loaded_only_where_it_is_announced() {
    let (mut cluster, old, new) = start(Kind::of::<newest::Cart>()).await;
    newest::CartClient::new(cluster.member(0).context(), "a").clear().await.unwrap();
    deploy(&mut cluster, Kind::of::<new::Cart>()).await;
    assert_eq!(new.add(new::Size::Small, None, None).await, Ok(101));
    // That member writes schema 1, but has not lowered the stored one.
    deploy(&mut cluster, Kind::of::<old::Cart>()).await;
    let error = old.add(old::Size::Small, None).await.unwrap_err().to_string();
    assert!(error.contains("reads_schema = 2"), "{error}");
}
