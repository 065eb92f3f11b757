//! Applies the commands for runtime parameters. A value is opaque here and is interpreted by the component
//! that owns it.

use warren_proto::catalogue::ParameterRecord;
use warren_types::{AmqpError, ReplyCode};

use super::Effect;
use crate::names::{amqp_error, check_length, check_name, no_vhost};
use crate::state::Catalogue;

/// The component name of the runtime parameters that mark a queue as having a backlog on another broker. Each
/// parameter is named after its queue. If its value is `true`, new messages wait behind the backlog.
pub const AWAITS_BACKLOG: &str = "warren-backlog";

/// Maximum length of a value, in bytes.
const VALUE_MAX_BYTES: usize = 256 * 1024;

impl Catalogue {
    pub(super) fn set_parameter(&mut self, record: &ParameterRecord) -> Result<Effect, AmqpError> {
        if let Some(vhost) = record.vhost.as_deref()
            && !self.vhosts.contains_key(vhost)
        {
            return Err(no_vhost(vhost));
        }
        check_name("parameter name", &record.name)?;
        check_length("component", &record.component)?;
        if record.value.len() > VALUE_MAX_BYTES {
            let text = format!("a parameter's value is at most {VALUE_MAX_BYTES} bytes long");
            return Err(amqp_error(ReplyCode::PreconditionFailed, text));
        }
        self.update_linked_queue(record);
        let key = (record.vhost.clone(), record.component.clone(), record.name.clone());
        match self.parameters.insert(key, record.clone()) {
            None => Ok(Effect::created()),
            Some(before) if before == *record => Ok(Effect::unchanged()),
            Some(_) => Ok(Effect::changed()),
        }
    }

    /// Updates `linked_queues` if this is a backlog parameter.
    pub(crate) fn update_linked_queue(&mut self, record: &ParameterRecord) {
        if let (Some(vhost), AWAITS_BACKLOG) = (&record.vhost, record.component.as_str()) {
            self.linked_queues.insert((vhost.clone(), record.name.clone()), record.value == "true");
        }
    }

    pub(super) fn clear_parameter(&mut self, vhost: Option<&str>, component: &str, name: &str) -> Effect {
        if let (Some(vhost), AWAITS_BACKLOG) = (vhost, component) {
            self.linked_queues.remove(&(vhost.to_owned(), name.to_owned()));
        }
        let key = (vhost.map(str::to_owned), component.to_owned(), name.to_owned());
        if self.parameters.remove(&key).is_some() { Effect::changed() } else { Effect::unchanged() }
    }
}
