//! Selects the fields of RFC 5280 from the ASN.1 values that `bcder` decodes.
//!
//! Like OpenSSL, this tolerates lengths and booleans that are valid in BER but not in DER. Names, serial numbers and
//! algorithms are only compared, so they remain bytes, and no unusual value makes a certificate unusable.

use std::convert::Infallible;

use bcder::decode::{BytesSource, Constructed, DecodeError};
use bcder::{BitString, Mode, Tag};
use bytes::Bytes;

use super::{AlternativeNames, Certificate, Crl, PublicKey, Signed, Time};

/// Encoded object identifiers.
mod oid {
    pub(super) const COMMON_NAME: &[u8] = &[0x55, 4, 3];
    pub(super) const SUBJECT_KEY_ID: &[u8] = &[0x55, 29, 14];
    pub(super) const KEY_USAGE: &[u8] = &[0x55, 29, 15];
    pub(super) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
    pub(super) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
    pub(super) const DELTA_CRL_INDICATOR: &[u8] = &[0x55, 29, 27];
    pub(super) const ISSUING_DISTRIBUTION_POINT: &[u8] = &[0x55, 29, 28];
    pub(super) const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
    pub(super) const DISTRIBUTION_POINTS: &[u8] = &[0x55, 29, 31];
    pub(super) const POLICIES: &[u8] = &[0x55, 29, 32];
    pub(super) const POLICY_MAPPINGS: &[u8] = &[0x55, 29, 33];
    pub(super) const AUTHORITY_KEY_ID: &[u8] = &[0x55, 29, 35];
    pub(super) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 29, 36];
    pub(super) const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
    pub(super) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 29, 54];
    pub(super) const PROXY: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 14];
    pub(super) const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
    pub(super) const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];
    pub(super) const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
}

type Fields<'a> = Constructed<'a, BytesSource>;

type Decoded<T> = Result<T, DecodeError<Infallible>>;

struct Extension {
    id: Bytes,
    is_critical: bool,
    value: Bytes,
}

impl<'a> Certificate<'a> {
    pub(in super::super) fn parse(der: &'a [u8]) -> Option<Self> {
        let mut certificate = Self { der, signed: Signed::parse(der).ok()?, ..Self::default() };
        decode_sequence(certificate.signed.message.clone(), |fields| certificate.read_fields(fields)).ok()?;
        Some(certificate)
    }

    /// `TBSCertificate`, section 4.1.
    fn read_fields(&mut self, fields: &mut Fields<'_>) -> Decoded<()> {
        self.is_version_1 = optional(fields, Tag::CTX_0, content)?.is_none();
        self.serial = primitive(fields, Tag::INTEGER)?;
        if sequence(fields, content)? != self.signed.algorithm {
            return Err(fields.content_err("two signature algorithms"));
        }
        self.issuer = sequence(fields, content)?;
        sequence(fields, |validity| {
            self.not_before = time(validity)?;
            self.not_after = time(validity)?;
            Ok(())
        })?;
        self.subject = sequence(fields, content)?;
        self.common_name = decode(self.subject.clone(), common_name).unwrap_or_default();
        self.key = public_key(fields)?;

        let _issuer_unique_id = optional_primitive(fields, Tag::CTX_1)?;
        let _subject_unique_id = optional_primitive(fields, Tag::CTX_2)?;
        for extension in optional(fields, Tag::CTX_3, extensions)?.unwrap_or_default() {
            self.add_extension(extension)?;
        }
        Ok(())
    }

    /// Section 4.2.1.
    fn add_extension(&mut self, Extension { id, is_critical, value }: Extension) -> Decoded<()> {
        const NETSCAPE_SERVER: u8 = 0x40;
        match &*id {
            oid::SUBJECT_KEY_ID => self.key_id = decode(value, |value| primitive(value, Tag::OCTET_STRING)).ok(),
            oid::AUTHORITY_KEY_ID => self.issuer_key_id = decode_sequence(value, authority_key_id)?,
            oid::KEY_USAGE => self.key_usage = Some(decode(value, first_bits)?),
            oid::EXTENDED_KEY_USAGE => self.excludes_servers = !decode_sequence(value, includes_servers)?,
            oid::NETSCAPE_TYPE => self.has_other_type = decode(value, first_bits)? & NETSCAPE_SERVER == 0,
            // A malformed list must not look like one without names, for which the common name would count.
            oid::ALTERNATIVE_NAMES => self.alternative_names = decode_sequence(value, alternative_names)?,
            oid::BASIC_CONSTRAINTS => decode_sequence(value, |fields| self.read_basic_constraints(fields))?,
            oid::NAME_CONSTRAINTS => self.has_name_constraints = true,
            // OpenSSL does not evaluate these for libpq.
            oid::DISTRIBUTION_POINTS
            | oid::POLICIES
            | oid::POLICY_MAPPINGS
            | oid::POLICY_CONSTRAINTS
            | oid::INHIBIT_ANY_POLICY => {}
            oid::PROXY => self.has_unknown_critical_extension = true,
            _ => self.has_unknown_critical_extension |= is_critical,
        }
        Ok(())
    }

