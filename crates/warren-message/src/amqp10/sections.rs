//! Finds the sections of an encoded message (§3.2) without decoding its body.

use super::decode::{self, DecodeError, decode, raw_bytes, skip};
use super::descriptor::{
    APPLICATION_PROPERTIES, DATA, DELIVERY_ANNOTATIONS, FOOTER, HEADER, MESSAGE_ANNOTATIONS, PROPERTIES,
    SEQUENCE, VALUE,
};
use super::value::Value;

/// An error in an encoded message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain each variant")]
pub enum MessageError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("a section is unknown, repeated or out of order")]
    UnexpectedSection,
    #[error("the message has no body")]
    NoBody,
    #[error("invalid {0}")]
    Invalid(&'static str),
    #[error("the annotation key {0} is not a symbol that starts with 'x-'")]
    AnnotationKey(String),
    #[error("the annotation x-cc must be a list of routing keys")]
    RoutingKeys,
    #[error("the annotations exceed {0} bytes or {1} entries")]
    TooManyAnnotations(usize, usize),
}

/// The kind of sections that a body consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyKind {
    /// One or more `data` sections.
    Data,
    /// One or more `amqp-sequence` sections.
    Sequence,
    /// One `amqp-value` section.
    Value,
}

/// The sections of a message, as slices of its encoding.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sections<'a> {
    /// The header's list.
    pub header: Option<&'a [u8]>,
    /// The map of message annotations.
    pub annotations: Option<&'a [u8]>,
    /// The list of properties.
    pub properties: Option<&'a [u8]>,
    /// The map of application properties.
    pub application_properties: Option<&'a [u8]>,
    /// The kind of body, if there is one.
    pub body_kind: Option<BodyKind>,
    /// Everything from the message annotations on.
    pub from_annotations: &'a [u8],
    /// Everything from the properties on: the bare message and the footer.
    pub from_properties: &'a [u8],
    /// Everything from the body on.
    pub from_body: &'a [u8],
}

impl<'a> Sections<'a> {
    /// Splits a message into its sections.
    ///
    /// # Errors
    /// Returns a [`MessageError`] if a section is truncated, unknown or misplaced.
    pub fn parse(mut rest: &'a [u8]) -> Result<Self, MessageError> {
        let (mut sections, mut previous) = (Self::default(), 0);
        while !rest.is_empty() {
            let from_here = rest;
            let (code, value) = next_section(&mut rest)?;
            let repeats = code == previous && matches!(code, DATA | SEQUENCE);
            let is_second_body = sections.body_kind.is_some() && code != FOOTER;
            if !repeats && (code <= previous || is_second_body) {
                return Err(MessageError::UnexpectedSection);
            }
            for (first, slice) in [
                (MESSAGE_ANNOTATIONS, &mut sections.from_annotations),
                (PROPERTIES, &mut sections.from_properties),
                (DATA, &mut sections.from_body),
            ] {
                if previous < first && code >= first {
                    *slice = from_here;
                }
            }
            match code {
                HEADER => sections.header = Some(value),
                DELIVERY_ANNOTATIONS | FOOTER => {}
                MESSAGE_ANNOTATIONS => sections.annotations = Some(value),
                PROPERTIES => sections.properties = Some(value),
                APPLICATION_PROPERTIES => sections.application_properties = Some(value),
                DATA if matches!(value, [0xa0 | 0xb0, ..]) => sections.body_kind = Some(BodyKind::Data),
                DATA => return Err(MessageError::Invalid("data section")),
                SEQUENCE => sections.body_kind = Some(BodyKind::Sequence),
                VALUE => sections.body_kind = Some(BodyKind::Value),
                _ => return Err(MessageError::UnexpectedSection),
            }
            previous = code;
        }
        Ok(sections)
    }

    /// Returns the payload of each data section.
    pub fn data(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.from_body;
        let sections = std::iter::from_fn(move || next_section(&mut rest).ok());
        sections.map_while(|(code, value)| raw_bytes(value).filter(|_| code == DATA))
    }

