//! Atomic calls, from each client that has them. A member before 0.1.4 must reject each call whole. For such a version
//! `.ci/update` replaces this file with `atomic/unsupported.rs`. This file may use only the API of 0.1.4.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{CallError, ClusterContext, ErrorCode, RequestError};
use tokio::time::sleep;

use crate::report::Report;
use crate::structs::WarehouseClient;

pub(crate) const IS_SUPPORTED: bool = true;

/// For each client. Enough that some pairs are on an old and a new member, in either order.
const PAIRS: usize = 16;

/// Above the warehouses of the shops.
const FIRST_NAME: u64 = 1_000;

/// As text, these names precede those of most pairs.
const FIRST_UNUSED_NAME: u64 = 1_000_000_000_000;

/// Changes pairs of grains until it is stopped, and then checks them.
pub(crate) async fn run(context: ClusterContext, client: usize, stopped: Arc<AtomicBool>) -> Report {
    let mut report = Report::default();
    let mut shipped = [0; PAIRS];
    let mut is_unknown = [false; PAIRS];
    for index in (0..PAIRS).cycle().take_while(|_| !stopped.load(Ordering::Relaxed)) {
        let number = shipped[index] + 1;
        // The key of the last call may have been stored by the other version.
        let shipment = async {
            if number > 1 && number % 4 < 2 {
                ship(&context, client, index, number - 1).await?;
            }
            ship(&context, client, index, number).await
        };
        match shipment.await {
            Ok(()) => {
                shipped[index] = number;
                is_unknown[index] = false;
            }
            Err(CallError::Failed(RequestError::Rejected(error))) if error.code == ErrorCode::Unimplemented => {
                report.atomic_rejections += 1;
            }
            Err(error) => {
                is_unknown[index] |= error.may_have_committed();
                report.atomic_failures.push(format!("client {client}, pair {index}: {error}"));
            }
        }
        sleep(Duration::from_millis(20)).await;
    }

    for index in 0..PAIRS {
        let [first, second] = pair(&context, client, index);
        let seen = [first.shipped().await.unwrap(), second.shipped().await.unwrap()];
        let mut possible = shipped[index]..=shipped[index] + u64::from(is_unknown[index]);
        report.wrong_pairs += u64::from(!possible.any(|calls| seen.iter().all(|seen| seen.errors(calls) == 0)));
        report.atomic_commits += shipped[index];
    }
    assert!(report.atomic_commits > 0, "no atomic call of client {client} has committed");
    report
}

/// Every second call has a condition on an inactive grain without a record, which the versions commit differently.
async fn ship(context: &ClusterContext, client: usize, index: usize, number: u64) -> Result<(), CallError> {
    let changes = pair(context, client, index).map(|warehouse| warehouse.ship(number));
    let unused = FIRST_UNUSED_NAME + FIRST_NAME * number + (client * PAIRS + index) as u64;
    let condition = number.is_multiple_of(2).then(|| WarehouseClient::new(context, unused).shipped());
    context.atomically((changes, condition)).once(number.to_string()).await.map(drop)
}

fn pair(context: &ClusterContext, client: usize, index: usize) -> [WarehouseClient; 2] {
    [0, 1].map(|half| WarehouseClient::new(context, FIRST_NAME + 2 * (client * PAIRS + index) as u64 + half))
}
