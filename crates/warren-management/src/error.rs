//! Errors of the HTTP API. Each maps to a status code and RabbitMQ's `error` and `reason` fields.

use axum::http::StatusCode;
use serde_json::Value;
use warren_api::{Preview, without_terms};
use warren_broker::admin::AdminError;
use warren_types::ReplyCode;

/// The line length above which RabbitMQ wraps a list in an error message.
const LINE_MAX_CHARS: usize = 80;

/// RabbitMQ's reason for a page that is not a number, and for an invalid regular expression in a list's filter.
pub(crate) const INVALID_LIST_QUERY: &str = "Pagination parameters are invalid";

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApiError {
    /// 400: the request is invalid.
    BadRequest(String),
    /// 400 with a list as its reason, which is how RabbitMQ encodes an Erlang tuple: `["not_boolean", "maybe"]`.
    BadTerm(Vec<String>),
    /// 400 for invalid pagination, which has its own `error` values.
    BadPage(&'static str, String),
    /// 401 with an empty body: the request has no credentials.
    NoCredentials,
    /// Like `NoCredentials`, with a reason.
    LoginRequired(&'static str),
    /// 401: unknown user or wrong password.
    LoginFailed,
    /// 401: no backend accepts the token.
    TokenRefused,
    /// 401: the user is authenticated but lacks a permission. RabbitMQ does not use 403 for this.
    NotAuthorised(String),
    /// 404 on GET and DELETE: unknown path or object.
    ObjectNotFound,
    /// 404 on PUT and POST: an object that the request refers to does not exist.
    ParentNotFound(String),
    /// 406: the client does not accept JSON.
    NotAcceptable,
    /// 405, with the allowed methods.
    MethodNotAllowed(String),
    /// 405 with a reason: the operation is disabled for all users.
    Disallowed(String),
    /// 409: the object is in use.
    Conflict(String),
    /// 409 with the new plan: the plan of the request's token no longer holds.
    PlanChanged(Box<Preview>),
    /// 412: the object is protected from deletion.
    PreconditionFailed(String),
    /// 408: reading the body timed out.
    BodyTimeout,
    /// 429: the user has reached a limit.
    TooManyRequests(String),
    /// 503: the cluster cannot serve the request right now.
    Unavailable(String),
}

impl ApiError {
    /// Returns the HTTP status code.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::BadRequest(_) | Self::BadTerm(_) | Self::BadPage(..) => StatusCode::BAD_REQUEST,
            Self::NoCredentials
            | Self::LoginRequired(_)
            | Self::LoginFailed
            | Self::TokenRefused
            | Self::NotAuthorised(_) => StatusCode::UNAUTHORIZED,
            Self::ObjectNotFound | Self::ParentNotFound(_) => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed(_) | Self::Disallowed(_) => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::Conflict(_) | Self::PlanChanged(_) => StatusCode::CONFLICT,
            Self::PreconditionFailed(_) => StatusCode::PRECONDITION_FAILED,
            Self::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::TooManyRequests(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Returns the response's `error` and `reason` fields, or `None` if the body is empty.
    pub(crate) fn error_and_reason(&self) -> Option<(&str, Value)> {
        let (error, reason) = match self {
            Self::BadRequest(reason) => ("bad_request", reason.as_str()),
            Self::BadTerm(term) => return Some(("bad_request", term.as_slice().into())),
            Self::BadPage(error, reason) => (*error, reason.as_str()),
            Self::NoCredentials | Self::MethodNotAllowed(_) | Self::NotAcceptable => return None,
            Self::LoginRequired(reason) => ("not_authorized", *reason),
            Self::LoginFailed => ("not_authorized", "Login failed"),
            Self::TokenRefused => ("not_authorized", "Not_Authorized"),
            Self::NotAuthorised(reason) => ("not_authorised", reason.as_str()),
            Self::ObjectNotFound => ("Object Not Found", "Not Found"),
            Self::ParentNotFound(reason) => ("not_found", reason.as_str()),
            Self::Disallowed(reason) => ("method_not_allowed", reason.as_str()),
            Self::Conflict(reason) => ("conflict", reason.as_str()),
            Self::PlanChanged(_) => {
                ("plan_changed", "the plan has changed since its preview; nothing was done")
            }
            Self::PreconditionFailed(reason) => ("precondition_failed", reason.as_str()),
            Self::BodyTimeout => ("request_timeout", "timed out reading the request body"),
            Self::TooManyRequests(reason) => ("too_many_requests", reason.as_str()),
            Self::Unavailable(reason) => ("unavailable", reason.as_str()),
        };
        Some((error, reason.into()))
    }

    /// Rewrites the texts that imitate RabbitMQ for the management UI, which shows them to people.
    pub(crate) fn for_ui(self) -> Self {
        if let Self::BadRequest(reason) = &self {
            Self::BadRequest(match reason.as_str() {
                // The UI sends only valid page numbers.
                INVALID_LIST_QUERY => "the filter is not a valid regular expression".to_owned(),
                reason => without_terms(reason).replace("Validation failed\n\n", "Validation failed: "),
            })
        } else if let Self::BadTerm(term) = &self {
            Self::BadRequest(without_terms(&Value::from(term.as_slice()).to_string()))
        } else if let Self::ParentNotFound(reason) = &self {
            Self::ParentNotFound(without_terms(reason))
        } else {
            self
        }
    }

    pub(crate) fn not_authorised_for_object() -> Self {
        Self::NotAuthorised("User not authorised to access object".to_owned())
    }

    pub(crate) fn stopping() -> Self {
        Self::Unavailable("the node is stopping".to_owned())
    }

    /// Creates an error in the form of an Erlang tuple with a tag and a value.
    pub(crate) fn term(word: &str, value: &str) -> Self {
        Self::BadTerm(vec![word.to_owned(), value.to_owned()])
    }

    /// Reports missing keys in RabbitMQ's format: a list of tuples, broken into lines if it is long.
    pub(crate) fn missing(keys: &[&str]) -> Self {
        let tuples: Vec<String> = keys.iter().map(|key| format!("{{key_missing,{key}}}")).collect();
        let line = format!("[{}]", tuples.join(","));
        Self::BadRequest(if line.len() > LINE_MAX_CHARS {
            format!("[{}]", tuples.join(",\n "))
        } else {
            line
        })
    }
}

/// Converts the broker's error for a GET or DELETE.
impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::NotFound => Self::ObjectNotFound,
            AdminError::Unavailable(reason) => Self::Unavailable(reason),
            AdminError::Refused(refusal) => match refusal.code {
                ReplyCode::NotFound => Self::ObjectNotFound,
                // RabbitMQ uses this message for every missing permission.
                ReplyCode::AccessRefused => Self::NotAuthorised("Access refused.".to_owned()),
                ReplyCode::ReplySuccess
                | ReplyCode::ContentTooLarge
                | ReplyCode::NoRoute
                | ReplyCode::NoConsumers
                | ReplyCode::ConnectionForced
                | ReplyCode::ResourceLocked
                | ReplyCode::PreconditionFailed
                | ReplyCode::FrameError
                | ReplyCode::SyntaxError
                | ReplyCode::CommandInvalid
                | ReplyCode::ChannelError
                | ReplyCode::UnexpectedFrame
                | ReplyCode::ResourceError
                | ReplyCode::NotAllowed
                | ReplyCode::NotImplemented => Self::BadRequest(refusal.text),
                ReplyCode::InternalError => Self::Unavailable(refusal.text),
            },
        }
    }
}

