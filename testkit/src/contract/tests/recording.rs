//! When the file is written, and what it may contain.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::*;
use crate::contract::{Describer, is_unchanged_since_0_1_2, verify};

types! {
    struct Second { x: u8, y: Option<u8> }
    struct Broken { x: String }
    struct Later { x: String, z: Option<bool> }
}

/// The path of a contract file in a folder that does not exist yet.
pub(super) struct Scratch(pub(super) PathBuf);

impl Scratch {
    pub(super) fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("gristmill-contract-{}-{name}/g.json", std::process::id())))
    }

    fn verify<T: Described>(&self, setting: &str) -> Result<(), String> {
        verify("G", describe::<Stored<T>>(), &self.0, setting)
    }

    pub(super) fn text(&self) -> String {
        fs::read_to_string(&self.0).unwrap()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(self.0.parent().unwrap()));
    }
}

#[test]
fn a_compatible_version_is_recorded_on_request() {
    let file = Scratch::new("compatible");
    assert!(file.verify::<Of<u8>>("").unwrap_err().contains("GRISTMILL_CONTRACT=record cargo test"));
    assert!(!file.0.exists());
    file.verify::<Of<u8>>("record").unwrap();
    file.verify::<Of<u8>>("").unwrap();

    assert!(file.verify::<Second>("").unwrap_err().contains("has a compatible change"));
    file.verify::<Second>("record").unwrap();
    file.verify::<Second>("record").unwrap();
    assert_eq!(file::parse(file.text()).unwrap().iter().map(|record| record.number).collect::<Vec<_>>(), [2, 1]);
}

#[test]
fn a_break_is_recorded_only_if_its_file_is_named() {
    let file = Scratch::new("break");
    file.verify::<Of<u8>>("record").unwrap();
    let before = file.text();
    for setting in ["", "record", "accept:other.json"] {
        assert!(file.verify::<Broken>(setting).unwrap_err().contains("G.x (version 1): "));
    }
    assert!(file.verify::<Broken>("accept").unwrap_err().contains("must be `record` or"));
    assert_eq!(file.text(), before);

    file.verify::<Broken>(&format!("accept:{}", file.0.display())).unwrap();
    assert!(file.text().contains("G.x: the recorded version writes u8, but this code reads string"));
    file.verify::<Later>("record").unwrap();
    assert!(file.verify::<Of<bool>>("record").is_err());
}

#[test]
fn deleting_the_oldest_entry_retires_its_version() {
    types! { struct Defaulted { x: u8, #[serde(default)] y: u8 } struct Required { x: u8, y: u8 } }
    let file = Scratch::new("retire");
    file.verify::<Of<u8>>("record").unwrap();
    file.verify::<Defaulted>("record").unwrap();
    assert!(file.verify::<Required>("record").is_err());

    let mut json: serde_json::Value = serde_json::from_str(&file.text()).unwrap();
    json["previous"].as_array_mut().unwrap().pop().unwrap();
    fs::write(&file.0, json.to_string()).unwrap();
    file.verify::<Required>("record").unwrap();
}

#[test]
fn a_bom_and_crlf_are_read_and_damage_is_reported() {
    let file = Scratch::new("encoding");
    file.verify::<Second>("record").unwrap();
    let text = file.text();
    fs::write(&file.0, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    file.verify::<Second>("").unwrap();
    fs::write(&file.0, file.text().encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    file.verify::<Second>("").unwrap();

    let newer = text.replace(r#""format": 1"#, r#""format": 2"#);
    for damaged in [String::new(), "[]".into(), format!("<<<<<<< HEAD\n{text}"), text.replace("u8", "v8"), newer] {
        fs::write(&file.0, &damaged).unwrap();
        assert!(file.verify::<Second>("record").unwrap_err().contains("is not a valid contract file"));
        assert_eq!(file.text(), damaged);
    }
}

#[test]
fn documentation_and_unused_defaults_need_no_new_version() {
    let plain = {
        types! { struct State { #[serde(default)] x: u64, role: Role } enum Role { A, B } }
        describe::<Stored<State>>()
    };
    types! {
        /// Text.
        struct State { /** Text. */ role: Role, #[serde(default = "process_id")] x: u64 }
        enum Role { /** Text. */ A, B }
    }
    fn process_id() -> u64 {
        std::process::id().into()
    }
    let file = Scratch::new("documentation");
    verify("G", plain, &file.0, "record").unwrap();
    file.verify::<State>("").unwrap();
}

#[test]
fn a_default_that_old_states_need_must_not_change() {
    static DEFAULT: AtomicU64 = AtomicU64::new(1);
    fn from_environment() -> u64 {
        DEFAULT.load(Relaxed)
    }
    types! { struct State { x: u8, #[serde(default = "from_environment")] y: u64 } }
    let file = Scratch::new("default");
    file.verify::<Of<u8>>("record").unwrap();
    file.verify::<State>("record").unwrap();
    DEFAULT.store(2, Relaxed);
    assert!(file.verify::<State>("").unwrap_err().contains("G.y (version 1): the default has changed"));

    file.verify::<State>(&format!("accept:{}", file.0.display())).unwrap();
    DEFAULT.store(3, Relaxed);
    file.verify::<State>("").unwrap();
}

#[test]
fn the_file_lists_what_is_not_covered() {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    fn next() -> u64 {
        NEXT.fetch_add(1, Relaxed)
    }
    fn seconds() -> u64 {
        std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()
    }
    types! {
        struct State {
            any: serde_json::Value,
            #[serde(default = "next")] id: u64,
            #[serde(default = "seconds")] created: u64,
            peers: Vec<std::net::SocketAddr>,
        }
    }
    let file = Scratch::new("coverage");
    file.verify::<State>("record").unwrap();
    for gap in ["Self.any: its schema", "Self.id: its default", "Self.created: its default", "Self.peers[]: its", "SQL"]
    {
        assert!(file.text().contains(gap), "{gap} is not in {}", file.text());
    }
}

#[test]
fn a_file_of_0_1_2_passes_until_it_is_recorded_again() {
    let file = Scratch::new("released");
    verify("G", Describer::of::<Stored<Second>>(None).version, &file.0, "record").unwrap();
    assert!(is_unchanged_since_0_1_2::<Stored<Second>>(&file.0, ""));
    assert!(!is_unchanged_since_0_1_2::<Stored<Broken>>(&file.0, ""));
    assert!(!is_unchanged_since_0_1_2::<Stored<Second>>(&file.0, "record"));
    file.verify::<Second>("record").unwrap();
    assert!(file.text().contains("defaults"));
}
