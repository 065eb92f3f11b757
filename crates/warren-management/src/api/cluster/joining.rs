//! The generated cluster secret and the admitted hosts, which let new nodes join. RabbitMQ has no such routes.

use warren_api::{AdmittedHost, ClusterSecret};

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn cluster_secret(&self) -> Result<Reply, ApiError> {
        Ok(Reply::document(&ClusterSecret { secret: self.admin.generated_secret().await? }))
    }

    pub(crate) fn admitted_hosts(&self) -> Reply {
        Reply::list(self.admin.admitted_hosts().into_iter().map(|host| AdmittedHost { host }))
    }

    pub(crate) async fn set_host_admitted(&self, host: &str, is_admitted: bool) -> Result<Reply, ApiError> {
        self.admin.set_host_admitted(host, is_admitted).await?;
        Ok(Reply::NoContent)
    }
}
