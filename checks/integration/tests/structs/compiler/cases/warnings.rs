//! Mistakes that lints find. They run only in a crate without errors.

#[derive(Default, Clone)]
pub struct Counter(u64);

#[gristmill::grain(memory)]
impl Counter {
    pub fn add(&mut self) {
        self.0 += 1;
    }

    pub fn get(&self) -> u64 {
        self.0
    }

    #[deprecated = "use `get`"]
    pub fn value(&self) -> u64 {
        self.0
    }
}

pub async fn call(counter: CounterClient) {
    counter.add();
    //^ a request does nothing unless it is awaited or passed to `turn.send`
    counter.get();
    //^ a request does nothing unless it is awaited
    drop(counter.value().await);
    //^ CounterClient::value | use `get`
}
