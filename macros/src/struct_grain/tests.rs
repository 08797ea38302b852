use syn::{ImplItem, Item};

use super::*;

const ACCOUNT: &str = r#"
    impl Account {
        const RICH: Index<AccountClient, Self, u64> = Index::new("rich", |account| Some(account.cents));

        /// Pays another account.
        pub fn pay(&mut self, turn: &Turn<Self>, to: String, cents: u64) -> Result<u64, Declined> {}
        #[call(name = "get")]
        pub(crate) fn balance(&self) -> u64 {}
        async fn convert(&self, rates: &dyn Rates, _old: Option<Self>) -> Result<u64, CallError> {}
        fn watch(&self, view: &View<Self>) -> impl Stream<Item = Result<u64, Declined>> {}
        #[call(self_only)]
        async fn settle(job: &Job<Self>, cents: u64) {}
        #[call(prost = "pay")]
        fn pay_prost(&mut self, payment: Payment) {}
        #[call(on_deactivate, write_behind)]
        pub fn close(&mut self, reason: DeactivationReason) {}
    }
"#;

#[test]
fn generated_code_matches_the_golden_file() {
    let expanded = prettyplease::unparse(&syn::parse2(expanded("reads_prost = Balance", ACCOUNT, true)).unwrap());
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/struct_grain/account.rs.txt");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(file, &expanded).unwrap();
    }
    assert_eq!(expanded, std::fs::read_to_string(file).unwrap(), "run with BLESS=1 to update the file");
}

// Any other would collide with a method of an existing program.
#[test]
fn a_client_has_only_new_and_the_methods_of_the_user() {
    assert_eq!(inherent_items(expanded("", ACCOUNT, true)), ["new", "pay", "balance", "convert", "watch", "settle"]);
}

#[test]
fn the_client_of_a_trait_never_gains_a_method() {
    let item = "trait Account { async fn get(&self) -> Result<i64, GrainError>; }".parse().unwrap();
    let expanded = crate::grain::expand(TokenStream::new(), item).unwrap();
    assert_eq!(inherent_items(expanded), ["new", "deadline", "idempotent", "grain", "get"]);
}

#[test]
fn a_missing_feature_is_the_only_error() {
    let expected = "Account: the grain `Account` needs the feature `serde`: cargo add gristmill --features serde";
    assert_eq!(errors(expanded("", ACCOUNT, false)), [expected]);
}