    /// Decodes an `amqp-value` body. Any other body yields null.
    ///
    /// # Errors
    /// Returns a [`MessageError`] if the value is malformed or exceeds a limit.
    pub fn decode_value(&self) -> Result<Value, MessageError> {
        if self.body_kind != Some(BodyKind::Value) {
            return Ok(Value::Null);
        }
        Ok(decode(&mut next_section(&mut { self.from_body })?.1)?)
    }

    /// Decodes the properties section.
    ///
    /// # Errors
    /// Returns a [`MessageError`] if the section is not a valid list.
    pub fn decode_properties(&self) -> Result<MessageProperties, MessageError> {
        let mut fields = decode_list(self.properties)?.into_iter();
        let mut next = || fields.next().unwrap_or_default();
        Ok(MessageProperties {
            message_id: next(),
            user_id: next(),
            to: next(),
            subject: next(),
            reply_to: next(),
            correlation_id: next(),
            content_type: next(),
            content_encoding: next(),
            absolute_expiry_time: next(),
            creation_time: next(),
            group_id: next(),
            group_sequence: next(),
            reply_to_group_id: next(),
        })
    }
}

/// The fields of the properties section (§3.2.4). An absent field is null.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs, reason = "the specification's fields")]
pub struct MessageProperties {
    pub message_id: Value,
    pub user_id: Value,
    pub to: Value,
    pub subject: Value,
    pub reply_to: Value,
    pub correlation_id: Value,
    pub content_type: Value,
    pub content_encoding: Value,
    pub absolute_expiry_time: Value,
    pub creation_time: Value,
    pub group_id: Value,
    pub group_sequence: Value,
    pub reply_to_group_id: Value,
}

impl MessageProperties {
    /// Returns the properties section.
    #[must_use]
    pub fn into_section(self) -> Value {
        let fields = vec![
            self.message_id,
            self.user_id,
            self.to,
            self.subject,
            self.reply_to,
            self.correlation_id,
            self.content_type,
            self.content_encoding,
            self.absolute_expiry_time,
            self.creation_time,
            self.group_id,
            self.group_sequence,
            self.reply_to_group_id,
        ];
        Value::composite(PROPERTIES, fields)
    }
}

/// Returns the map of message annotations, without reading the sections after it.
pub(super) fn leading_annotations(mut rest: &[u8]) -> Option<&[u8]> {
    let mut sections = std::iter::from_fn(|| next_section(&mut rest).ok());
    sections.find(|(code, _)| *code == MESSAGE_ANNOTATIONS).map(|(_, map)| map)
}

fn next_section<'a>(rest: &mut &'a [u8]) -> Result<(u64, &'a [u8]), MessageError> {
    *rest = rest.strip_prefix(&[0]).ok_or(MessageError::UnexpectedSection)?;
    let code = decode::descriptor(rest)?.code().ok_or(MessageError::UnexpectedSection)?;
    Ok((code, skip(rest)?))
}

pub(super) fn decode_list(section: Option<&[u8]>) -> Result<Vec<Value>, MessageError> {
    match section.map(|mut section| decode(&mut section)).transpose()? {
        Some(Value::List(fields)) => Ok(fields),
        Some(Value::Null) | None => Ok(Vec::new()),
        Some(_) => Err(MessageError::Invalid("section: expected a list")),
    }
}

pub(super) fn decode_map(section: Option<&[u8]>) -> Result<Vec<(Value, Value)>, MessageError> {
    match section.map(|mut section| decode(&mut section)).transpose()? {
        Some(Value::Map(entries)) => Ok(entries),
        Some(Value::Null) | None => Ok(Vec::new()),
        Some(_) => Err(MessageError::Invalid("section: expected a map")),
    }
}

/// Returns the name of an annotation. RabbitMQ defines no keys outside `x-`, so it must refuse them (§3.2.10).
pub(super) fn annotation_name(key: &Value) -> Result<&str, MessageError> {
    match key {
        Value::Symbol(name) if name.starts_with("x-") => Ok(name),
        other => Err(MessageError::AnnotationKey(format!("{other:?}").chars().take(100).collect())),
    }
}
