//! Converts catalogs and replies to and from their gRPC messages.

use std::collections::BTreeSet;

use understudy_core::{AdminCommand, Core, Definitions};
use understudy_group::{Catalog, Configuration, GroupState, Held, Local, RUNNING, Reply, Role, STOPPED, Stamp};
use understudy_proto::admin_change::Change;
use understudy_proto::limit_change::Of;
use understudy_proto::{self as wire, Limit};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::admin::{command_from_wire, definitions_to_wire};

/// What a catalog has of a set's definitions: of the topology, only that of spread virtual hosts.
pub(super) fn catalog_definitions(core: &Core, local: &Local) -> Definitions {
    definitions_of(core, local, |held| matches!(held.role, Role::Spread | Role::Draining(_)))
}

/// A set's definitions, with the topology of the chosen virtual hosts.
pub(super) fn definitions_of(core: &Core, local: &Local, is_chosen: impl Fn(&Held) -> bool) -> Definitions {
    let chosen: BTreeSet<_> =
        local.vhosts.iter().filter(|held| is_chosen(held)).map(|held| held.name.as_bytes()).collect();
    let mut definitions = core.definitions(!chosen.is_empty());
    retain_topology(&mut definitions, &chosen);
    definitions
}

/// `configuration` is the one from which the catalog's was read.
pub(super) fn catalog_message(catalog: &Catalog, configuration: wire::SetConfiguration) -> wire::GroupCatalog {
    let (Stamp { epoch, index }, state, hints) = (catalog.stamp, catalog.state.to_json(), to_json(&catalog.hints));
    wire::GroupCatalog { epoch, index, state, hints, configuration: Some(configuration) }
}

pub(super) fn read_reply(sent: wire::CatalogSyncReply) -> Result<Reply, String> {
    Ok(Reply::new(
        from_json(&sent.report)?,
        Some(from_json(&sent.standing)?),
        sent.configuration.map(read_configuration).transpose()?,
    ))
}

pub(super) fn from_json<T: serde::de::DeserializeOwned>(json: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| error.to_string())
}

pub(super) fn read_catalog(sent: wire::GroupCatalog) -> Result<Catalog, String> {
    Ok(Catalog {
        stamp: Stamp { epoch: sent.epoch, index: sent.index },
        state: GroupState::parse(&sent.state)?,
        hints: serde_json::from_str(&sent.hints).map_err(|error| format!("the placements cannot be read: {error}"))?,
        configuration: read_configuration(sent.configuration.ok_or("the catalog has no configuration")?)?,
    })
}

/// Fails as a whole, because an item that was skipped would be deleted.
pub(super) fn read_configuration(sent: wire::SetConfiguration) -> Result<Configuration, String> {
    let commands =
        sent.changes.into_iter().map(command_from_wire).chain(sent.parameters.into_iter().map(read_parameter));
    let commands: Vec<AdminCommand> = commands.collect::<Result<_, _>>()?;
    Ok(Configuration::new(commands, sent.open_guest))
}

/// `log` is the one that `definitions` come from.
pub(super) fn configuration(mut definitions: Definitions, log: LogId) -> wire::SetConfiguration {
    let parameter = |(vhost, it): (ShortStr, ParameterSpec)| wire::SetParameter {
        vhost: vhost.to_string(),
        component: it.component.to_string(),
        name: it.name.to_string(),
        value: it.value,
        origin: it.origin.to_string(),
        stopped: it.owner != log,
    };
    let parameters = std::mem::take(&mut definitions.parameters).into_iter().map(parameter).collect();
    let all = joined(definitions);
    let open_guest = all.open_guest;
    let changes = changes(all).map(|change| wire::AdminChange { change: Some(change) }).collect();
    wire::SetConfiguration { changes, parameters, open_guest }
}

pub(super) fn joined(definitions: Definitions) -> wire::Definitions {
    let mut whole = wire::Definitions::default();
    definitions_to_wire(definitions).into_iter().for_each(|part| whole.append(part));
    whole
}

/// Drops the exchanges, queues and bindings of all other virtual hosts.
pub(super) fn retain_topology(definitions: &mut Definitions, vhosts: &BTreeSet<&[u8]>) {
    definitions.exchanges.retain(|(vhost, _)| vhosts.contains(vhost.as_bytes()));
    definitions.queues.retain(|(vhost, _)| vhosts.contains(vhost.as_bytes()));
    definitions.bindings.retain(|binding| vhosts.contains(binding.vhost.as_bytes()));
}

pub(super) fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("every map has text keys")
}

fn read_parameter(sent: wire::SetParameter) -> Result<AdminCommand, String> {
    let name = |text: &str| ShortStr::try_from(text).map_err(|_| format!("the name '{text}' is too long"));
    let parameter = ParameterSpec {
        component: name(&sent.component)?,
        name: name(&sent.name)?,
        value: sent.value,
        owner: if sent.stopped { STOPPED } else { RUNNING },
        origin: sent.origin.parse().map_err(|error| format!("a parameter's origin cannot be read: {error}"))?,
    };
    Ok(AdminCommand::SetParameter { vhost: name(&sent.vhost)?, parameter })
}

pub(super) fn changes(all: wire::Definitions) -> impl Iterator<Item = Change> {
    let of_vhosts = all.vhosts.iter().flat_map(|it| {
        [(Limit::MaxConnections, it.max_connections), (Limit::MaxQueues, it.max_queues)]
            .map(|(limit, value)| (Of::Vhost(it.name.clone()), limit, value))
    });
    let of_users = all.users.iter().flat_map(|it| {
        [(Limit::MaxConnections, it.max_connections), (Limit::MaxChannels, it.max_channels)]
            .map(|(limit, value)| (Of::User(it.name.clone()), limit, value))
    });
    let limits: Vec<_> = (of_vhosts.chain(of_users).filter(|(.., value)| value.is_some()))
        .map(|(of, limit, value)| Change::SetLimit(wire::LimitChange { of: Some(of), limit: limit.into(), value }))
        .collect();
    (all.vhosts.into_iter().map(Change::AddVhost))
        .chain(all.users.into_iter().map(Change::PutUser))
        .chain(limits)
        .chain(all.default_queue_types.into_iter().map(Change::SetDefaultQueueType))
        .chain(all.permissions.into_iter().map(Change::SetPermission))
        .chain(all.topic_permissions.into_iter().map(Change::SetTopicPermission))
        .chain(all.policies.into_iter().map(Change::SetPolicy))
        .chain(all.global_parameters.into_iter().map(Change::SetGlobalParameter))
        .chain(all.exchanges.into_iter().map(Change::DeclareExchange))
        .chain(all.queues.into_iter().map(Change::DeclareQueue))
        .chain(all.bindings.into_iter().map(Change::Bind))
}
