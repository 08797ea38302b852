use super::steps_of;

/// The methods of the atomic steps in the body of a job.
fn parts(body: &str) -> Vec<String> {
    let item = syn::parse_str(&format!("async fn work(job: &Job<Self>) {{ {body} }}")).unwrap();
    steps_of(&item).into_iter().filter_map(|step| step.parts).flatten().collect()
}

#[test]
fn parts_do_not_depend_on_how_they_are_written() {
    for setup in [
        "let p = (a.pay(1), Client::new(job, name.clone()).add(x.len()));",
        "let p = [a.pay(1).deadline(T).with(K, 1), b.add().idempotent()].map_refusal(E::from);",
        "let one: Request<u8> = a.pay(1); let p = (one, Some(b.add()), None::<R>);",
        "let (one, two) = (a.pay(1), b.add()); let p = vec![one, two];",
        "let pay = |a| a.pay(1); let p = (pay(a), is_due.then(|| b.add()));",
        "let p = all.iter().map(|n| { let a = of(n); a.pay(1) }).chain([b.add()]).collect::<Vec<_>>();",
        "let mut p = Vec::new(); for a in all { let one = a.pay(1); p.push(one); } if x { p.extend([b.add()]) }",
        "let p = if x { a.pay(1) } else { match y { _ => b.add() } };",
        "let p; if x { p = a.pay(1); } else { p = b.add(); }",
        "let p = a.pay(1); let p = (p, b.add()); if x { let p = c.other(); }",
    ] {
        assert_eq!(parts(&format!(r#"{setup} let p = job.atomically("a", p).await;"#)), ["pay", "add"], "{setup}");
    }
}

#[test]
fn parts_are_found_inside_macros() {
    let body = r#"let one = a.pay(1); select! { _ = x => { let two = b.add(); job.atomically("a", (one, two),) } }"#;
    assert_eq!(parts(body), ["pay", "add"]);
}

#[test]
fn parts_from_elsewhere_are_counted_as_unknown() {
    assert_eq!(parts(r#"job.atomically("a", (payment(job), b.add(), all.0, made!()))"#), ["?", "add", "?", "?"]);
}

#[test]
fn variables_do_not_grow_exponentially() {
    let doubled = "let p = if x { p } else { p };".repeat(10);
    assert_eq!(parts(&format!(r#"{doubled} job.atomically("a", p)"#)).len(), 64);
}
