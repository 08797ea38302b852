use super::w3c::{from_headers, is_traceparent, join, split};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const SPAN: &str = "b7ad6b7169203331";

#[test]
fn tracestate_needs_a_valid_traceparent() {
    for (traceparent, is_valid) in [
        (format!("00-{TRACE}-{SPAN}-01"), true),
        (format!("00-{TRACE}-{SPAN}-00"), true),
        (format!("00-{TRACE}-{SPAN}-ff"), true),
        (format!(" 00-{TRACE}-{SPAN}-01\t"), true),
        (format!("cc-{TRACE}-{SPAN}-01"), true),
        (format!("cc-{TRACE}-{SPAN}-01-What-Comes"), true),
        (format!("cc-{TRACE}-{SPAN}-01.more"), false),
        (format!("00-{TRACE}-{SPAN}-01-more"), false),
        (format!("00-{TRACE}-{SPAN}-01-"), false),
        (format!("ff-{TRACE}-{SPAN}-01"), false),
        (format!("0-{TRACE}-{SPAN}-01"), false),
        (format!("CC-{TRACE}-{SPAN}-01"), false),
        (format!("00-{}-{SPAN}-01", TRACE.to_uppercase()), false),
        (format!("00-{TRACE}-{}-01", SPAN.to_uppercase()), false),
        (format!("00-{TRACE}-{SPAN}-0A"), false),
        (format!("00-{TRACE}-{SPAN}-1"), false),
        (format!("00-{TRACE}-{SPAN}-+1"), false),
        (format!("00-{TRACE}-{SPAN}"), false),
        (format!("00-{:032}-{SPAN}-01", 0), false),
        (format!("00-{TRACE}-{:016}-01", 0), false),
        ("00-1-1-01".into(), false),
        (String::new(), false),
    ] {
        assert_eq!(is_traceparent(&traceparent), is_valid, "{traceparent}");
        assert_eq!(split(&join(&traceparent, "a=1")), (&*traceparent, if is_valid { "a=1" } else { "" }));
    }
}

#[test]
fn headers_need_exactly_one_short_traceparent() {
    let read = |parents: &[Option<&str>]| {
        let states = [Some("a=1"), None, Some("b=2")];
        from_headers(|name| if name == "traceparent" { parents.iter().copied() } else { states.iter().copied() })
    };
    let parent = format!("00-{TRACE}-{SPAN}-01");

    assert_eq!(read(&[Some(&parent)]), Some(format!("{parent}\na=1,b=2")));
    assert_eq!(read(&[Some(&"x".repeat(256))]), Some("x".repeat(256)));
    assert_eq!(read(&[Some(&"x".repeat(257))]), None);
    assert_eq!(read(&[Some(&parent), Some(&parent)]), None);
    assert_eq!(read(&[Some(&parent), None]), None);
    assert_eq!(read(&[None, Some(&parent)]), None);
    assert_eq!(read(&[]), None);
}

#[test]
fn tracestate_keeps_valid_entries_within_the_limits() {
    let numbered = |count| (0..count).map(|key| format!("{key}=1")).collect::<Vec<_>>().join(",");
    let sized = |entries: &[(char, usize)]| {
        entries.iter().map(|(key, bytes)| format!("{key}={}", "v".repeat(bytes - 2))).collect::<Vec<_>>().join(",")
    };
    let full = [('a', 128), ('b', 128), ('c', 128), ('d', 125)];
    for (sent, kept) in [
        ("b=2, a=1\t,, ,c= 3 x ".into(), "b=2,a=1,c= 3 x".into()),
        ("0a_-*/@z=!~".into(), "0a_-*/@z=!~".into()),
        ("a=1,b=2,a=3".into(), "a=1,b=2".into()),
        ("A=1,@a=1,a.b=1,a =1,=1,a,a=,a=1=2,a=ä,a=1\n2,z=1".into(), "z=1".into()),
        (" , ".into(), String::new()),
        (format!("{0}=1,{0}k=1", "k".repeat(256)), format!("{}=1", "k".repeat(256))),
        (sized(&[('a', 259), ('b', 258)]), sized(&[('b', 258)])),
        (numbered(33), numbered(32)),
        (sized(&full), sized(&full)),
        (sized(&full) + ",e=1", sized(&full)),
        (sized(&[('a', 200), ('b', 200), ('c', 128), ('d', 3)]), sized(&[('a', 200), ('c', 128), ('d', 3)])),
    ] {
        assert_eq!(split(&join(format!("00-{TRACE}-{SPAN}-01"), &sent)).1, kept, "{sent}");
    }
}
