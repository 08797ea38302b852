//! A result is checked only if its caller decodes it.

use gristmill::{ErrorCode, Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::{becomes, builder, failure};

/// Its JSON cannot be decoded.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all(serialize = "camelCase"))]
#[error("ticket {serial_number}")]
struct Ticket {
    serial_number: u8,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Dispenser(u8);

#[gristmill::grain]
impl Dispenser {
    fn take(&mut self) -> Ticket {
        self.0 += 1;
        Ticket { serial_number: self.0 }
    }

    fn take_later(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().take());
    }

    fn refuse(&mut self) -> Result<(), Ticket> {
        Err(Ticket { serial_number: 0 })
    }

    fn taken(&self) -> u8 {
        self.0
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_result_undoes_its_change() {
    let cluster = builder().kind(Kind::of::<Dispenser>()).start().await;
    let dispenser = DispenserClient::new(cluster.member(0).context(), "a");
    let error = failure(dispenser.take().await, ErrorCode::Internal);
    assert!(error.message.contains("Ticket` could not be decoded again"), "{error}");
    assert_eq!(dispenser.taken().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn rejected_refusal_stays_final() {
    let cluster = builder().kind(Kind::of::<Dispenser>()).start().await;
    let error = DispenserClient::new(cluster.member(0).context(), "a").refuse().await.unwrap_err();
    assert!(error.is_final() && error.to_string().contains("the refusal `ticket 0`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn result_that_nobody_decodes_is_not_checked() {
    let cluster = builder().kind(Kind::of::<Dispenser>()).start().await;
    let dispenser = DispenserClient::new(cluster.member(0).context(), "a");
    let reply = dispenser.as_ref().request_encoded("take", "{}".into()).await.unwrap();
    assert_eq!(reply.data(), r#"{"serialNumber":1}"#);

    dispenser.take().one_way().await.unwrap();
    dispenser.take_later().await.unwrap();
    becomes(async || dispenser.taken().await, Ok(3)).await;
}