impl ApiError {
    /// Converts the broker's error for a publish or a get. Unless a permission is missing,
    /// RabbitMQ reports the error that closed the channel.
    pub(crate) fn from_channel_error(error: AdminError) -> Self {
        match error {
            AdminError::Refused(refusal) => match Self::from(AdminError::Refused(refusal.clone())) {
                Self::BadRequest(_) => {
                    Self::BadRequest(format!("{} {}", refusal.code.code(), refusal.reply_text()))
                }
                Self::NotAuthorised(_) => Self::NotAuthorised(refusal.reply_text()),
                other => other,
            },
            AdminError::NotFound | AdminError::Unavailable(_) => Self::from(error),
        }
    }

    /// Converts the broker's error for a PUT, where "not found" refers to an object that the new one depends
    /// on. `absent` is the reason to report in that case.
    pub(crate) fn from_put_error(error: AdminError, absent: &str) -> Self {
        let text = match &error {
            AdminError::Refused(refusal) => refusal.text.clone(),
            AdminError::NotFound | AdminError::Unavailable(_) => absent.to_owned(),
        };
        match Self::from(error) {
            Self::ObjectNotFound => Self::ParentNotFound(text),
            other => other,
        }
    }
}

/// The reason why an import of definitions failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportError {
    /// The definitions are invalid. A retry will fail too.
    Refused(String),
    /// The cluster is unavailable. A retry may succeed.
    Unavailable(String),
}

impl From<ApiError> for ImportError {
    fn from(error: ApiError) -> Self {
        match (&error, error.error_and_reason()) {
            (ApiError::Unavailable(reason), _) => Self::Unavailable(reason.clone()),
            (_, Some((_, Value::String(reason)))) => Self::Refused(reason),
            (_, Some((_, reason))) => Self::Refused(reason.to_string()),
            (_, None) => Self::Refused("refused".to_owned()),
        }
    }
}

impl std::fmt::Display for ImportError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(reason) | Self::Unavailable(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for ImportError {}
