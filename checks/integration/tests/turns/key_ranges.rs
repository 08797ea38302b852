//! The key ranges of a grain cover all its rows.

use crate::journal::{Fixture, MINUTE};
use crate::stored::Call;

#[tokio::test(start_paused = true)]
async fn report_lists_calls_with_any_id() {
    let fixture = Fixture::start().await;
    for byte in [0x00, 0xfe, 0xff] {
        let call = Call { id: vec![byte; 16], ..Call::append("bob", 0, fixture.now()) };
        fixture.storage.insert(call.retried(fixture.now() + MINUTE).into_iter().chain([call.dead_letter()])).await;
    }
    let calls = fixture.context().grain_report(("journal", "bob")).await.unwrap().stored.calls;
    let dead_letters = calls.iter().filter(|call| call.refusal.is_some()).count();
    assert_eq!((calls.len() - dead_letters, dead_letters), (3, 3), "scheduled calls and dead letters");
}
