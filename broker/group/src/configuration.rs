//! A set's virtual hosts, users, permissions, limits, policies and parameters, each as the command that creates it.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::{AdminCommand, GroupRepair, Limit, LimitOf, SpreadObject, decode_arguments};
use understudy_record::{LogId, ParameterSpec, QueueType, ShortStr};

/// The owner of a parameter whose links run. Each set replaces it with the ID of its own log.
pub const RUNNING: LogId = LogId(1);

/// The owner of a parameter whose links wait to be resumed after a restore.
pub const STOPPED: LogId = LogId(0);

pub(crate) const GUEST: &str = "guest";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    items: BTreeMap<Key, AdminCommand>,
    /// The exchanges, queues and bindings of spread virtual hosts.
    topology: Vec<AdminCommand>,
    /// Whether the built-in user `guest` exists. It cannot be created again.
    has_open_guest: bool,
}

/// Identifies an item. An item sorts after those that it refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Vhost(ShortStr),
    VhostConnections(ShortStr),
    VhostQueues(ShortStr),
    QueueType(ShortStr),
    User(ShortStr),
    UserConnections(ShortStr),
    UserChannels(ShortStr),
    Permission { vhost: ShortStr, user: ShortStr },
    TopicPermission { vhost: ShortStr, user: ShortStr, exchange: ShortStr },
    Policy { vhost: ShortStr, operator: bool, name: ShortStr },
    GlobalParameter(ShortStr),
    Parameter { vhost: ShortStr, component: ShortStr, name: ShortStr },
}

impl Configuration {
    /// Commands that create nothing are ignored. The owner of each parameter is [`RUNNING`] or [`STOPPED`].
    pub fn new(commands: impl IntoIterator<Item = AdminCommand>, has_open_guest: bool) -> Self {
        let mut configuration = Self { has_open_guest, ..Self::default() };
        for command in commands {
            match (Key::of(&command), &command) {
                (Some(key), _) => _ = configuration.items.insert(key, command),
                (
                    _,
                    AdminCommand::DeclareExchange { .. } | AdminCommand::DeclareQueue { .. } | AdminCommand::Bind(_),
                ) => {
                    configuration.topology.push(command);
                }
                _ => {}
            }
        }
        configuration
    }

    pub(crate) fn items(&self) -> &BTreeMap<Key, AdminCommand> {
        &self.items
    }

    /// The declarations. A queue limit that was set below the number of queues is lifted for them, or a set would stay without
    /// queues that the others have. So is a default queue type that was set after a classic queue had been created.
    pub(crate) fn topology_within_limits(&self) -> Vec<AdminCommand> {
        let mut queues = BTreeMap::<&ShortStr, u64>::new();
        for command in &self.topology {
            if let AdminCommand::DeclareQueue { vhost, .. } = command {
                *queues.entry(vhost).or_default() += 1;
            }
        }
        let exceeded = |(vhost, count): (&ShortStr, u64)| match self.items.get(&Key::VhostQueues(vhost.clone()))? {
            restore @ AdminCommand::SetLimit { of, limit, value: Some(most) } if count > *most => {
                Some((AdminCommand::SetLimit { of: of.clone(), limit: *limit, value: None }, restore.clone()))
            }
            _ => None,
        };
        let (lift, restore): (Vec<_>, Vec<_>) = queues.into_iter().filter_map(exceeded).unzip();
        let untyped: BTreeSet<&ShortStr> = self.topology.iter().filter_map(vhost_if_untyped).collect();
        let types = untyped.into_iter().map(|vhost| Key::QueueType(vhost.clone()));
        let types = types.filter_map(|key| Some((key.clone().removal(), self.items.get(&key)?.clone())));
        let (lift_types, restore_types): (Vec<_>, Vec<_>) = types.unzip();
        [lift, lift_types, self.topology.clone(), restore, restore_types].concat()
    }

    /// The declarations of `other` that this lacks, in the virtual hosts that both have and that `counts` accepts.
    pub(crate) fn missing_topology(&self, other: &Self, counts: impl Fn(&str) -> bool) -> Vec<AdminCommand> {
        let known: BTreeSet<_> = self.topology.iter().filter_map(Declared::of).collect();
        let is_missing =
            |it: Declared<'_>| !known.contains(&it) && self.has_vhost(it.vhost) && counts(&it.vhost.to_text());
        other.topology.iter().filter(|command| Declared::of(command).is_some_and(is_missing)).cloned().collect()
    }

