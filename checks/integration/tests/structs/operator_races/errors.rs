//! Errors that a user without data access sees.

use super::*;
use crate::deploy;

mod old {
    use super::*;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(super) struct Card {
        number: String,
    }

    #[gristmill::grain]
    impl Card {
        pub(super) fn set(&mut self, number: String) {
            self.number = number;
        }

        pub(super) fn set_later(&mut self, turn: &Turn<Self>, number: String) {
            turn.after(30 * SECOND).send(turn.me().set(number));
        }
    }
}

mod new {
    use super::*;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(super) struct Card {
        number: u64,
    }

    #[gristmill::grain]
    impl Card {
        pub(super) fn set(&mut self, number: u64) {
            self.number = number;
        }
    }
}

const SECRET: &str = "4111 1111 1111 1111";

#[tokio::test(start_paused = true)]
async fn error_of_a_call_does_not_quote_its_arguments() {
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Card {
        number: String,
    }

    #[gristmill::grain]
    impl Card {
        fn set(&mut self, number: u64) -> u64 {
            number
        }
    }

    let mut cluster = builder().start().await;
    deploy(&mut cluster, Kind::of::<old::Card>()).await;
    old::CardClient::new(cluster.member(0).context(), "a").set_later(SECRET.into()).await.unwrap();
    deploy(&mut cluster, Kind::of::<Card>()).await;
    sleep(40 * SECOND).await;
    let [call] = &*preview(&cluster, Filter::default()).await.0 else { panic!("one call is stored") };
    assert!(call.error.contains("invalid type: string, expected u64"), "{call:?}");
    assert!(call.message.is_none() && !call.error.contains(SECRET), "{call:?}");
}

#[tokio::test(start_paused = true)]
async fn error_of_an_activation_does_not_quote_the_state() {
    let mut cluster = builder().start().await;
    deploy(&mut cluster, Kind::of::<old::Card>()).await;
    old::CardClient::new(cluster.member(0).context(), "a").set(SECRET.into()).await.unwrap();
    deploy(&mut cluster, Kind::of::<new::Card>()).await;
    new::CardClient::new(cluster.member(0).context(), "a").set(1).await.unwrap_err();
    let report = format!("{:?}", cluster.member(0).context().grain_report(&("card", "a").into()).await.unwrap());
    assert!(report.contains("invalid type: string, expected u64"), "{report}");
    assert!(!report.contains(SECRET), "{report}");
}
