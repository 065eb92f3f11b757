//! Turns a handler's [`Reply`] into a response. Long lists are filtered, sorted and serialized on a blocking
//! thread.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde_json::Value;
use warren_api::UNRESPONSIVE_NODES_HEADER;

use super::list::ListQuery;
use super::outbox::BodyWriter;
use super::reply::{self, Reply};
use crate::error::ApiError;
use crate::offload::offload;

/// Lists up to this length are processed on the runtime, so that they do not queue behind long ones.
const INLINE_ITEMS_MAX: usize = 256;

/// Converts a handler's reply to an HTTP response, applying the list parameters.
///
/// # Errors
/// Fails in the same cases as [`ListQuery::apply`].
pub(crate) async fn response(
    reply: Reply,
    list: ListQuery,
    mut writer: BodyWriter,
) -> Result<Response, ApiError> {
    let body = match reply {
        Reply::Document(document) => writer.json(&list.select_columns(document)),
        Reply::DeferredDocument(document) => {
            offload(move || writer.json(&list.select_columns(document.build()))).await?
        }
        Reply::List(items) if can_run_inline(&items, &list) => writer.json(&list.apply(items)?),
        Reply::List(items) => list.offload(|list| Ok(writer.json(&list.apply(items)?))).await?,
        Reply::PartialList(items, nodes) => {
            let names =
                HeaderValue::from_str(&nodes.join(", ")).unwrap_or(HeaderValue::from_static("unknown"));
            let body =
                list.offload(move |list| Ok(writer.json(&name_missing(list.apply(items)?, nodes)))).await?;
            let mut response = reply::text("application/json", body);
            response.headers_mut().insert(UNRESPONSIVE_NODES_HEADER, names);
            return Ok(response);
        }
        Reply::DeferredList(items) => {
            list.offload(|list| Ok(writer.json(&list.apply(items.build())?))).await?
        }
        Reply::Listing(listing) => {
            let write = move |list: &ListQuery| {
                list.write(listing.as_ref(), &mut |text| writer.append(text))?;
                Ok(writer.finish())
            };
            list.offload(write).await?
        }
        Reply::Lines(lines) => {
            let write = move || {
                writer.append(&lines.build());
                writer.finish()
            };
            return Ok(reply::text(reply::JSON_LINES, offload(write).await?));
        }
        Reply::Created => return Ok(reply::empty(StatusCode::CREATED)),
        Reply::CreatedAt(location) => {
            let mut response = reply::empty(StatusCode::CREATED);
            // The location is percent-encoded, so it is always a valid header value.
            if let Ok(location) = HeaderValue::from_str(&location) {
                response.headers_mut().insert(header::LOCATION, location);
            }
            return Ok(response);
        }
        Reply::NoContent => return Ok(reply::empty(StatusCode::NO_CONTENT)),
        Reply::CheckFailed(document) => return Ok(reply::json(StatusCode::SERVICE_UNAVAILABLE, &document)),
    };
    Ok(reply::text("application/json", body))
}

/// Converts a reply to a JSON document, which an event stream compares with the previous one.
///
/// # Errors
/// Returns 404 if the reply has no document, or any error from [`ListQuery::apply`].
pub(crate) async fn document(reply: Reply, list: ListQuery) -> Result<Value, ApiError> {
    match reply {
        Reply::Document(document) | Reply::CheckFailed(document) => Ok(list.select_columns(document)),
        Reply::DeferredDocument(document) => offload(move || list.select_columns(document.build())).await,
        Reply::List(items) if can_run_inline(&items, &list) => list.apply(items),
        Reply::List(items) => list.offload(|list| list.apply(items)).await,
        Reply::PartialList(items, nodes) => {
            list.offload(move |list| Ok(name_missing(list.apply(items)?, nodes))).await
        }
        Reply::DeferredList(items) => list.offload(|list| list.apply(items.build())).await,
        Reply::Listing(listing) => list.offload(move |list| list.document(listing.as_ref())).await,
        Reply::Lines(_) | Reply::Created | Reply::CreatedAt(_) | Reply::NoContent => {
            Err(ApiError::ObjectNotFound)
        }
    }
}

/// Adds the nodes to a page. A plain list has no place for them.
fn name_missing(mut listed: Value, nodes: Vec<String>) -> Value {
    if let Value::Object(page) = &mut listed {
        page.insert("unresponsive_nodes".to_owned(), nodes.into());
    }
    listed
}

fn can_run_inline(items: &[Value], list: &ListQuery) -> bool {
    items.len() <= INLINE_ITEMS_MAX && !list.uses_regex()
}
