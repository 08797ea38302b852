#[inline(never)]
pub fn test(kinds: fn() -> [gristmill::Kind; 1]) {
    gristmill_testkit::simulate(async |world| {
        let context = world.start(3, kinds()).await;
        let account = context.grain(("Account", "alice"));
        let deposit = account.clone().once("deposit");
        world.retry(|| deposit.request::<u64, u64>(100)).await;
        world.settle().await;
        assert_eq!(world.retry(|| account.request::<(), u64>(())).await, 100);
    });
}