    /// The commands that remove from a stale set's configuration `own` what applying this one would leave, although it must not
    /// stay: exchanges that have been recreated, and permissions on virtual hosts that have been deleted.
    pub(crate) fn revocations(&self, own: &Self) -> Vec<AdminCommand> {
        let wanted: BTreeMap<_, _> = self.topology.iter().filter_map(|it| Some((Declared::of(it)?, it))).collect();
        let exchanges = own.topology.iter().filter_map(|command| {
            let AdminCommand::DeclareExchange { vhost, name, .. } = command else { return None };
            let differs = *wanted.get(&Declared::of(command)?)? != command;
            differs.then(|| GroupRepair::DeleteExchange { vhost: vhost.clone(), name: name.clone() }.into())
        });
        let is_revoked = |key: &&Key| matches!(key, Key::Permission { vhost, .. } | Key::TopicPermission { vhost, .. } if !self.has_vhost(vhost));
        exchanges.chain(own.items.keys().filter(is_revoked).map(|key| key.clone().removal())).collect()
    }

    /// Whether this has all these declarations, and `counts` accepts their virtual hosts.
    pub(crate) fn has_topology(&self, declarations: &[AdminCommand], counts: impl Fn(&str) -> bool) -> bool {
        let known: BTreeSet<_> = self.topology.iter().filter_map(Declared::of).collect();
        declarations
            .iter()
            .all(|it| Declared::of(it).is_some_and(|it| known.contains(&it) && counts(&it.vhost.to_text())))
    }

    /// The declarations of exchanges, queues and bindings.
    pub(crate) fn topology(&self) -> &[AdminCommand] {
        &self.topology
    }

    /// The objects of `own` that this lacks or defines differently, in the virtual hosts that `counts` accepts.
    pub(crate) fn surplus(&self, own: &Self, counts: impl Fn(&str) -> bool) -> Vec<SpreadObject> {
        let wanted: BTreeMap<_, _> = self.topology.iter().filter_map(|it| Some((Declared::of(it)?, it))).collect();
        let is_surplus = |command: &&AdminCommand| {
            Declared::of(command).is_some_and(|it| counts(&it.vhost.to_text()) && wanted.get(&it) != Some(command))
        };
        own.topology.iter().filter(is_surplus).filter_map(SpreadObject::declared_by).collect()
    }

    /// The items of this configuration, and those that only `additions` has.
    pub(crate) fn without_topology(&self, additions: Option<&Self>) -> Self {
        let mut items = additions.map(|it| it.items.clone()).unwrap_or_default();
        items.extend(self.items.clone());
        Self { items, topology: Vec::new(), has_open_guest: self.has_open_guest }
    }

    pub(crate) fn vhosts(&self) -> impl Iterator<Item = String> {
        self.items
            .keys()
            .map_while(|key| if let Key::Vhost(name) = key { Some(name.to_text().into_owned()) } else { None })
    }

    pub(crate) fn has_open_guest(&self) -> bool {
        self.has_open_guest
    }

    pub(crate) fn has_vhost(&self, name: &ShortStr) -> bool {
        self.items.contains_key(&Key::Vhost(name.clone()))
    }

    pub(crate) fn has_stored_guest(&self) -> bool {
        self.items.contains_key(&Key::User(ShortStr::from_static(GUEST)))
    }
}

/// The virtual host of a queue declaration that would take its default type.
fn vhost_if_untyped(command: &AdminCommand) -> Option<&ShortStr> {
    let AdminCommand::DeclareQueue { vhost, durable: true, auto_delete: false, arguments, .. } = command else {
        return None;
    };
    decode_arguments(arguments).is_some_and(|it| !it.contains("x-queue-type")).then_some(vhost)
}

/// Identifies an exchange, a queue or a binding.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Declared<'a> {
    vhost: &'a ShortStr,
    is_queue: bool,
    /// For a binding, that of its destination.
    name: &'a ShortStr,
    /// The source, routing key and arguments of a binding.
    binding: Option<(&'a ShortStr, &'a ShortStr, &'a [u8])>,
}

impl<'a> Declared<'a> {
    fn of(command: &'a AdminCommand) -> Option<Self> {
        Some(match command {
            AdminCommand::DeclareExchange { vhost, name, .. } => Self { vhost, is_queue: false, name, binding: None },
            AdminCommand::DeclareQueue { vhost, name, .. } => Self { vhost, is_queue: true, name, binding: None },
            AdminCommand::Bind(it) => {
                let binding = Some((&it.source, &it.routing_key, &it.arguments[..]));
                Self { vhost: &it.vhost, is_queue: it.to_queue, name: &it.destination, binding }
            }
            _ => return None,
        })
    }
}

/// The virtual hosts of these declarations.
pub(crate) fn declared_in(declarations: &[AdminCommand]) -> BTreeSet<String> {
    declarations.iter().filter_map(Declared::of).map(|it| it.vhost.to_text().into_owned()).collect()
}

/// An item's command as the set with this log carries it out.
pub(crate) fn localised(item: &AdminCommand, log: LogId) -> AdminCommand {
    let mut command = item.clone();
    if let AdminCommand::SetParameter { parameter, .. } = &mut command
        && parameter.owner == RUNNING
    {
        parameter.owner = log;
    }
    command
}

