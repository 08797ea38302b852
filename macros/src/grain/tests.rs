use super::*;

const ACCOUNT: &str = r#"
    /// An account of the shop.
    pub trait Account {
        /// Adds to the balance and returns it.
        async fn deposit(&mut self, cents: i64, context: &GrainContext) -> Result<i64, GrainError>;
        #[call(idempotent)]
        async fn balance(&self) -> Result<i64, GrainError>;
        #[call(one_way)]
        async fn rename(&mut self, name: String);
        async fn watch(&self) -> Result<impl Stream<Item = Result<i64, GrainError>>, GrainError>;
    }
"#;

#[test]
fn generated_code_matches_the_golden_file() {
    let expanded = expand(TokenStream::new(), ACCOUNT.parse().unwrap()).unwrap();
    let expanded = prettyplease::unparse(&syn::parse2(expanded).unwrap());
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/grain/account.rs.txt");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(file, &expanded).unwrap();
    }
    assert_eq!(expanded, std::fs::read_to_string(file).unwrap(), "run with BLESS=1 to update the file");
}

#[test]
fn a_kind_may_have_another_name() {
    let name = |arguments: &str, name: &str| {
        let item = format!("trait {name} {{}}").parse().unwrap();
        expand(arguments.parse().unwrap(), item).unwrap().to_string()
    };
    assert!(name("", "ShoppingCart").contains(r#"(("shopping_cart" , name))"#));
    assert!(name(r#""shop.cart""#, "ShoppingCart").contains(r#"(("shop.cart" , name))"#));
    assert_eq!(name(r#"kind = "shop.cart""#, "Cart"), name(r#""shop.cart""#, "Cart"));
    assert!(name(r#""cart", client = Shopper"#, "Cart").contains("struct Shopper"));
}

#[test]
fn future_has_the_span_of_the_return_type() {
    let call = Call::parse(syn::parse_str("async fn get(&self) -> Result<i64, GrainError>;").unwrap()).unwrap();
    let future = call.declaration().into_iter().find(|token| token.to_string() == "Output").unwrap();
    assert_eq!(future.span().source_text().unwrap(), "Result<i64, GrainError>");
}

#[test]
fn errors_point_at_the_mistake() {
    let refused = |arguments: &str, item: &str| {
        let error = expand(arguments.parse().unwrap(), item.parse().unwrap()).unwrap_err();
        format!("{}: {error}", error.span().source_text().unwrap())
    };
    let trait_with = |method: &str| refused("", &format!("trait T {{ {method} }}"));
    let errors = [
        refused("", "fn account() {}"),
        refused("kind", "trait Account {}"),
        refused("", "trait Account<T> {}"),
        trait_with("const LIMIT: u32;"),
        trait_with("fn get(&self) -> Result<i64, GrainError>;"),
        trait_with("async fn get() -> Result<i64, GrainError>;"),
        trait_with("async fn get(self) -> Result<i64, GrainError>;"),
        trait_with("async fn get(&self) -> Result<i64, GrainError> { Ok(1) }"),
        trait_with("async fn get(&self, a: i64, b: i64) -> Result<i64, GrainError>;"),
        trait_with("async fn get(&self, (a, b): Pair) -> Result<i64, GrainError>;"),
        trait_with("async fn get(&self) -> i64;"),
        trait_with("async fn get(&self) -> Result<i64, String>;"),
        trait_with("async fn get(&self);"),
        trait_with("#[call(one_way)] async fn get(&self) -> Result<i64, GrainError>;"),
        trait_with("#[call(once)] async fn get(&self) -> Result<i64, GrainError>;"),
        trait_with("#[call(idempotent, one_way)] async fn get(&self);"),
        trait_with("async fn kind(&self) -> Result<i64, GrainError>;"),
        trait_with("async fn get(&self) -> Result<impl Stream<Item = i64>, GrainError>;"),
        trait_with("async fn get(&self) -> Result<impl Iterator<Item = Result<i64>>, GrainError>;"),
        trait_with("async fn get(&self, turn: &Turn) -> Result<impl Stream<Item = Result<i64>>>;"),
    ];
    let expected = [
        "fn: put #[grain] on the `impl` block of the struct, or on a trait",
        "kind: the kind name must be a string literal, as in #[grain(\"account\")]",
        "<T>: a grain trait cannot have generic parameters",
        "const LIMIT: u32;: a grain trait can only contain async methods",
        "fn: a grain method must be an `async fn`",
        "get: a grain method must take `&mut self` or `&self`",
        "get: a grain method must take `&mut self` or `&self`",
        "{ Ok(1) }: a grain method cannot have a default body: move it to the `impl`",
        "b: i64: a grain method takes at most one message: combine the parameters in a struct",
        "(a, b): the message parameter must be an identifier, not a pattern",
        "i64: a grain method must return `Result<T, GrainError>`",
        "Result<i64, String>: a grain method must return `Result<T, GrainError>`",
        "get: a grain method must return `Result<T, GrainError>`, unless it is `#[call(one_way)]`",
        "Result<i64, GrainError>: a one-way method cannot have a return type: its callers do not wait",
        "once: expected `idempotent` or `one_way`",
        "one_way: a method cannot be both `idempotent` and `one_way`",
        "kind: `kind` is reserved by #[grain]: rename the method",
        "impl Stream<Item = i64>: a stream must be an `impl Stream<Item = Result<T, GrainError>>`",
        "impl Iterator<Item = Result<i64>>: a stream must be an `impl Stream<Item = Result<T, GrainError>>`",
        "turn: &Turn: a streaming method is not a transaction: take a `&GrainContext`",
    ];
    assert_eq!(errors, expected.map(String::from));
}
