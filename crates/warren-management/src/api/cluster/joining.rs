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

    pub(crate) async fn revoke_host(&self, host: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.plan([]).await?;
            let is_admitted = self.admin.admitted_hosts().iter().any(|one| one.eq_ignore_ascii_case(host));
            plan.depend_on(&is_admitted);
            plan.select([format!("host '{host}'")]);
            if is_admitted {
                plan.lose(format!(
                    "a certificate for '{host}' is refused, unless it names a seed or a member"
                ));
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.set_host_admitted(host, false)).await
    }

    pub(crate) async fn set_host_admitted(&self, host: &str, is_admitted: bool) -> Result<Reply, ApiError> {
        self.admin.set_host_admitted(host, is_admitted).await?;
        Ok(Reply::NoContent)
    }
}