    fn read_basic_constraints(&mut self, fields: &mut Fields<'_>) -> Decoded<()> {
        self.is_ca = Some(fields.take_opt_bool()?.unwrap_or(false));
        // No chain is long enough to reach a limit of several bytes.
        self.path_length = match optional_primitive(fields, Tag::INTEGER)?.as_deref() {
            Some(&[length]) => Some(length),
            _ => None,
        };
        fields.skip_all()
    }
}

impl Crl {
    /// `TBSCertList`, section 5.1.
    pub(in super::super) fn parse(der: &[u8]) -> Option<Self> {
        let signed = Signed::parse(der).ok()?;
        let crl = decode_sequence(signed.message.clone(), |fields| {
            let _version = optional_primitive(fields, Tag::INTEGER)?;
            let _algorithm = sequence(fields, content)?;
            let issuer = sequence(fields, content)?;
            let this_update = time(fields)?;
            let next_update = optional_time(fields)?;
            let serials = optional(fields, Tag::SEQUENCE, |list| sequences(list, revoked_serial))?.unwrap_or_default();
            let extensions = optional(fields, Tag::CTX_0, extensions)?.unwrap_or_default();

            // These two should be critical, but need not be.
            let is_partial = extensions.iter().any(|extension| {
                extension.is_critical
                    || matches!(&*extension.id, oid::DELTA_CRL_INDICATOR | oid::ISSUING_DISTRIBUTION_POINT)
            });
            Ok(Self { signed, issuer, this_update, next_update, serials, is_partial })
        });
        crl.ok()
    }
}

impl Signed {
    /// The identifier that determines the hash: that of the signature algorithm, or for RSASSA-PSS of its parameter.
    pub(super) fn hash_algorithm(&self) -> Option<Bytes> {
        let id = decode(self.algorithm.clone(), |algorithm| {
            let id = primitive(algorithm, Tag::OID)?;
            if id == oid::RSA_PSS { sequence(algorithm, pss_hash) } else { Ok(Some(id)) }
        });
        id.ok()?
    }

    fn parse(der: &[u8]) -> Decoded<Self> {
        decode_sequence(Bytes::copy_from_slice(der), |fields| {
            let message = fields.capture_one()?.into_bytes();
            let algorithm = sequence(fields, content)?;
            let signature = whole_bytes(fields)?;
            Ok(Self { message, algorithm, signature })
        })
    }
}

fn public_key(fields: &mut Fields<'_>) -> Decoded<PublicKey> {
    let der = fields.capture_one()?.into_bytes();
    decode_sequence(der.clone(), |key| {
        Ok(PublicKey { der, algorithm: sequence(key, content)?, bytes: whole_bytes(key)? })
    })
}

