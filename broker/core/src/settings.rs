//! Stored settings that come from definitions: a virtual host's default queue type, and global parameters. Global parameters
//! are kept for export only; the broker does not act on any.

use bytes::Bytes;
use understudy_protocol::FieldTable;
use understudy_record::{Admin, QueueType, ShortStr, VhostId};

use crate::administration::{Refusal, refused};
use crate::arguments::{self, QUEUE_TYPE};
use crate::core::Core;
use crate::effect::Outputs;
use crate::state::State;
use crate::{MAX_GLOBAL_PARAMETER_BYTES, MAX_GLOBAL_PARAMETERS, SETTINGS_SINCE};

impl Core {
    pub(crate) fn set_default_queue_type(
        &mut self,
        vhost: &ShortStr,
        queue_type: QueueType,
        out: &mut Outputs,
    ) -> Result<(), Refusal> {
        let vhost = self.vhost_id(vhost)?;
        if self.state.vhost(vhost).default_queue_type == queue_type {
            return Ok(());
        }
        self.write_setting("a default queue type", Admin::DefaultQueueType { vhost, queue_type }, out)
    }

    pub(crate) fn set_global_parameter(
        &mut self,
        name: ShortStr,
        value: String,
        out: &mut Outputs,
    ) -> Result<(), Refusal> {
        let parameters = &self.state.global_parameters;
        let stored = parameters.get(&name);
        if stored.map_or("", String::as_str) == value {
            return Ok(());
        }
        if name.is_empty() {
            return refused("a global parameter needs a name");
        }
        if value.len() > MAX_GLOBAL_PARAMETER_BYTES {
            return refused(format!("the value is longer than {MAX_GLOBAL_PARAMETER_BYTES} bytes"));
        }
        if stored.is_none() && parameters.len() >= MAX_GLOBAL_PARAMETERS {
            return refused(format!(
                "the limit of {MAX_GLOBAL_PARAMETERS} global parameters is reached; remove one first"
            ));
        }
        self.write_setting("a global parameter", Admin::GlobalParameter { name, value }, out)
    }

    fn write_setting(&mut self, what: &str, change: Admin, out: &mut Outputs) -> Result<(), Refusal> {
        if self.cluster_version < SETTINGS_SINCE {
            return Err(Refusal::Unsupported(format!(
                "{what} needs cluster version {SETTINGS_SINCE}, and this cluster is at version {}; upgrade all replicas, \
                 then set it again",
                self.cluster_version
            )));
        }
        self.write_admin(change, out)
    }

    /// Adds the virtual host's default type to the arguments of a new queue that names none. As in RabbitMQ, a transient,
    /// exclusive or auto-delete queue stays classic. Returns the encoded arguments if it changed them.
    pub(crate) fn add_default_queue_type(
        &self,
        vhost: VhostId,
        name: &ShortStr,
        is_permanent: bool,
        table: &mut FieldTable,
    ) -> Option<Bytes> {
        let vhost = self.state.vhost(vhost);
        let is_classic = vhost.default_queue_type == QueueType::Classic || !is_permanent;
        if is_classic || table.contains(QUEUE_TYPE) || vhost.names.contains_key(name) {
            return None;
        }
        table.insert(ShortStr::from_static(QUEUE_TYPE), vhost.default_queue_type.name());
        Some(arguments::encode(table))
    }
}

impl State {
    /// The changes that recreate these settings, in a fixed order.
    pub(crate) fn settings(&self) -> impl Iterator<Item = Admin> {
        let vhosts = self.vhosts.iter().filter(|vhost| vhost.default_queue_type != QueueType::Classic);
        let types =
            vhosts.map(|vhost| Admin::DefaultQueueType { vhost: vhost.id, queue_type: vhost.default_queue_type });
        let parameters = self.global_parameters.iter();
        types.chain(parameters.map(|(name, value)| Admin::GlobalParameter { name: name.clone(), value: value.clone() }))
    }
}
