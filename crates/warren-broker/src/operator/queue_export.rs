//! Exports a queue's messages, through the node that serves it.

use futures_util::future::BoxFuture;
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::{AmqpError, ReplyCode};

use super::Operator;
use super::admin::{AdminError, Export, Exported};
use super::messages::unexpected;
use crate::messages::export::cursor::Cursor;

impl Operator {
    /// Returns a page of an export. A call changes nothing, so it can be retried. The method sets [`Export::queue`]
    /// itself. The caller must have checked the user's read permission on the queue.
    pub fn export_messages<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        request: Export,
    ) -> BoxFuture<'a, Result<Exported, AdminError>> {
        Box::pin(async move {
            let spec = self.find_readable(vhost, queue)?;
            if let Some(text) = &request.cursor {
                let refuse = |text| AmqpError::new(ReplyCode::PreconditionFailed, text);
                let cursor = Cursor::parse(text).ok_or_else(|| {
                    refuse("invalid cursor: expected the value of `next` from the previous page")
                })?;
                if !cursor.is_for(&spec) {
                    return Err(refuse(
                        "the queue was replaced during the export, or is transient and has moved to another node",
                    )
                    .into());
                }
            }
            let request = OperatorRequest::Export(Export { queue: spec.id, ..request });
            match self.broker.ask_server(&spec, request).await? {
                Reply::Exported(page) => Ok(page),
                other => Err(unexpected(&other)),
            }
        })
    }
}