impl Key {
    fn of(command: &AdminCommand) -> Option<Self> {
        use AdminCommand::*;
        Some(match command {
            AddVhost(spec) => Self::Vhost(spec.name.clone()),
            PutUser(spec) => Self::User(spec.name.clone()),
            SetLimit { of, limit, value: Some(_) } => match (of.clone(), limit) {
                (LimitOf::Vhost(name), Limit::MaxConnections) => Self::VhostConnections(name),
                (LimitOf::Vhost(name), _) => Self::VhostQueues(name),
                (LimitOf::User(name), Limit::MaxConnections) => Self::UserConnections(name),
                (LimitOf::User(name), _) => Self::UserChannels(name),
            },
            SetDefaultQueueType { vhost, .. } => Self::QueueType(vhost.clone()),
            SetPermission { user, vhost, .. } => Self::Permission { vhost: vhost.clone(), user: user.clone() },
            SetTopicPermission { user, vhost, exchange, .. } => {
                Self::TopicPermission { vhost: vhost.clone(), user: user.clone(), exchange: exchange.clone() }
            }
            SetPolicy { vhost, operator, policy } => {
                Self::Policy { vhost: vhost.clone(), operator: *operator, name: policy.name.clone() }
            }
            SetGlobalParameter { name, .. } => Self::GlobalParameter(name.clone()),
            SetParameter { vhost, parameter: ParameterSpec { component, name, .. } } => {
                Self::Parameter { vhost: vhost.clone(), component: component.clone(), name: name.clone() }
            }
            _ => return None,
        })
    }

    /// The virtual host that the item is or belongs to.
    pub(crate) fn vhost(&self) -> Option<&ShortStr> {
        match self {
            Self::Vhost(vhost)
            | Self::VhostConnections(vhost)
            | Self::VhostQueues(vhost)
            | Self::QueueType(vhost)
            | Self::Permission { vhost, .. }
            | Self::TopicPermission { vhost, .. }
            | Self::Policy { vhost, .. }
            | Self::Parameter { vhost, .. } => Some(vhost),
            Self::User(_) | Self::UserConnections(_) | Self::UserChannels(_) | Self::GlobalParameter(_) => None,
        }
    }

    /// The command that removes the item.
    pub(crate) fn removal(self) -> AdminCommand {
        use AdminCommand::*;
        let lift = |of, limit| SetLimit { of, limit, value: None };
        match self {
            Self::Vhost(name) => DeleteVhost { name },
            Self::VhostConnections(name) => lift(LimitOf::Vhost(name), Limit::MaxConnections),
            Self::VhostQueues(name) => lift(LimitOf::Vhost(name), Limit::MaxQueues),
            Self::QueueType(vhost) => SetDefaultQueueType { vhost, queue_type: QueueType::Classic },
            Self::User(name) => DeleteUser { name },
            Self::UserConnections(name) => lift(LimitOf::User(name), Limit::MaxConnections),
            Self::UserChannels(name) => lift(LimitOf::User(name), Limit::MaxChannels),
            Self::Permission { vhost, user } => ClearPermission { user, vhost },
            Self::TopicPermission { vhost, user, exchange } => {
                ClearTopicPermission { user, vhost, exchange: Some(exchange) }
            }
            Self::Policy { vhost, operator, name } => ClearPolicy { vhost, operator, name },
            Self::GlobalParameter(name) => SetGlobalParameter { name, value: String::new() },
            Self::Parameter { vhost, component, name } => {
                let parameter =
                    ParameterSpec { component, name, value: String::new(), owner: STOPPED, origin: STOPPED };
                SetParameter { vhost, parameter }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use understudy_core::{Core, Outputs};

    use super::*;

    #[test]
    fn a_new_sets_fragment_does_not_take_a_later_default_type() {
        let [vhost, name] = ["/", "jobs"].map(ShortStr::from_static);
        let declare = |name: ShortStr| AdminCommand::DeclareQueue {
            vhost: vhost.clone(),
            name,
            durable: true,
            auto_delete: false,
            arguments: Default::default(),
        };
        let default = AdminCommand::SetDefaultQueueType { vhost: vhost.clone(), queue_type: QueueType::Quorum };
        let catalog = Configuration::new([default.clone(), declare(name.clone())], true);
        let (mut core, later) = (Core::new(1), ShortStr::from_static("later"));
        core.promote(&mut Outputs::default());
        for command in [vec![default], catalog.topology_within_limits(), vec![declare(later.clone())]].concat() {
            core.administer(command, &mut Outputs::default()).unwrap();
        }
        let has_type =
            |name| !core.describe_queue(core.find_queue(&vhost, &name).unwrap()).unwrap().spec.arguments.is_empty();
        assert_eq!([name, later].map(has_type), [false, true]);
    }
}
