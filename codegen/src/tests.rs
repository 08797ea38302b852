#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::PathBuf;

use super::*;

fn compiled(test: &str, files: &[(&str, &str)]) -> (PathBuf, Result<(), Error>) {
    let directory = std::env::temp_dir().join(format!("gristmill-build-{}-{test}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let paths = files.iter().map(|(name, text)| {
        let path = directory.join(name);
        fs::write(&path, text).unwrap();
        path
    });
    let paths: Vec<_> = paths.collect();
    let result = Builder::new().out_dir(&directory).compile(&paths);
    (directory, result)
}

#[test]
fn a_service_becomes_a_trait() {
    let shop = r#"
        syntax = "proto3";
        package shop;
        import "money.proto";
        import "google/protobuf/empty.proto";

        // An account of the shop.
        service Account {
          // Adds to the balance and returns it.
          rpc Deposit(money.Amount) returns (Balance);
          rpc Read(google.protobuf.Empty) returns (Balance) { option idempotency_level = NO_SIDE_EFFECTS; }
          rpc Close(Balance) returns (google.protobuf.Empty);
        }
        message Balance { int64 cents = 1; }
    "#;
    let money = r#"syntax = "proto3"; package money; message Amount { int64 cents = 1; }"#;
    let (directory, result) = compiled("trait", &[("shop.proto", shop), ("money.proto", money)]);
    result.unwrap();
    let code = fs::read_to_string(directory.join("shop.rs")).unwrap();
    let expected = "/// An account of the shop.
#[allow(dead_code, clippy::wrong_self_convention)]
#[::gristmill::grain]
pub trait Account {
    /// Adds to the balance and returns it.
    async fn deposit(
        &mut self,
        message: super::money::Amount,
        context: &::gristmill::GrainContext,
    ) -> ::core::result::Result<Balance, ::gristmill::GrainError>;
    #[call(idempotent)]
    async fn read(
        &mut self,
        context: &::gristmill::GrainContext,
    ) -> ::core::result::Result<Balance, ::gristmill::GrainError>;
    async fn close(
        &mut self,
        message: Balance,
        context: &::gristmill::GrainContext,
    ) -> ::core::result::Result<(), ::gristmill::GrainError>;
}
";
    assert!(code.contains(expected), "{code}");
    fs::remove_dir_all(directory).unwrap();
}

#[test]
fn errors_name_the_mistake() {
    let stream = r#"syntax = "proto3"; message A {} service Prices { rpc Watch(A) returns (stream A); }"#;
    let (directory, result) = compiled("error", &[("stream.proto", stream)]);
    let text = "Prices.Watch streams, which grains cannot do: use a topic, or several calls";
    result.unwrap();
    assert_eq!(compile(&[directory.join("stream.proto")]).unwrap_err().to_string(), text);
    assert!(compile(&[directory.join("none.proto")]).unwrap_err().to_string().contains("none.proto"));
    fs::remove_dir_all(directory).unwrap();
}
