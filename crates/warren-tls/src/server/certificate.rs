//! Extracts the names and the validity period of a certificate, in RabbitMQ's format (RFC 4514). This module
//! does not verify certificates, because rustls has already done so.

use std::net::IpAddr;

use warren_types::dates::DateFormat;
use x509_parser::asn1_rs::{Any, FromDer as _, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The parts of a certificate that describe its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The certificate's subject.
    pub subject: Subject,
    /// The certificate's issuer.
    pub issuer: Subject,
    /// The validity period, as `2026-01-31T00:00:00Z - 2027-01-31T00:00:00Z`.
    pub validity: String,
    /// The end of the validity period.
    pub expires: String,
    /// The subject alternative names, in the certificate's order. A name that is not text is `None`.
    alternative_names: Vec<(SanType, Option<String>)>,
    /// The serial number, in hexadecimal.
    pub serial_number: String,
}

/// A type of subject alternative name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SanType {
    /// A host name.
    Dns,
    /// An IP address.
    Ip,
    /// An email address.
    Email,
    /// A URI, such as a SPIFFE ID.
    Uri,
    /// An `otherName` whose value is a string, such as a user principal name.
    OtherName,
}

/// A distinguished name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The attributes in the certificate's order, grouped by relative distinguished name.
    parts: Vec<Vec<(String, String)>>,
}

/// The short names of attributes, by OID. They appear in user names, so this table must not change.
const SHORT_NAMES: [(&str, &str); 17] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "SERIALNUMBER"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "TITLE"),
    ("2.5.4.42", "GIVENNAME"),
    ("2.5.4.43", "INITIALS"),
    ("2.5.4.44", "GENERATIONQUALIFIER"),
    ("2.5.4.46", "DNQUALIFIER"),
    ("2.5.4.65", "PSEUDONYM"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "EMAILADDRESS"),
];

impl Certificate {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let (from, to) = (timestamp(parsed.validity().not_before), timestamp(parsed.validity().not_after));
        let extension = parsed.subject_alternative_name().ok().flatten();
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        Some(Self {
            subject: Subject::new(parsed.subject()),
            issuer: Subject::new(parsed.issuer()),
            validity: format!("{from} - {to}"),
            serial_number: format!("{:X}", parsed.serial),
            expires: to,
            alternative_names: names.filter_map(alternative_name).collect(),
        })
    }

    /// Returns the subject alternative name at `index` among the names of this type.
    #[must_use]
    pub fn alternative_name(&self, kind: SanType, index: usize) -> Option<String> {
        self.alternative_names.iter().filter(|(other, _)| *other == kind).nth(index)?.1.clone()
    }
}

impl Subject {
    fn new(name: &X509Name<'_>) -> Self {
        Self { parts: name.iter().map(|part| part.iter().map(attribute).collect()).collect() }
    }

    /// Returns the full distinguished name with its parts in reverse order, as in `CN=client,O=Example`.
    #[must_use]
    pub fn distinguished_name(&self) -> String {
        let part = |part: &Vec<(String, String)>| {
            let attributes: Vec<String> =
                part.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
            attributes.join("+")
        };
        self.parts.iter().rev().map(part).collect::<Vec<_>>().join(",")
    }

    /// Returns the common names joined by commas, or `None` if there is no common name.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        let names = self.parts.iter().flatten().filter(|(name, _)| name == "CN");
        let names: Vec<&str> = names.map(|(_, value)| value.as_str()).collect();
        (!names.is_empty()).then(|| names.join(","))
    }
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> (String, String) {
    let oid = attribute.attr_type().to_id_string();
    let short = SHORT_NAMES.iter().find(|(known, _)| *known == oid).map(|(_, name)| (*name).to_owned());
    // RFC 4514 §2.4 shows a value that is not a string in hexadecimal.
    let value = attribute.attr_value();
    let hex = || value.data.iter().fold("#".to_owned(), |text, byte| format!("{text}{byte:02x}"));
    (short.unwrap_or(oid), string(value).unwrap_or_else(hex))
}

