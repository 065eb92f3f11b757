//! Fuzzes the parsers of LDAP queries and of an LDAP server's responses.
#![allow(clippy::panic, reason = "a panic reports a failure")]

use warren_auth::ldap_response::{Response, sanitize};
use warren_auth::{Backends, Keys};
use warren_types::erlang;

use crate::mutate::Rng;

/// Returns seed inputs that each hold a query.
#[must_use]
pub fn query_seeds() -> Vec<Vec<u8>> {
    [
        "{'or', [{in_group, \"cn=${vhost},\" \"dc=é\"}, % why\n{'not', {exists, <<\"a\\x{41}\\101\"/utf8>>}}]}.",
        "{for, [{permission, read, {in_group_nested, \"cn=a\", \"member\", subtree}}]}",
        "{'and', [{match, {attribute, \"${user_dn}\", \"cn\"}, \"^${name}-\"}, {equals, {string, \"a\"}, \"b\"}]}",
    ]
    .map(|text| text.as_bytes().to_vec())
    .into()
}

/// Checks that a term survives being printed and parsed again, and that reading it as a query does not panic.
pub fn query(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(Some(term)) = erlang::parse(&text) {
        assert_eq!(
            erlang::parse(&term.to_string()).ok().flatten().map(|again| again.to_string()),
            Some(term.to_string())
        );
        let settings = [
            ("auth_backends.1", "ldap"),
            ("auth_ldap.servers.1", "localhost"),
            ("auth_ldap.queries.vhost_access", &*text),
        ];
        drop(Backends::from_keys(Keys::from_iter(settings)));
    }
}

/// Returns an entry, a reference, and the results of a search and a bind.
#[must_use]
pub fn response_seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x30\x18\x02\x01\x01\x64\x13\x04\x04cn=a\x30\x0b\x30\x09\x04\x02cn\x31\x03\x04\x01a".to_vec(),
        b"\x30\x08\x02\x01\x01\x73\x03\x04\x01a".to_vec(),
        b"\x30\x84\x00\x00\x00\x0c\x02\x01\x01\x65\x07\x0a\x01\x20\x04\x00\x04\x00".to_vec(),
        b"\x30\x0e\x02\x01\x01\x61\x09\x0a\x01\x31\x04\x00\x04\x02\xfca".to_vec(),
    ]
}

/// Checks that a rebuilt response is valid, has the same meaning, and is not much larger.
pub fn response(bytes: &[u8], _: &mut Rng) {
    for request in [b"\x30\x05\x02\x01\x01\x60\x00", b"\x30\x05\x02\x01\x01\x63\x00"] {
        let first = sanitize(request, bytes);
        let (Some(Response::Entry(message)) | Some(Response::Done { message, .. })) = &first else {
            continue;
        };
        assert!(message.len() <= 3 * bytes.len() + 32);
        match (&first, sanitize(request, message)) {
            (Some(Response::Done { code, .. }), Some(Response::Done { code: again, .. })) => {
                assert_eq!(*code, again);
            }
            (_, again) => assert_eq!(first, again),
        }
    }
}
