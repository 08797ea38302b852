//! A call that fits its deadline succeeds, wherever its slow parts are visited.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use gristmill::hosting::IncomingCall;
use gristmill::{GrainClient as _, GrainError, Kind};
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::{Instant, sleep, timeout};

use super::{BOTH_ORDERS, Shop};
use crate::{SECOND, builder, stored};

const HOOK: Duration = Duration::from_millis(350);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Shelf {
    activations: u64,
}

#[gristmill::grain]
impl Shelf {
    #[call(on_activate)]
    async fn open(&mut self) {
        sleep(HOOK).await;
        self.activations += 1;
    }

    fn fill(&mut self) -> u64 {
        self.activations
    }
}

#[tokio::test(start_paused = true)]
async fn inactive_grains_are_activated_together() {
    let mut cluster = builder().members(3).kind(Kind::of::<Shelf>()).start().await;
    let client = cluster.add_client().await;
    for (node, round) in [0, 0, client, client].into_iter().zip(1..) {
        let context = cluster.member(node).context();
        let shelves: [_; 16] = std::array::from_fn(|number| ShelfClient::new(context, number.to_string()));
        let began = Instant::now();
        assert_eq!(context.atomically(shelves.each_ref().map(ShelfClient::fill)).await, Ok([round; 16]));
        // A client does not learn of deactivations, so it needs a second attempt.
        assert!(began.elapsed() < if round < 4 { 2 * HOOK } else { 4 * HOOK }, "{round}: {:?}", began.elapsed());

        for shelf in shelves {
            ShelfClient::new(cluster.member(1).context(), shelf.grain_name()).as_ref().deactivate().await.unwrap();
        }
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_grain_is_held_while_another_activates() {
    let shop = Shop::start_with(builder().members(2).kind(Kind::of::<Shelf>()), |cards| cards).await;
    let [a, _] = shop.pair().await;
    let call = spawn(shop.context.atomically((a.add(1), ShelfClient::new(&shop.context, "s").fill())));
    sleep(HOOK / 10).await;
    assert_eq!(a.add(1).deadline(HOOK / 10).await, Ok(11));
    assert_eq!(call.await.unwrap(), Ok((12, 1)));
}

#[tokio::test(start_paused = true)]
async fn denied_part_runs_no_hook() {
    let shelves = Kind::of::<Shelf>().intercept(|_: &IncomingCall<'_>| Err(GrainError::permission_denied("no")));
    let shop = Shop::start_with(builder().members(2).kind(shelves), |cards| cards).await;
    let call = shop.context.atomically((shop.card("a").add(1), ShelfClient::new(&shop.context, "s").fill()));
    assert!(call.await.unwrap_err().is_final());
    sleep(2 * HOOK).await;
    assert_eq!(stored(&shop.cluster, ShelfClient::KIND, "s").await, None);
}

#[tokio::test(start_paused = true)]
async fn slow_part_runs_once_at_any_position() {
    for delay in [2_400, 4_500].map(Duration::from_millis) {
        for slow in ["a", "m", "z"] {
            let shop = Shop::start(3).await;
            let parts = (shop.card("b").add(1), shop.card("y").add(1), shop.card(slow).add_after(delay));
            assert_eq!(shop.context.atomically(parts).await, Ok((1, 1, 1)), "{slow}, {delay:?}");
            assert_eq!(shop.probe.runs.load(SeqCst), 3);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn part_that_hangs_frees_the_others_by_the_deadline() {
    let shop = Shop::start(3).await;
    let [a, b, c] = ["a", "b", "c"].map(|name| shop.card(name));
    let error = shop.context.atomically((a.add(1), b.add(1), c.add_slowly())).await.unwrap_err();
    assert!(!error.may_have_committed(), "{error}");
    assert_eq!(shop.context.atomically((a.points(), b.points())).deadline(SECOND / 10).await, Ok((0, 0)));

    shop.probe.gate.open_for(100);
    assert_eq!(c.add(0).await, Ok(0));
    assert_eq!(stored(&shop.cluster, "card", "a").await, None, "an aborted call has created a record");
}

#[tokio::test(start_paused = true)]
async fn dropped_call_does_not_wait_for_a_busy_grain() {
    for names in BOTH_ORDERS {
        let shop = Shop::start(3).await;
        let [payer, payee] = names.map(|name| shop.card(name));
        let busy = spawn(payer.add_after(3 * SECOND));
        sleep(SECOND / 100).await;
        timeout(2 * SECOND, shop.context.atomically((payer.spend(1), payee.add(1)))).await.unwrap_err();
        busy.await.unwrap().unwrap();
        sleep(SECOND).await;
        shop.assert_points([&payer, &payee], [1, 0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn interceptor_sees_each_part_once() {
    // The call succeeds, or is refused by the owner of the key, or before that.
    for [first, last] in [[0, 0], [0, 1], [1, 0]] {
        let checks = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&checks);
        let count = move |_: &IncomingCall<'_>| {
            counted.fetch_add(1, SeqCst);
            Ok(())
        };
        let shop = Shop::start_with(builder().members(2), |cards| cards.intercept(count)).await;
        let call = shop.context.atomically((shop.card("z").spend(last), shop.card("a").spend(first)));
        assert_eq!(call.once("key").await.is_ok(), first + last == 0);
        assert_eq!(checks.load(SeqCst), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn retry_runs_the_hooks_behind_interceptors_together() {
    let cluster = builder().members(3).kind(Kind::of::<Shelf>().intercept(|_: &IncomingCall<'_>| Ok(()))).start().await;
    let context = cluster.member(0).context();
    let parts: [_; 16] = std::array::from_fn(|number| ShelfClient::new(context, number.to_string()).fill());
    assert_eq!(context.atomically(parts).await, Ok([1; 16]));
}
