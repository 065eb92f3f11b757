//! The fake broker has a generated secret, and accepts every admission.

use async_trait::async_trait;
use warren_broker::admin::{AdminError, Joining};

use super::FakeBroker;

#[async_trait]
impl Joining for FakeBroker {
    async fn generated_secret(&self) -> Result<String, AdminError> {
        Ok("the secret of the fake cluster".to_owned())
    }

    fn admitted_hosts(&self) -> Vec<String> {
        vec!["four.example".to_owned()]
    }

    async fn set_host_admitted(&self, _: &str, _: bool) -> Result<(), AdminError> {
        Ok(())
    }
}