/// The first common name, whatever its string type.
fn common_name(name: &mut Fields<'_>) -> Decoded<Option<Bytes>> {
    let attribute = |fields: &mut Fields<'_>| {
        if primitive(fields, Tag::OID)? == oid::COMMON_NAME {
            return fields.take_opt_primitive(|_, value| value.take_all());
        }
        fields.skip_all()?;
        Ok(None)
    };
    while let Some(values) = optional(name, Tag::SET, |set| sequences(set, attribute))? {
        if let Some(value) = values.into_iter().flatten().next() {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

fn extensions(fields: &mut Fields<'_>) -> Decoded<Vec<Extension>> {
    sequence(fields, |list| sequences(list, extension))
}

fn extension(fields: &mut Fields<'_>) -> Decoded<Extension> {
    let id = primitive(fields, Tag::OID)?;
    let is_critical = fields.take_opt_bool()?.unwrap_or(false);
    let value = primitive(fields, Tag::OCTET_STRING)?;
    Ok(Extension { id, is_critical, value })
}

fn alternative_names(list: &mut Fields<'_>) -> Decoded<AlternativeNames> {
    const DNS_NAME: u32 = 2;
    const IP_ADDRESS: u32 = 7;
    const LAST_TYPE: u32 = 8;
    let check_type = |tag: Tag, _is_constructed, depth| {
        // A padded tag is not equal to its short form, so a DNS name with one would be skipped.
        let is_known = tag.number() <= LAST_TYPE && tag.encoded_len() == 1;
        if depth == 0 && !is_known { Err("unknown type of name".into()) } else { Ok(()) }
    };

    let mut names = AlternativeNames::default();
    loop {
        if let Some(name) = optional_primitive(list, Tag::ctx(DNS_NAME))? {
            names.dns.push(name);
        } else if let Some(ip) = optional_primitive(list, Tag::ctx(IP_ADDRESS))? {
            names.ips.push(ip);
        } else if list.skip_opt(check_type)?.is_none() {
            return Ok(names);
        }
    }
}

fn includes_servers(purposes: &mut Fields<'_>) -> Decoded<bool> {
    let mut is_included = false;
    while let Some(purpose) = optional_primitive(purposes, Tag::OID)? {
        is_included |= purpose == oid::SERVER_AUTH;
    }
    purposes.skip_all()?;
    Ok(is_included)
}

fn authority_key_id(fields: &mut Fields<'_>) -> Decoded<Option<Bytes>> {
    let id = optional_primitive(fields, Tag::CTX_0)?;
    fields.skip_all()?;
    Ok(id)
}

fn revoked_serial(entry: &mut Fields<'_>) -> Decoded<Bytes> {
    let serial = primitive(entry, Tag::INTEGER)?;
    entry.skip_all()?;
    Ok(serial)
}

/// `RSASSA-PSS-params`, RFC 4055, section 3.1.
fn pss_hash(parameters: &mut Fields<'_>) -> Decoded<Option<Bytes>> {
    let algorithm = optional(parameters, Tag::CTX_0, |hash| sequence(hash, content))?;
    parameters.skip_all()?;
    algorithm.map(|algorithm| decode(algorithm, |fields| primitive(fields, Tag::OID))).transpose()
}

fn time(fields: &mut Fields<'_>) -> Decoded<Time> {
    optional_time(fields)?.ok_or_else(|| fields.content_err("expected a time"))
}

fn optional_time(fields: &mut Fields<'_>) -> Decoded<Option<Time>> {
    const YEAR: Time = 10_000_000_000;
    let number = |text: &[u8], digits| {
        let text = text.strip_suffix(b"Z").filter(|text| text.len() == digits)?;
        str::from_utf8(text).ok()?.parse::<Time>().ok()
    };
    let time = if let Some(text) = optional_primitive(fields, Tag::UTC_TIME)? {
        // Section 4.1.2.5.1: two digits stand for the years 1950 to 2049.
        number(&text, 12).map(|time| time + YEAR * if time < 50 * YEAR { 2000 } else { 1900 })
    } else if let Some(text) = optional_primitive(fields, Tag::GENERALIZED_TIME)? {
        number(&text, 14)
    } else {
        return Ok(None);
    };
    time.map(Some).ok_or_else(|| fields.content_err("malformed time"))
}

/// The first eight bits of a bit string.
fn first_bits(fields: &mut Fields<'_>) -> Decoded<u8> {
    BitString::take_from(fields)?.octets().next().ok_or_else(|| fields.content_err("empty bit string"))
}

fn whole_bytes(fields: &mut Fields<'_>) -> Decoded<Bytes> {
    let bits = BitString::take_from(fields)?;
    if bits.unused() == 0 { Ok(bits.octet_bytes()) } else { Err(fields.content_err("incomplete byte")) }
}

fn decode<T>(encoded: Bytes, read: impl FnOnce(&mut Fields<'_>) -> Decoded<T>) -> Decoded<T> {
    Mode::Ber.decode(encoded, read)
}

fn decode_sequence<T>(encoded: Bytes, read: impl FnOnce(&mut Fields<'_>) -> Decoded<T>) -> Decoded<T> {
    decode(encoded, |fields| sequence(fields, read))
}

fn sequence<T>(fields: &mut Fields<'_>, read: impl FnOnce(&mut Fields<'_>) -> Decoded<T>) -> Decoded<T> {
    optional(fields, Tag::SEQUENCE, read)?.ok_or_else(|| fields.content_err("expected a sequence"))
}

fn sequences<T>(list: &mut Fields<'_>, read: impl Fn(&mut Fields<'_>) -> Decoded<T>) -> Decoded<Vec<T>> {
    let mut items = Vec::new();
    while let Some(item) = optional(list, Tag::SEQUENCE, &read)? {
        items.push(item);
    }
    Ok(items)
}

/// Reads the next value if it has this tag. It must be constructed, and have a definite length.
fn optional<T>(
    fields: &mut Fields<'_>,
    tag: Tag,
    read: impl FnOnce(&mut Fields<'_>) -> Decoded<T>,
) -> Decoded<Option<T>> {
    const INDEFINITE_LENGTH: u8 = 0x80;
    let encoded = fields.capture(|fields| fields.take_opt_constructed_if(tag, |value| value.skip_all()).map(drop))?;
    if encoded.get(1) == Some(&INDEFINITE_LENGTH) {
        return Err(fields.content_err("indefinite length"));
    }
    decode(encoded.into_bytes(), |fields| fields.take_opt_constructed_if(tag, read))
}

/// The remaining fields, as they are encoded.
fn content(fields: &mut Fields<'_>) -> Decoded<Bytes> {
    Ok(fields.capture_all()?.into_bytes())
}

fn primitive(fields: &mut Fields<'_>, tag: Tag) -> Decoded<Bytes> {
    fields.take_primitive_if(tag, |value| value.take_all())
}

fn optional_primitive(fields: &mut Fields<'_>, tag: Tag) -> Decoded<Option<Bytes>> {
    fields.take_opt_primitive_if(tag, |value| value.take_all())
}
