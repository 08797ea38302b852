//! `#[grain(contract)]` and `assert_contract`, on successive versions of one grain.

use std::panic::catch_unwind;
use std::time::SystemTime;

use gristmill::calls::MetadataKey;
use gristmill::query::Index;
use gristmill::{CallError, Collection, Turn, View};
use gristmill_testkit::{ContractCheck, assert_contract};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Version 3 is [`released::Chat`], and version 2 is the same as 0.1.2 has recorded it. Version 1 had no `title` and no
/// `rename`. The file also pins the format.
const FILE: &str = "tests/cluster/contract.json";

macro_rules! data {
    ($($item:item)*) => { $(#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)] $item)* };
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize, JsonSchema)]
enum Refused {
    #[error("the chat is closed")]
    Closed,
}

mod released {
    use super::*;

    data! {
        pub(super) struct Chat { lines: Vec<Line>, title: Option<String> }
        pub(super) struct Line { role: Role, text: String }
        pub(super) enum Role { #[default] User, Assistant }
    }

    #[gristmill::grain(contract, name_type = Uuid)]
    impl Chat {
        const ARCHIVE: Collection<SystemTime, Line> = Collection::new("archive");
        const LENGTH: Index<ChatClient, Self, u32> = Index::new("length", |chat| chat.lines.len().try_into().ok());

        fn say(&mut self, _turn: &Turn<Self>, line: Line, _urgent: bool) -> Result<(), Refused> {
            self.lines.push(line);
            Ok(())
        }

        #[call(name = "rename")]
        fn set_title(&mut self, title: String) {
            self.title = Some(title);
        }

        async fn archive(&self, view: &View<Self>) -> Result<Vec<(SystemTime, Line)>, CallError> {
            Self::ARCHIVE.ascending(view, .., 10).await
        }

        #[call(prost = "count")]
        fn count_prost(&self) -> u64 {
            self.lines.len() as u64
        }

        #[cfg(false)]
        fn disabled(&self, argument: Undefined) {}
    }
}

/// The first of the two upgrades that add a variant, together with changes that need only one.
mod compatible {
    use super::*;

    data! {
        pub(super) struct Talk { lines: Vec<Line>, #[serde(rename = "title")] topic: Option<String>, pins: Option<u8> }
        pub(super) struct Line { role: Role, text: String }
        pub(super) enum Role { #[default] User, Assistant, Tool }
    }

    #[gristmill::grain(contract, kind = "chat", name_type = Uuid, schema = 1, reads_schema = 2)]
    impl Talk {
        const ARCHIVE: Collection<SystemTime, Line> = Collection::new("archive");

        fn say(&mut self, _line: Line, _urgent: bool, _language: Option<String>) -> Result<(), CallError<Refused>> {
            Err(Refused::Closed.into())
        }

        fn rename(&mut self, title: String) {
            self.topic = Some(title);
        }

        fn archive(&self) -> Vec<(SystemTime, Line)> {
            Vec::new()
        }

        fn all(&self) -> Self {
            self.clone()
        }
    }
}

mod broken {
    use super::compatible::Line;
    use super::*;

    data! {
        pub(super) struct Chat { lines: Vec<Line>, title: Option<String> }
    }

    #[gristmill::grain(contract, kind = "talk", name_type = u64)]
    impl Chat {
        const ARCHIVE: Collection<u64, String> = Collection::new("archive");
        const LENGTH: Index<ChatClient, Self, u64> = Index::new("length", |chat| Some(chat.lines.len() as u64));

        fn say(&mut self, line: Line) {
            self.lines.push(line);
        }
    }
}

#[derive(Clone, Default)]
struct Cache(u64);

#[gristmill::grain(contract, memory)]
impl Cache {
    fn get(&self) -> u64 {
        self.0
    }
}

fn failure(check: fn()) -> String {
    assert!(std::env::var_os("GRISTMILL_CONTRACT").is_none(), "this version must not be recorded");
    *catch_unwind(check).unwrap_err().downcast().unwrap()
}

#[test]
fn the_recorded_version_passes() {
    assert_contract::<released::Chat>(FILE);
    ContractCheck::of::<released::Chat>().assert(FILE);
}

#[test]
fn a_declaration_of_the_test_asks_to_be_recorded() {
    const USER: MetadataKey<String> = MetadataKey::new("user");
    let message = failure(|| ContractCheck::of::<released::Chat>().metadata(USER).assert(FILE));
    assert!(message.starts_with("`Chat` has a compatible change that is not recorded"), "{message}");
}

#[test]
fn a_compatible_version_asks_to_be_recorded() {
    let message = failure(|| assert_contract::<compatible::Talk>(FILE));
    assert!(message.starts_with("`Talk` has a compatible change that is not recorded"), "{message}");
    assert!(message.contains("GRISTMILL_CONTRACT=record cargo test"), "{message}");
}

#[test]
fn a_missing_file_asks_to_be_recorded() {
    let message = failure(|| assert_contract::<Cache>("tests/cluster/missing.json"));
    assert!(message.starts_with("`Cache` is not recorded in tests/cluster/missing.json"), "{message}");
}

#[test]
fn each_break_is_reported_with_its_path() {
    let message = failure(|| assert_contract::<broken::Chat>(FILE));
    let paths: Vec<_> = message.lines().filter_map(|line| line.strip_prefix("- ")?.split(" (version").next()).collect();
    let expected = [
        "Chat",
        "Chat.name()",
        "Chat[archive]{key}",
        "Chat[archive]",
        "Chat::rename",
        "Chat::say(urgent)",
        "Chat.lines[].role",
        "Chat[archive]",
        "Chat index \"length\"",
        "Chat::archive",
        "Chat::say.refusal",
    ];
    assert_eq!(paths, expected, "{message}");
    assert!(message.contains(&format!("GRISTMILL_CONTRACT=accept:{FILE} cargo test")), "{message}");
}
