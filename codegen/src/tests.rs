#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::PathBuf;

use protox::prost_reflect::DescriptorPool;

use super::*;
use crate::sources::Sources;

struct Folder(PathBuf);

impl Folder {
    fn with(test: &str, files: &[(&str, &str)]) -> Self {
        let folder = std::env::temp_dir().join(format!("gristmill-build-{}-{test}", std::process::id()));
        for (name, text) in files {
            fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
            fs::write(folder.join(name), text).unwrap();
        }
        Self(folder)
    }

    fn read(&self, files: &[&str], includes: &[&str]) -> Result<Sources, Error> {
        let paths = |names: &[&str]| names.iter().map(|name| self.0.join(name)).collect::<Vec<_>>();
        Sources::read(&paths(files), &paths(includes))
    }

    /// Returns the warnings.
    fn compile(&self, builder: Builder, files: &[&str]) -> Result<String, Error> {
        Ok(builder.out_dir(&self.0).generate(&self.read(files, &[])?)?.join("\n"))
    }

    fn code(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in: {text}");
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
    let folder = Folder::with("trait", &[("shop.proto", shop), ("money.proto", money)]);
    folder.compile(Builder::new(), &["shop.proto", "money.proto"]).unwrap();
    let code = folder.code("shop.rs");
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
}

#[test]
fn streaming_methods_are_skipped() {
    let prices = "message A {} service Prices { rpc Watch(A) returns (stream A); }";
    let shop = "import 'prices.proto'; service Shop { rpc Buy(A) returns (A); rpc Fill(stream A) returns (A); }";
    let folder = Folder::with("streams", &[("prices.proto", prices), ("shop.proto", shop)]);
    let warnings = folder.compile(Builder::new(), &["shop.proto"]).unwrap();
    assert_has(&warnings, "Prices.Watch is skipped");
    assert_has(&warnings, r#".stream("Prices.Watch")"#);
    assert_has(&warnings, "Shop.Fill is skipped, because grains do not support client streaming");
    assert_has(&folder.code("_.rs"), r#"("Buy", "buy", false)"#);
    assert!(!folder.code("_.rs").contains("fill") && !folder.code("_.rs").contains("watch"));

    grains::reject_streaming_only(&folder.read(&["prices.proto", "shop.proto"], &[]).unwrap()).unwrap();
    let text = "Prices.Watch is a streaming method: enable server streaming with `gristmill_build::Builder::stream`";
    assert_has(&compile(&[folder.0.join("prices.proto")]).unwrap_err().to_string(), text);
}

const STREAMS: &str = "message A {} service S {
    rpc Get(A) returns (A); rpc Watch(A) returns (stream A); rpc List(A) returns (stream A);
    rpc Fill(stream A) returns (A); rpc Chat(stream A) returns (stream A);
}";

#[test]
fn chosen_methods_return_a_stream() {
    let folder = Folder::with("chosen-streams", &[("a.proto", STREAMS)]);
    for (name, streams, skipped) in [("S.Watch", 1, 3), (".S", 2, 2)] {
        let warnings = folder.compile(Builder::new().stream(name).turn("S"), &["a.proto"]).unwrap();
        let code = folder.code("_.rs");
        assert_eq!(code.matches("impl ::gristmill::generated::Stream").count(), streams, "{code}");
        assert_eq!(code.matches("&::gristmill::Turn").count(), 1, "{code}");
        assert_eq!(warnings.matches("is skipped").count(), skipped, "{warnings}");
    }
}

#[test]
fn options_that_do_not_fit_a_method_are_errors() {
    let folder = Folder::with("wrong-streams", &[("a.proto", STREAMS)]);
    for (builder, expected) in [
        (Builder::new().stream("S.Fill"), "S.Fill uses client streaming, which grains do not support: send each"),
        (Builder::new().stream("S.Chat"), "S.Chat uses client streaming"),
        (Builder::new().stream("S.Get"), "S.Get does not return a stream"),
        (Builder::new().stream("S.Other"), "build.rs names `S.Other`"),
        (Builder::new().stream("S").turn("S.Watch"), "S.Watch is a streaming method, which cannot be a transaction"),
    ] {
        assert_has(&folder.compile(builder, &["a.proto"]).unwrap_err().to_string(), expected);
    }
}

#[test]
fn equal_kinds_warn_until_one_is_named() {
    let folder =
        Folder::with("kinds", &[("1/a.proto", "package v1; service S {}"), ("2/a.proto", "package v2; service S {}")]);
    assert_eq!(folder.compile(Builder::new().kind("v2.S", "t"), &["1/a.proto", "2/a.proto"]).unwrap(), "");
    let warning = folder.compile(Builder::new(), &["2/a.proto"]).unwrap();
    assert_has(&warning, "v1.S and v2.S both have the kind `s`");
    assert_has(&warning, r#".kind("v2.S", "v2_s")"#);
}

#[test]
fn a_replaced_package_warns() {
    let folder =
        Folder::with("twice", &[("a.proto", "package p; message A {}"), ("b.proto", "package p; message B {}")]);
    assert_eq!(folder.compile(Builder::new(), &["a.proto"]).unwrap(), "");
    assert_has(&folder.compile(Builder::new(), &["b.proto"]).unwrap(), "p.rs is overwritten, which drops p.A");
}

#[test]
fn imports_are_found_and_watched() {
    let files = [("own/p/a.proto", "import 'p/b.proto';"), ("own/p/b.proto", "message B {}"), ("root/p/b.proto", "")];
    let folder = Folder::with("imports", &files);
    let [a, b, other] = files.map(|(name, _)| folder.0.join(name));
    assert_eq!(folder.read(&["own/p/b.proto", "own/p/a.proto"], &[]).unwrap().paths, [a.clone(), b]);
    assert_eq!(folder.read(&["own/p/a.proto"], &["root", "own"]).unwrap().paths, [a, other]);
}

#[test]
fn the_package_is_watched_without_nested_ones() {
    let is_watched = |name| cargo::package_entries().iter().any(|path| path.ends_with(name));
    assert!(is_watched("src") && !is_watched("cases") && !is_watched("target"));
}

#[test]
fn imports_with_the_same_name_may_differ() {
    for (common, other, read) in [("message C {}", "C", 3), ("message D {}", "D", 4)] {
        let b = format!("import 'c.proto'; message B {{ optional {other} c = 1; }}");
        let files = [
            ("1/a.proto", "import 'c.proto';"),
            ("1/c.proto", "message C {}"),
            ("2/b.proto", &b),
            ("2/c.proto", common),
        ];
        assert_eq!(Folder::with("common", &files).read(&["1/a.proto", "2/b.proto"], &[]).unwrap().paths.len(), read);
    }
}

#[test]
fn files_from_windows_are_read() {
    let b = "\u{feff}import 'c.proto';\r\n// One.\r\n// Two.\r\nmessage B {}\r\n";
    let folder = Folder::with("windows", &[("a.proto", "\u{feff}import 'b.proto';"), ("b.proto", b)]);
    let utf16: Vec<_> = "\u{feff}message C {}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(folder.0.join("c.proto"), utf16).unwrap();
    folder.compile(Builder::new(), &["a.proto"]).unwrap();
    assert_has(&folder.code("_.rs"), "/// One.\n/// Two.\n");
}

#[test]
fn cr_line_ends_are_read_and_mixed_ones_are_reported() {
    let mixed = "message B {}\n// Two.\rmessage C {}\n";
    let folder = Folder::with("cr", &[("a.proto", "// One.\rmessage A {}\r\n"), ("b.proto", mixed)]);
    assert!(!folder.compile(Builder::new(), &["a.proto"]).unwrap().contains("carriage return"));
    assert_has(&folder.code("_.rs"), "pub struct A");
    assert_has(&folder.compile(Builder::new(), &["b.proto"]).unwrap(), "b.proto:2: a comment continues after");
}

#[test]
fn comments_keep_their_text() {
    let folder = Folder::with("comments", &[("a.proto", "// See [B], `[c]`:\n//\n//     {\"a\": [1]}\nmessage A {}")]);
    folder.compile(Builder::new(), &["a.proto"]).unwrap();
    assert_has(&folder.code("_.rs"), "/// See \\[B\\], `[c]`:\n/// \n/// ```text\n///     {\"a\": [1]}\n/// ```\n");
}

#[test]
fn options_of_protoactor_go_are_kept() {
    let text = "import 'protobuf/protoc-gen-go-grain/options/options.proto'; message A {}
        service S { rpc Ask(A) returns (A) { option (options.method_options).reenterable = true; } }";
    let folder = Folder::with("options", &[("a.proto", text)]);
    assert_has(&folder.compile(Builder::new(), &["a.proto"]).unwrap(), "S.Ask is `reenterable`");
    let pool = DescriptorPool::decode(&*folder.read(&["a.proto"], &[]).unwrap().encoded).unwrap();
    assert_eq!(pool.services().next().unwrap().methods().next().unwrap().options().extensions().count(), 1);
}

#[test]
fn chosen_methods_take_a_turn() {
    let text = "message A {} service S { rpc Put(A) returns (A); rpc Get(A) returns (A); }";
    let folder = Folder::with("turns", &[("a.proto", text)]);
    for (name, turns) in [("S.Put", 1), ("S", 2)] {
        folder.compile(Builder::new().turn(name), &["a.proto"]).unwrap();
        assert_eq!(folder.code("_.rs").matches("&::gristmill::Turn").count(), turns);
    }
}

#[test]
fn errors_say_what_to_do() {
    let refusal = |builder, text| {
        format!("{:?}", Folder::with("errors", &[("a.proto", text)]).compile(builder, &["a.proto"]).unwrap_err())
    };
    for (text, expected) in [
        ("import 'x/y.proto';", "a.proto: import 'x/y.proto' not found: correct the path, or add its import root"),
        ("import 'a.proto';", "a.proto -> a.proto"),
        ("\nmessage {", "a.proto:2:9: "),
        ("\nmessage A { optional B b = 1; }", "a.proto:2:22: "),
        ("enum E { E_A = 0; A = 1; }", "rename it in the file"),
        ("edition = '2023'; option features.message_encoding = DELIMITED;", "write this file as proto2"),
        ("message A {} service S { rpc ID(A) returns (A); rpc Id(A) returns (A); }", "both `id` in Rust: rename"),
    ] {
        assert_has(&refusal(Builder::new(), text), expected);
    }
    assert_has(&refusal(Builder::new().kind("S", "s"), "package p; service S {}"), "use one of [p.S]");
    assert_has(&refusal(Builder::new().turn("S.Put"), "service S {}"), "build.rs names `S.Put`");
    assert_has(&format!("{:?}", compile(&["none.proto"]).unwrap_err()), "'none.proto' not found");
}

#[test]
fn ambiguous_imports_and_missing_roots_warn() {
    let files =
        [("a/a.proto", ""), ("a/c.proto", "message C {}"), ("b/b.proto", "import 'c.proto';"), ("b/c.proto", "")];
    let folder = Folder::with("doubtful", &files);
    assert!(folder.read(&["a/a.proto", "b/b.proto"], &[]).unwrap().warnings[0].contains("and not"));
    assert!(folder.read(&["a/a.proto"], &["none"]).unwrap().warnings[0].contains("is not a directory"));
}