// `checks/integration/tests/structs/compiler.rs` checks the common mistakes with the compiler.
#[test]
fn errors_point_at_the_mistake() {
    let check = |options, item: &str, expected| {
        let errors = errors(expanded(options, item, true));
        assert!(matches!(&*errors, [error] if error.starts_with(expected)), "{errors:?} instead of {expected:?}");
    };
    for (options, expected) in [
        ("name = u64", "name: #[grain] takes `kind = \"name\"`"),
        ("memory, memory", "memory: `memory` is set twice"),
        ("memory, schema = 2", "schema: a `memory` grain stores no state: remove `schema`"),
        ("movable", "movable: a stored state already survives a move: remove `movable`, or add `memory`"),
        ("schema = 0", "0: a schema is 1 or more"),
        ("schema = 2, reads_schema = 1", "reads_schema: `reads_schema` must be at least `schema`"),
        ("reads_prost = A, writes_prost = A", "writes_prost: `writes_prost` also reads prost"),
    ] {
        check(options, "impl T {}", expected);
    }
    check("", "impl Clone for T {}", "T: put #[grain] on `impl T`");
    check("", "impl<V> T<V> {}", "T: `T<V>` cannot be a grain");
    check("memory", "impl T { #[call(write_behind)] fn a(&mut self) {} }", "a: `T` stores nothing");
    check("", "impl T { #[call(write_behind)] fn a(&self) {} }", "a: only a method with `&mut self`");
    check("singleton", "impl T {}", "singleton: this is a setting of the kind: use `Kind::singleton`");
    check("write_behind", "impl T {}", "write_behind: put `#[call(write_behind)]` on each such method");
    check("", "impl T { #[call(write_behind = 1)] fn a(&mut self) {} }", "write_behind: `write_behind` takes no value");
    check("memory", "impl T { const A: Collection<u8, u8> = a(); }", "A: `T` stores nothing");
    for (items, expected) in [
        ("methods!();", "methods: #[grain] cannot see the methods"),
        ("fn new(&mut self) {}", "new: `new` is the constructor of the client"),
        ("fn get<V>(&self) {}", "<: `get` is a call, which cannot be generic"),
        ("fn get(&self, a: u8, _a: u8) {}", "_a: two arguments would be sent as `a`"),
        ("pub fn get(&self, (a, b): Pair) {}", "(a, b): an argument is sent under its name: write `name: Pair`"),
        ("fn get(&self, a: &u64) {}", "&: `&u64` cannot be sent to a grain: write `u64`"),
        ("fn get(&self, a: &mut Db) {}", "&: all grains share the host's value: write `&Db`"),
        ("fn get(&self, a: &impl Db) {}", "&: a call cannot be generic"),
        ("fn get(&self, a: &Db, b: &Bid) {}", "Bid: the host provides one value by reference, here a `Db`"),
        ("fn a(&self) {} #[call(name = \"a\")] fn b(&self) {}", "b: two methods have the name `a`"),
        ("#[call(name = \"1\")] fn get(&self) {}", "\"1\": the name of a method begins with a letter"),
        ("#[call(on_activate)] fn a(&self) {}", "a: `on_activate` is a change, so `a` takes `&mut self`"),
        ("#[call(on_activate)] fn a(&mut self, b: u8) {}", "u8: `on_activate` has no caller, so it takes only"),
        ("#[call(on_activate)] fn a(&mut self) -> u8 {}", "a: `on_activate` has no caller, so it returns `()`"),
        ("#[call(on_deactivate)] fn a(&mut self, b: u8) {}", "u8: `on_deactivate` takes only the turn"),
        ("#[call(on_activate, on_deactivate)] fn a(&mut self) {}", "on_deactivate: a method is either"),
        ("#[call(self_only, on_activate)] fn a(&mut self) {}", "on_activate: `on_activate` has no caller, so its"),
        ("#[call(on_activate)] fn a(&mut self) {} #[call(on_activate)] fn b(&mut self) {}", "b: a grain has one"),
        ("#[call(once)] fn get(&self) {}", "once: expected either `name"),
        ("#[call(prost = \"a\")] fn get(&self, a: A, b: B) {}", "b: a method with `#[call(prost)]` takes at most one"),
    ] {
        check("", &format!("impl T {{ {items} }}"), expected);
    }
}

fn expanded(options: &str, item: &str, has_serde: bool) -> TokenStream {
    expand(options.parse().unwrap(), syn::parse_str(item).unwrap(), has_serde)
}

/// The names in all inherent `impl` blocks of `AccountClient`.
fn inherent_items(expanded: TokenStream) -> Vec<String> {
    let items = syn::parse2::<syn::File>(expanded).unwrap().items.into_iter().flat_map(|item| match item {
        Item::Impl(block) if block.trait_.is_none() && text(&block.self_ty) == "AccountClient" => block.items,
        _ => Vec::new(),
    });
    let name = |item| match item {
        ImplItem::Fn(method) => method.sig.ident.to_string(),
        other => other.to_token_stream().to_string(),
    };
    items.map(name).collect()
}

/// Each `compile_error!` as its first token and its message.
fn errors(expanded: TokenStream) -> Vec<String> {
    use proc_macro2::TokenTree::{Group, Ident};
    let mut found = Vec::new();
    let mut token = None;
    for tree in expanded {
        match tree {
            Ident(name) if name == "compile_error" => token = name.span().source_text(),
            Group(group) => match token.take() {
                Some(at) => {
                    found.push(format!("{at}: {}", syn::parse2::<syn::LitStr>(group.stream()).unwrap().value()))
                }
                None => found.extend(errors(group.stream())),
            },
            _ => {}
        }
    }
    found
}
