use alloc::collections::BTreeSet;
use alloc::string::ToString as _;

use super::*;

#[derive(Default)]
struct Database {
    versions: BTreeMap<String, u64>,
    rows: BTreeSet<Bytes>,
    scans: usize,
    is_failing: bool,
}

fn topic(name: &str) -> ClusterIdentity {
    ClusterIdentity::new(STORED_TOPIC_KIND, name)
}

fn keys_of(reader: &str, name: &str) -> SubscriberKeys {
    SubscriberKeys::new(&ClusterIdentity::new("reader", reader), &topic(name))
}

impl Database {
    /// Each topic has two former subscribers.
    fn with_topics(count: u8) -> Self {
        let mut database = Self::default();
        for name in (0..count).map(|number| number.to_string()) {
            database.rows.extend([keys_of("a", &name).position, keys_of("b", &name).skipped()]);
            database.versions.insert(name, 1);
        }
        database
    }

    /// Calls `interfere` before each request, with its number.
    fn clean(&mut self, mut interfere: impl FnMut(&mut Self, usize)) {
        let mut cleanup = Cleanup::default();
        let mut request = Request::List(None);
        for number in 0.. {
            interfere(self, number);
            let response = self.execute(request);
            for (_, topic) in self.rows.iter().filter_map(|key| parse_key(key)) {
                assert!(self.versions.contains_key(&topic.identity), "a position has outlived {topic}");
            }
            let Some(next) = cleanup.handle(response) else { return };
            request = next;
        }
    }

    fn execute(&mut self, request: Request) -> Response {
        match request {
            Request::List(after) => {
                let page = self.versions.iter().filter(|(name, _)| Some(*name) > after.as_ref()).take(PAGE);
                let topics = page.map(|(name, version)| {
                    let is_unused = self.rows.range(keys::collections(&topic(name))).next().is_none();
                    let unused = is_unused.then(|| UnusedTopic { version: *version, stale_rows: Vec::new() });
                    ListedTopic { name: name.clone(), unused }
                });
                Response::Listed(topics.collect())
            }
            Request::Wait => Response::Waited,
            Request::Scan(range) => {
                self.scans += 1;
                Response::Scanned(self.rows.range(range).take(PAGE).map(|key| (key.clone(), Bytes::new())).collect())
            }
            Request::Commit(writes) => {
                Response::Committed { failed: writes.into_iter().filter_map(|it| self.commit(it).err()).collect() }
            }
        }
    }

    fn commit(&mut self, write: Write<()>) -> Result<(), ClusterIdentity> {
        let StateChange { grain, old, new } = write.state.unwrap();
        if self.is_failing || self.versions.get(&grain.identity).copied() != old {
            return Err(grain);
        }
        if new == NewState::Nothing {
            self.versions.remove(&grain.identity);
        }
        for (key, _) in write.rows {
            self.rows.remove(&key);
        }
        Ok(())
    }

    fn subscribe(&mut self, name: &str) {
        self.versions.insert(name.into(), 2);
        self.rows.extend([keys::collection(&topic(name), "subscribers"), keys_of("a", name).position]);
    }
}

#[test]
fn any_number_of_unused_topics_is_removed() {
    for count in 0..12 {
        let mut database = Database::with_topics(count);
        database.clean(|_, _| {});
        assert!(database.versions.is_empty() && database.rows.is_empty(), "{count}");
    }
}

#[test]
fn failed_commit_leaves_no_position_without_its_topic() {
    for failing in 0..16 {
        Database::with_topics(3).clean(|database, number| database.is_failing = number == failing);
    }
}

#[test]
fn subscription_at_any_moment_keeps_its_position() {
    for moment in 0..11 {
        let mut database = Database::with_topics(3);
        database.clean(|database, number| {
            if number == moment {
                database.subscribe("1");
            }
        });
        assert!(database.versions.keys().eq(["1"]), "{moment}");
        assert!(database.rows.contains(&keys_of("a", "1").position), "{moment}");
    }
}

#[test]
fn grain_that_is_still_subscribed_keeps_its_topic() {
    let mut database = Database::with_topics(2);
    database.rows.insert(keys_of("c", "1").subscribed);
    database.clean(|_, _| {});
    assert!(database.versions.keys().eq(["1"]));
}

#[test]
fn nothing_is_searched_while_all_topics_are_in_use() {
    let mut database = Database::with_topics(1);
    database.subscribe("0");
    database.clean(|_, _| {});
    assert_eq!(database.scans, 0);
}

#[test]
fn search_skips_a_large_collection() {
    let mut database = Database::with_topics(1);
    let prefix = keys::collection(&ClusterIdentity::new("reader", "a"), "items");
    database.rows.extend((0..100).map(|key| Bytes::from([&*prefix, &[key]].concat())));
    database.clean(|_, _| {});
    assert_eq!((database.scans, database.rows.len()), (2, 100));
}

#[test]
fn only_a_subscriber_of_a_typed_topic_can_be_stale() {
    let subscription = Subscription { grain: ClusterIdentity::new("reader", "a"), ..Subscription::default() };
    let counterpart_in = |name, collection| {
        counterpart(&topic(name), &keys::collection(&topic(name), collection), subscription.encode_to_vec().into())
    };
    assert_eq!(counterpart_in("typed/news", "subscribers"), Some(keys_of("a", "typed/news").subscribed));
    assert_eq!(counterpart_in("typed/news", "log"), None);
    assert_eq!(counterpart_in("untyped/news", "subscribers"), None);
}

#[test]
fn kept_topic_causes_no_second_search() {
    let mut database = Database::with_topics(1);
    database.rows.insert(keys_of("c", "0").subscribed);
    let mut first = Cleanup::default();
    let mut next = Some(Request::List(None));
    while let Some(request) = next {
        next = first.handle(database.execute(request));
    }
    let mut second = Cleanup::keeping(first.into_kept());
    assert_eq!(second.handle(database.execute(Request::List(None))), None);
    assert!(second.into_kept().into_values().eq([keys_of("c", "0").subscribed]));
}
