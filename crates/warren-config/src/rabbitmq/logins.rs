//! The keys that control authentication.

use super::keys::Entry;
use super::translation::Translation;

/// RabbitMQ's default SASL mechanisms. Unlike Warren's defaults, they do not allow a certificate in place of
/// a password.
const DEFAULT_MECHANISMS: [&str; 3] = ["PLAIN", "AMQPLAIN", "ANONYMOUS"];
/// Keys whose encrypted value would otherwise be used as the literal password.
const SECRET_KEYS: &[&str] = &["default_user", "default_pass", "anonymous_login_pass", "stomp.default_pass"];
pub(super) const ENCRYPTED_VALUE: &str =
    "Warren cannot decrypt values; pass the secret in a variable, as in `$(NAME)`";

pub(super) fn reject_encrypted_values(translation: &mut Translation) {
    let passwords = super::tls::TLS_OPTION_GROUPS.iter().map(|(prefix, _)| format!("{prefix}.password"));
    for key in SECRET_KEYS.iter().map(|key| (*key).to_owned()).chain(passwords) {
        if let Some(entry) = translation.keys.get(&key).filter(|entry| entry.value.starts_with("encrypted:"))
        {
            translation.invalid(&entry.clone(), ENCRYPTED_VALUE);
        }
    }
}

pub(super) fn translate(translation: &mut Translation) {
    mechanisms(translation);
    loopback_users(translation);
    default_user_tags(translation);
    anonymous_users(translation);
}

fn mechanisms(translation: &mut Translation) {
    let Some((entries, origin)) = translation.keys.take_list("auth_mechanisms") else {
        if let Some(verify) = translation.keys.get("ssl_options.verify").cloned() {
            translation.set_list(
                "auth_mechanisms",
                DEFAULT_MECHANISMS.map(String::from).into(),
                &verify.origin,
            );
        }
        return;
    };
    let mut mechanisms = Vec::new();
    for Entry { value, origin, .. } in entries {
        if value == "EXTERNAL" && translation.is_enabled("rabbitmq_auth_mechanism_ssl") == Some(false) {
            let warning = format!(
                "{origin}: EXTERNAL is not offered, because rabbitmq_auth_mechanism_ssl is not enabled"
            );
            translation.warnings.push(warning);
        } else if value == "EXTERNAL" || DEFAULT_MECHANISMS.contains(&value.as_str()) {
            mechanisms.push(value);
        } else {
            translation.warnings.push(format!("{origin}: Warren does not offer the mechanism {value}"));
        }
    }
    translation.set_list("auth_mechanisms", mechanisms, &origin);
}

fn loopback_users(translation: &mut Translation) {
    let users = translation.keys.take_children("loopback_users");
    if let Some(entry) = translation.keys.take("loopback_users")
        && let Some(guest) = translation.word(&entry, &[("none", false), ("guest", true)])
    {
        translation.set("guest_loopback_only", guest.to_string(), &entry.origin);
        if !guest {
            return;
        }
    }
    let (mut others, mut origin) = (Vec::new(), None);
    for (user, entry) in users {
        // The image's default is a value of RabbitMQ's key, so that any later file replaces it.
        if user == "guest" && entry.value == "private" {
            translation.set("guest_private_networks", "true", &entry.origin);
            continue;
        }
        // RabbitMQ accepts any atom here, and public files have `loopback_users.ann = ann`. A value such as `True`
        // is meant as a restriction, so it must not be dropped.
        let is_true =
            ["true", "on", "yes", "1"].contains(&&*entry.value.trim_matches('"').to_ascii_lowercase());
        let restricted = if user == "guest" { translation.boolean(&entry) } else { Some(is_true) };
        match restricted {
            Some(restricted) if user == "guest" => {
                translation.set("guest_loopback_only", restricted.to_string(), &entry.origin);
            }
            Some(true) => {
                others.push(user);
                origin = Some(entry.origin);
            }
            Some(false) | None => {}
        }
    }
    if let Some(origin) = origin {
        translation.set_list("loopback_users", others, &origin);
    }
}

/// Translates `default_user_tags`. As in RabbitMQ, setting any tag replaces the default, `administrator`.
fn default_user_tags(translation: &mut Translation) {
    let tags = translation.keys.take_children("default_user_tags");
    let Some(origin) = tags.first().map(|(_, entry)| entry.origin.clone()) else { return };
    let granted = tags.into_iter().filter(|(_, entry)| translation.boolean(entry) == Some(true));
    let granted = granted.map(|(tag, _)| tag).collect();
    translation.set_list("default_user_tags", granted, &origin);
}

fn anonymous_users(translation: &mut Translation) {
    // RabbitMQ 3 had a separate user for anonymous MQTT clients. Warren would log them in as another user.
    let is_allowed = translation.keys.get("mqtt.allow_anonymous").is_none_or(|entry| entry.value != "false");
    for (old, new) in
        [("mqtt.default_user", "anonymous_login_user"), ("mqtt.default_pass", "anonymous_login_pass")]
    {
        let used = translation.keys.get(new).map_or("guest".to_owned(), |entry| entry.value.clone());
        if let Some(entry) = translation.keys.take(old).filter(|entry| is_allowed && entry.value != used) {
            translation.reject(&entry, format!("RabbitMQ 4 removed this key; use {new} instead"));
        }
    }
    // STOMP keeps `guest` as its default user in RabbitMQ, whereas Warren falls back to the anonymous user.
    if let Some(anonymous) = translation.keys.get("anonymous_login_user").cloned()
        && anonymous.value != "none"
        && translation.keys.get("stomp.default_user").is_none()
    {
        translation.set("stomp_default_user", "guest", &anonymous.origin);
        translation.set("stomp_default_password", "guest", &anonymous.origin);
    }
}
