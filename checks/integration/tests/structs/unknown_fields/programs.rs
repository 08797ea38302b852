//! Two versions of a program.

/// Declares the types and grains that look the same in both.
macro_rules! common {
    () => {
        use std::collections::{BTreeMap, HashSet};
        use std::time::Duration;

        use gristmill::durable::Job;
        use gristmill::pubsub::Topic;
        use gristmill::{CallError, Collection, Kind, Turn};
        use serde::{Deserialize, Serialize};
        use serde_json::Value;

        pub(crate) const ITEMS: Topic<Item> = Topic::durable("items");

        pub(crate) fn kinds() -> [Kind; 3] {
            [Kind::of::<Shop>(), Kind::of::<Flat>(), Kind::of::<Order>()]
        }

        #[derive(Default, Clone, Serialize, Deserialize)]
        #[serde(default)]
        pub(crate) struct Shop {
            count: u32,
            item: Option<Item>,
            list: Vec<Item>,
            map: BTreeMap<String, Item>,
            result: Option<Result<Item, ()>>,
            order: Option<Order>,
            plan: Option<Plan>,
            limits: BTreeMap<Plan, u32>,
            tags: HashSet<String>,
            address: Option<Address>,
            card: Option<Card>,
            guests: Vec<Guest>,
        }

        #[derive(Default, Clone, Serialize, Deserialize)]
        pub(crate) struct Flat {
            count: u32,
            #[serde(flatten)]
            item: Item,
        }

        #[derive(Default, Clone, Serialize, Deserialize)]
        #[serde(tag = "type")]
        pub(crate) enum Order {
            #[default]
            Empty,
            Open(Item),
            Paid(Item),
        }

        #[gristmill::grain]
        impl Shop {
            const ROWS: Collection<u8, Item> = Collection::new("rows");

            pub(crate) fn set(&mut self, pointer: String, value: Value) {
                super::set(self, &pointer, value);
            }

            pub(crate) fn clear_and_fail(&mut self) -> Result<(), CallError> {
                *self = Self::default();
                Err(CallError::failed("on purpose"))
            }

            pub(crate) fn begin(&mut self, turn: &Turn<Self>, item: Item) {
                Self::ROWS.insert(turn, &0, &item);
                turn.subscribe(&ITEMS);
                turn.after(Duration::from_secs(60)).send(turn.me().scheduled(item.clone()));
                turn.send(turn.me().work(item));
            }

            pub(crate) async fn rewrite_row(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
                Self::ROWS.insert(turn, &0, &Self::ROWS.get(turn, &0).await?.unwrap());
                Ok(())
            }

            pub(crate) fn received(&self) -> usize {
                self.list.len()
            }

            fn scheduled(&mut self, item: Item) {
                self.list.push(item);
            }

            #[call(subscriber)]
            fn published(&mut self, item: Item) {
                self.list.push(item);
            }

            async fn work(job: &Job<Self>, item: Item) {
                let item = job.step("fetch", |_| async { Ok(item) }).await;
                job.update("begin", |shop, _| shop.list.push(Item::default())).await;
                job.sleep("wait", Duration::from_secs(60)).await;
                job.update("end", |shop, _| shop.list.push(item)).await;
            }
        }

        #[gristmill::grain]
        impl Flat {
            pub(crate) fn set(&mut self, pointer: String, value: Value) {
                super::set(self, &pointer, value);
            }
        }

        #[gristmill::grain]
        impl Order {
            pub(crate) fn set(&mut self, pointer: String, value: Value) {
                super::set(self, &pointer, value);
            }
        }
    };
}

/// Changes the part of a state at a JSON Pointer, if there is one.
fn set<T: serde::Serialize + serde::de::DeserializeOwned>(state: &mut T, pointer: &str, value: serde_json::Value) {
    let mut json = serde_json::to_value(&*state).unwrap();
    if let Some(part) = json.pointer_mut(pointer) {
        *part = value;
        *state = serde_json::from_slice(json.to_string().as_bytes()).unwrap();
    }
}

pub(super) mod old {
    common!();

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(crate) struct Item {
        id: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        removed: Option<u32>,
    }

    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Plan {
        #[serde(other)]
        Other,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Address {
        #[serde(default)]
        city: String,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Card {
        #[serde(default, rename = "pin", skip_serializing)]
        _pin: u32,
        #[serde(deserialize_with = "without_zeros")]
        code: String,
    }

    fn without_zeros<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        Ok(String::deserialize(from)?.parse::<u32>().unwrap().to_string())
    }

    /// It writes unknown fields back by itself.
    #[derive(Clone, Serialize, Deserialize)]
    struct Guest {
        #[serde(default)]
        nick: String,
        #[serde(flatten)]
        others: BTreeMap<String, Value>,
    }
}

pub(super) mod new {
    common!();

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(crate) struct Item {
        pub(crate) id: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub(crate) note: Option<String>,
    }

    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Plan {
        Gold,
        Other,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Address {
        #[serde(alias = "city")]
        town: String,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Card {
        pin: Option<u32>,
        code: String,
    }

    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Guest {
        Adult {
            #[serde(alias = "nick")]
            name: String,
        },
    }
}
