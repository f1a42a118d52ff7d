//! Notices a cluster that runs on copies of another's volumes, if it has another name. Its log has the original's ID, so its links
//! would take the original's messages.

use understudy_core::{AdminCommand, Core, DEFAULT_VHOST};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::own_queue;

/// The component and name of the internal parameter whose value is the name of the cluster that runs the links.
const HOME: &str = "understudy.link-home";

/// What has to be committed before links are planned.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Changes {
    pub commands: Vec<AdminCommand>,
    /// The name of the original, if the commands stop its links as in a restored cluster.
    pub original: Option<String>,
}

/// `log` and `name` are this cluster's.
pub fn claim(core: &Core, log: LogId, name: &str) -> Changes {
    let (key, default) = (ShortStr::from_static(HOME), ShortStr::from_static(DEFAULT_VHOST));
    let stored: Option<ParameterSpec> = core.parameter(&default, &key, &key);
    let queues = core.internal_parameters(&ShortStr::from_static(own_queue::COMPONENT));
    let all = core.parameters().into_iter().chain(queues.into_iter().map(|it| (default.clone(), it)));
    let own: Vec<(ShortStr, ParameterSpec)> = all.filter(|(_, it)| !it.is_quota() && it.owner == log).collect();
    let value: &str = if own.is_empty() { "" } else { name };
    if stored.as_ref().map_or(value.is_empty(), |it| it.value == value && it.owner == log) {
        return Changes::default();
    }
    let original: Option<String> = stored.filter(|it| it.owner == log && !own.is_empty()).map(|it| it.value);
    let disowned = own.into_iter().filter(|_| original.is_some());
    let disowned = disowned.map(|(vhost, it)| (vhost, ParameterSpec { owner: LogId(!log.0), ..it }));
    let home = ParameterSpec { component: key.clone(), name: key, value: value.to_owned(), owner: log, origin: log };
    // The name comes last, so that a new primary repeats the rest.
    let commands =
        disowned.chain([(default, home)]).map(|(vhost, parameter)| AdminCommand::SetParameter { vhost, parameter });
    Changes { commands: commands.collect(), original }
}