fn alternative_name(name: &GeneralName<'_>) -> Option<(SanType, Option<String>)> {
    Some(match name {
        GeneralName::DNSName(name) => (SanType::Dns, Some((*name).to_owned())),
        GeneralName::RFC822Name(name) => (SanType::Email, Some((*name).to_owned())),
        GeneralName::URI(name) => (SanType::Uri, Some((*name).to_owned())),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            (SanType::Ip, address.ok().map(|address| address.to_string()))
        }
        GeneralName::OtherName(_, tagged) => {
            let value = Any::from_der(tagged).and_then(|(_, explicit)| Any::from_der(explicit.data));
            (SanType::OtherName, value.ok().and_then(|(_, value)| string(&value)))
        }
        _ => return None,
    })
}

/// Decodes the string types that occur in names.
fn string(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::NumericString | Tag::PrintableString | Tag::Ia5String | Tag::VisibleString => {
            Some(String::from_utf8_lossy(value.data).into_owned())
        }
        // In practice this type holds Latin-1.
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = value.data.as_chunks().0.iter().copied().map(u16::from_be_bytes);
            Some(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
        }
        _ => None,
    }
}

fn escape(value: &str) -> String {
    let last = value.chars().count().saturating_sub(1);
    let mut out = String::with_capacity(value.len());
    for (index, character) in value.chars().enumerate() {
        let special = matches!(character, ',' | '+' | '"' | '\\' | '<' | '>' | ';')
            || (index == 0 && matches!(character, '#' | ' '))
            || (index == last && character == ' ');
        if special {
            out.push('\\');
        }
        out.push(character);
    }
    out
}

fn timestamp(time: ASN1Time) -> String {
    DateFormat::Seconds.format(time.to_datetime())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    fn certificate(names: &[(DnType, &str)]) -> Certificate {
        let mut params =
            CertificateParams::new(["a.example", "10.0.0.1", "b.example"].map(String::from)).unwrap();
        params.subject_alt_names.extend([
            rcgen::SanType::URI("spiffe://example/ann".try_into().unwrap()),
            rcgen::SanType::Rfc822Name("ann@example.org".try_into().unwrap()),
            rcgen::SanType::OtherName((vec![1, 3, 6, 1, 4, 1, 311, 20, 2, 3], "ann@corp".into())),
        ]);
        params.distinguished_name = rcgen::DistinguishedName::new();
        for (kind, value) in names {
            params.distinguished_name.push(kind.clone(), *value);
        }
        params.not_before = rcgen::date_time_ymd(2026, 1, 31);
        params.not_after = rcgen::date_time_ymd(2056, 12, 1);
        Certificate::parse(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    }

    #[test]
    fn distinguished_names_are_reversed_and_escaped() {
        let parsed = certificate(&[
            (DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 25]), "org"),
            (DnType::CountryName, "DE"),
            (DnType::OrganizationName, "Rabbits, Hares + Sons"),
            (DnType::CustomDnType(vec![1, 2, 840, 99_999, 7]), "odd"),
            (DnType::CommonName, "#cliänt "),
        ]);
        let name = "CN=\\#cliänt\\ ,1.2.840.99999.7=odd,O=Rabbits\\, Hares \\+ Sons,C=DE,DC=org";
        assert_eq!(parsed.subject.distinguished_name(), name);
        assert_eq!(parsed.issuer, parsed.subject);
        assert_eq!(parsed.subject.common_name().unwrap(), "#cliänt ");
        assert_eq!(parsed.validity, "2026-01-31T00:00:00Z - 2056-12-01T00:00:00Z");
        assert_eq!(parsed.expires, "2056-12-01T00:00:00Z");
        assert_eq!(certificate(&[(DnType::OrganizationName, "x")]).subject.common_name(), None);
        assert_eq!(Certificate::parse(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]), None);
    }

    #[test]
    fn alternative_names_are_indexed_per_type() {
        let parsed = certificate(&[]);
        for (kind, index, name) in [
            (SanType::Dns, 0, Some("a.example")),
            (SanType::Dns, 1, Some("b.example")),
            (SanType::Dns, 2, None),
            (SanType::Ip, 0, Some("10.0.0.1")),
            (SanType::Uri, 0, Some("spiffe://example/ann")),
            (SanType::Email, 0, Some("ann@example.org")),
            (SanType::OtherName, 0, Some("ann@corp")),
        ] {
            assert_eq!(parsed.alternative_name(kind, index).as_deref(), name, "{kind:?} {index}");
        }
    }
}
