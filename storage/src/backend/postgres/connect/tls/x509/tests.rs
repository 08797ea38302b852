//! Certificates that OpenSSL reads but stricter parsers reject, and malformed ones that lenient parsers accept.

use super::*;

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01";

/// The encoded fields of a certificate. Its key and signature are placeholders.
struct Template {
    serial: Vec<u8>,
    algorithm: Vec<u8>,
    time: Vec<u8>,
    name: Vec<u8>,
    extensions: Vec<u8>,
}

impl Template {
    fn new() -> Self {
        Self {
            serial: element(2, &[&[1]]),
            algorithm: rsa(11, b"\x05\x00"),
            time: element(UTC_TIME, &[b"260101000000Z"]),
            name: name(0x0c, b"db.test"),
            extensions: Vec::new(),
        }
    }

    fn with_extension(id: &[u8], critical: &[u8], value: &[u8]) -> Self {
        let extension = sequence(&[&element(6, &[id]), critical, &element(4, &[value])]);
        Self { extensions: element(0xa3, &[&sequence(&[&extension])]), ..Self::new() }
    }

    fn certificate(&self) -> Vec<u8> {
        let Self { serial, algorithm, time, name, extensions } = self;
        let key = sequence(&[algorithm, b"\x03\x02\x00k"]);
        self.sign(&[b"\xa0\x03\x02\x01\x02", serial, algorithm, name, &sequence(&[time, time]), name, &key, extensions])
    }

    /// A list of version 1 that revokes the certificate.
    fn crl(&self, next_update: &[u8]) -> Vec<u8> {
        let entry = sequence(&[&self.serial, &self.time]);
        self.sign(&[&self.algorithm, &self.name, &self.time, next_update, &sequence(&[&entry])])
    }

    fn sign(&self, fields: &[&[u8]]) -> Vec<u8> {
        sequence(&[&sequence(fields), &self.algorithm, b"\x03\x02\x00s"])
    }
}

fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, length @ ..0x80] => vec![tag, length],
        [0, length] => vec![tag, 0x81, length],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    element(0x30, parts)
}

fn name(string_type: u8, common_name: &[u8]) -> Vec<u8> {
    let attribute = sequence(&[b"\x06\x03\x55\x04\x03", &element(string_type, &[common_name])]);
    sequence(&[&element(0x31, &[&attribute])])
}

fn rsa(number: u8, parameters: &[u8]) -> Vec<u8> {
    sequence(&[&element(6, &[RSA, &[number]]), parameters])
}

#[test]
fn any_serial_number_can_be_revoked() {
    for serial in [&[0][..], &[0xfb], &[0, 0xfb], &[0x7f; 40]] {
        let template = Template { serial: element(2, &[serial]), ..Template::new() };
        assert_eq!(Certificate::parse(&template.certificate()).unwrap().serial, serial);
        assert_eq!(Crl::parse(&template.crl(&[])).unwrap().serials, [serial]);
    }
}

#[test]
fn common_name_may_have_any_string_type() {
    // PrintableString, which does not allow `*`, TeletexString, IA5String, UniversalString and BMPString.
    for string_type in [0x13, 0x14, 0x16, 0x1c, 0x1e] {
        let der = Template { name: name(string_type, b"*.d.test"), ..Template::new() }.certificate();
        assert_eq!(Certificate::parse(&der).unwrap().common_name(), Some(&b"*.d.test"[..]));
    }
}

#[test]
fn times_need_seconds_and_utc_but_may_have_any_year() {
    for (tag, text, expected) in [
        (UTC_TIME, "500101000000Z", Some(19_500_101_000_000)),
        (UTC_TIME, "491231235959Z", Some(20_491_231_235_959)),
        (GENERALIZED_TIME, "00010101000000Z", Some(10_101_000_000)),
        (GENERALIZED_TIME, "99991231235959Z", Some(99_991_231_235_959)),
        (UTC_TIME, "2601010000Z", None),
        (UTC_TIME, "260101000000+0100", None),
        (GENERALIZED_TIME, "20260101000000.5Z", None),
    ] {
        let der = Template { time: element(tag, &[text.as_bytes()]), ..Template::new() }.certificate();
        assert_eq!(Certificate::parse(&der).map(|certificate| certificate.not_after), expected, "{text}");
    }
}

#[test]
fn crl_with_a_malformed_expiry_is_rejected() {
    assert!(Crl::parse(&Template::new().crl(&element(UTC_TIME, &[b"2601010000Z"]))).is_none());
}

#[test]
fn unknown_extension_counts_only_if_critical() {
    // An identifier under 2.25 contains a UUID, which exceeds 64 bits.
    let id = [&[0x69][..], &[0x81; 18], &[1]].concat();
    for (flag, expected) in [(&[][..], false), (&[1, 1, 0], false), (&[1, 1, 1], true), (&[1, 1, 0xff], true)] {
        let der = Template::with_extension(&id, flag, b"not ASN.1").certificate();
        assert_eq!(Certificate::parse(&der).unwrap().has_unknown_critical_extension, expected);
    }
}

#[test]
fn length_may_be_padded_but_not_indefinite() {
    let padded = Template::with_extension(b"\x55\x1d\x13", &[], b"\x30\x82\x00\x03\x01\x01\xff");
    assert_eq!(Certificate::parse(&padded.certificate()).unwrap().is_ca, Some(true));

    let indefinite = Template::with_extension(b"\x55\x1d\x13", &[], b"\x30\x80\x01\x01\xff\x00\x00");
    assert!(Certificate::parse(&indefinite.certificate()).is_none());
}

#[test]
fn other_types_of_alternative_names_are_skipped() {
    let names = sequence(&[b"\x81\x03a@b", &element(0xa4, &[&name(0x0c, b"x")]), b"\x82\x06a.test"]);
    let der = Template::with_extension(b"\x55\x1d\x11", &[], &names).certificate();
    let certificate = Certificate::parse(&der).unwrap();
    assert!(certificate.is_for("a.test", true));
    assert!(!certificate.is_for("db.test", true));
}

#[test]
fn malformed_alternative_names_are_rejected() {
    for names in [&b"\x82\x07a.test"[..], b"\x82", b"\x9f\x7f\x00", b"\x9f\x02\x06a.test"] {
        let der = Template::with_extension(b"\x55\x1d\x11", &[], &sequence(&[names])).certificate();
        assert!(Certificate::parse(&der).is_none());
    }
}

#[test]
fn channel_binding_uses_the_hash_of_the_signature() {
    let sha384 = sequence(&[b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x02\x05\x00"]);
    let pss = sequence(&[&element(0xa0, &[&sha384]), b"\xa2\x03\x02\x01\x30"]);
    for (label, algorithm, length) in [
        ("SHA-1", rsa(5, b"\x05\x00"), Some(32)),
        ("SHA-512 without parameters", rsa(13, &[]), Some(64)),
        ("PSS with SHA-384", rsa(10, &pss), Some(48)),
        ("Ed25519", sequence(&[b"\x06\x03\x2b\x65\x70"]), None),
    ] {
        let der = Template { algorithm, ..Template::new() }.certificate();
        assert_eq!(Certificate::parse(&der).unwrap().fingerprint().map(|hash| hash.len()), length, "{label}");
    }
}
