//! Turns a handler's [`Answer`] into a response. Filtering, sorting and serializing a long listing happen on
//! a blocking thread.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde_json::Value;

use crate::answer::{self, Answer};
use crate::error::ApiError;
use crate::list::ListQuery;
use crate::offload::offload;
use crate::outbox::BodyWriter;

/// Lists up to this length are processed on the runtime, so that they do not queue behind long ones.
const INLINE_ITEMS_MAX: usize = 256;

/// # Errors
/// As [`ListQuery::apply`].
pub(crate) async fn response(
    answer: Answer,
    list: ListQuery,
    mut writer: BodyWriter,
) -> Result<Response, ApiError> {
    let body = match answer {
        Answer::Document(document) => writer.json(&list.only_columns(document)),
        Answer::LongDocument(document) => {
            offload(move || writer.json(&list.only_columns(document.write()))).await?
        }
        Answer::List(items) if is_quick(&items, &list) => writer.json(&list.apply(items)?),
        Answer::List(items) => list.offload(|list| Ok(writer.json(&list.apply(items)?))).await?,
        Answer::LongList(items) => list.offload(|list| Ok(writer.json(&list.apply(items.write())?))).await?,
        Answer::Listing(listing) => {
            let write = move |list: &ListQuery| {
                list.write(listing.as_ref(), &mut |text| writer.append(text))?;
                Ok(writer.finish())
            };
            list.offload(write).await?
        }
        Answer::Created => return Ok(answer::empty(StatusCode::CREATED)),
        Answer::CreatedAt(location) => {
            let mut response = answer::empty(StatusCode::CREATED);
            // The location is percent-encoded, so it is always a valid header value.
            if let Ok(location) = HeaderValue::from_str(&location) {
                response.headers_mut().insert(header::LOCATION, location);
            }
            return Ok(response);
        }
        Answer::Done => return Ok(answer::empty(StatusCode::NO_CONTENT)),
        Answer::No(document) => return Ok(answer::json(StatusCode::SERVICE_UNAVAILABLE, &document)),
    };
    Ok(answer::text("application/json", body))
}

/// The JSON document of an answer, for an event stream to compare with the previous one.
///
/// # Errors
/// 404 for an answer without a document, and as [`ListQuery::apply`].
pub(crate) async fn document(answer: Answer, list: ListQuery) -> Result<Value, ApiError> {
    match answer {
        Answer::Document(document) | Answer::No(document) => Ok(list.only_columns(document)),
        Answer::LongDocument(document) => offload(move || list.only_columns(document.write())).await,
        Answer::List(items) if is_quick(&items, &list) => list.apply(items),
        Answer::List(items) => list.offload(|list| list.apply(items)).await,
        Answer::LongList(items) => list.offload(|list| list.apply(items.write())).await,
        Answer::Listing(listing) => list.offload(move |list| list.document(listing.as_ref())).await,
        Answer::Created | Answer::CreatedAt(_) | Answer::Done => Err(ApiError::ObjectNotFound),
    }
}

fn is_quick(items: &[Value], list: &ListQuery) -> bool {
    items.len() <= INLINE_ITEMS_MAX && !list.uses_regex()
}
