//! Fills `${variable}` patterns, and escapes each value for the place where it is used.

use crate::backend::Origin;
use crate::check::{Check, Target};

/// The values that a pattern can refer to.
#[derive(Clone, Copy)]
pub(super) struct Variables<'a> {
    pub(super) username: &'a str,
    /// `None` until the user's DN is known.
    pub(super) user_dn: Option<&'a str>,
    pub(super) origin: &'a Origin,
    /// `None` during a login.
    pub(super) check: Option<&'a Check<'a>>,
}

impl<'a> Variables<'a> {
    pub(super) const NAMES: [&'static str; 13] = [
        "username",
        "user_dn",
        "ad_domain",
        "ad_user",
        "vhost",
        "resource",
        "name",
        "permission",
        "routing_key",
        "client_id",
        "variable_map.username",
        "variable_map.vhost",
        "variable_map.client_id",
    ];

    pub(super) fn get(&self, variable: &str) -> Option<&'a str> {
        match (variable, self.check.map(|check| &check.target)) {
            ("username" | "variable_map.username", _) => Some(self.username),
            ("user_dn", _) => self.user_dn,
            ("ad_domain", _) => self.logon_name().map(|(domain, _)| domain),
            ("ad_user", _) => self.logon_name().map(|(_, user)| user),
            ("vhost" | "variable_map.vhost", _) => {
                self.check.map(|check| &*check.vhost).or(self.origin.vhost.as_deref())
            }
            ("client_id" | "variable_map.client_id", _) => self.origin.client_id.as_deref(),
            ("resource", Some(Target::Resource { kind, .. })) => Some(kind.as_str()),
            ("resource", Some(Target::Topic { .. })) => Some("topic"),
            ("name", Some(Target::Resource { name, .. } | Target::Topic { exchange: name, .. })) => {
                Some(name)
            }
            ("permission", Some(Target::Resource { permission, .. } | Target::Topic { permission, .. })) => {
                Some(permission.as_str())
            }
            ("routing_key", Some(Target::Topic { routing_key, .. })) => Some(routing_key),
            _ => None,
        }
    }

    /// Splits an Active Directory logon name of the form `DOMAIN\user`.
    fn logon_name(&self) -> Option<(&'a str, &'a str)> {
        let (domain, user) = self.username.split_once('\\')?;
        (!domain.is_empty() && !user.is_empty() && !user.contains('\\')).then_some((domain, user))
    }
}

/// A text with `${variable}` placeholders. It is filled in one pass, so a value that looks like a placeholder
/// stays text. A placeholder without a value stays as it is written, as in RabbitMQ.
pub(super) struct Template(pub(super) String);

impl Template {
    pub(super) fn text(&self, variables: &Variables<'_>) -> String {
        self.fill(|name, written| variables.get(name).unwrap_or(written).to_owned())
    }

    /// Fills a DN or a bind name. If the user name is the whole pattern, it may be a DN itself.
    pub(super) fn dn(&self, variables: &Variables<'_>) -> String {
        if self.0 == "${username}" { variables.username.to_owned() } else { self.confined_dn(variables) }
    }

    /// Fills a DN or a bind name so that no value can add a component to it. Values are escaped according to
    /// RFC 4514. In a name that is not a DN, such as `user@domain` or `DOMAIN\user`, escapes have no meaning, so
    /// only a value that would turn the name into a DN is escaped.
    pub(super) fn confined_dn(&self, variables: &Variables<'_>) -> String {
        let is_dn = self.0.contains('=') || self.0.contains("${user_dn}");
        self.fill(|name, written| match variables.get(name) {
            Some(value) if name != "user_dn" && (is_dn || value.contains('=')) => {
                ldap3::dn_escape(value).into_owned()
            }
            value => value.unwrap_or(written).to_owned(),
        })
    }

    /// Fills a regular expression in which the values match literally.
    pub(super) fn regex(&self, variables: &Variables<'_>) -> String {
        self.fill(|name, written| regex::escape(variables.get(name).unwrap_or(written)))
    }

    /// Replaces each placeholder by `value(name, placeholder)`.
    pub(super) fn fill(&self, mut value: impl FnMut(&str, &str) -> String) -> String {
        let mut filled = String::new();
        let mut rest = self.0.as_str();
        while let Some((before, after)) = rest.split_once("${")
            && let Some((name, after)) = after.split_once('}')
        {
            filled += before;
            filled += &value(name, &format!("${{{name}}}"));
            rest = after;
        }
        filled + rest
    }
}

/// Returns a form of a DN for comparisons. It ignores case, spaces around separators, and the style of escapes.
pub(super) fn normalize_dn(dn: &str) -> String {
    let finish =
        |part: &[u8]| ldap3::dn_escape(String::from_utf8_lossy(part).trim().to_lowercase()).into_owned();
    let hex = |digit: &u8| char::from(*digit).to_digit(16).and_then(|value| u8::try_from(value).ok());
    let (mut normal, mut part, mut in_value) = (String::new(), Vec::new(), false);
    let mut rest = dn.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte == b'\\'
            && let [high, low, after @ ..] = rest
            && let (Some(high), Some(low)) = (hex(high), hex(low))
        {
            part.push(high << 4 | low);
            rest = after;
        } else if byte == b'\\'
            && let [escaped, after @ ..] = rest
        {
            part.push(*escaped);
            rest = after;
        } else if matches!((byte, in_value), (b',' | b'+', _) | (b'=', false)) {
            normal += &finish(&part);
            normal.push(char::from(byte));
            part.clear();
            in_value = byte == b'=';
        } else {
            part.push(byte);
        }
    }
    normal + &finish(&part)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    #[test]
    fn a_user_name_cannot_change_the_structure_of_a_dn() {
        let origin = Origin::from(IpAddr::from(Ipv4Addr::LOCALHOST));
        for (pattern, username, expected) in [
            ("uid=${username},dc=x", "a,ou=x", r"uid=a\2cou\3dx,dc=x"),
            ("uid=${username},dc=x", r"al\69ce", r"uid=al\5c69ce,dc=x"),
            ("uid=${username},${user_dn}", "${user_dn}", "uid=${user_dn},cn=a,dc=x"),
            ("uid=${ad_user},ou=${ad_domain}", r"CORP\a+b", r"uid=a\2bb,ou=CORP"),
            ("${username}", r"CORP\alice", r"CORP\alice"),
            ("${username}", "uid=a,dc=x", "uid=a,dc=x"),
            ("${username}", "Doe, Jo", "Doe, Jo"),
            ("${username}@corp", "jo+ops", "jo+ops@corp"),
            (r"CORP\${ad_user}", r"x\jo+ops", r"CORP\jo+ops"),
            ("${username}@corp", "uid=a,dc=x", r"uid\3da\2cdc\3dx@corp"),
            ("${user_dn}${username}", ",y", r"cn=a,dc=x\2cy"),
            ("${ad_user}@x${", "alice", "${ad_user}@x${"),
        ] {
            let variables = Variables { username, user_dn: Some("cn=a,dc=x"), origin: &origin, check: None };
            assert_eq!(Template(pattern.into()).dn(&variables), expected);
        }
    }

    #[test]
    fn spellings_of_one_dn_are_equal() {
        assert_eq!(normalize_dn(r"CN=É\, b=c , DC=x"), normalize_dn(r"cn=\C3\A9\2C b\3Dc,dc=X"));
        assert_ne!(normalize_dn(r"cn=a\,dc=x"), normalize_dn("cn=a,dc=x"));
    }
}
