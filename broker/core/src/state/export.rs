//! Exports the state as definitions, and the users who may log in.

use understudy_record::{BasePiece, Binding, Destination, ParameterSpec, QueueType, ShortStr, UserSpec, VhostId};

use crate::definitions::{
    BindingDefinition, DefinitionKind, DefinitionSelection, Definitions, Login, UserDefinition, VhostDefinition,
};
use crate::queue::internal::delaying_exchange;
use crate::routing::exchange::FAILOVER;
use crate::state::State;
use crate::state::accounts::User;

impl State {
    /// `topology` includes exchanges, queues and bindings, and visits all of them.
    pub(crate) fn definitions(&self, topology: bool) -> Definitions {
        let name = |id: VhostId| self.vhosts.get(id).map(|vhost| vhost.name().clone());
        let vhosts = self.vhosts.iter();
        let vhosts = vhosts.map(|vhost| VhostDefinition { spec: vhost.spec.clone(), limits: vhost.limits }).collect();
        let users = self.accounts.users().map(define_user);
        let permissions = self.accounts.permissions();
        let permissions =
            permissions.filter_map(|(user, vhost, allowed)| Some((user.clone(), name(vhost)?, allowed.clone())));
        let topics = self.accounts.topic_permissions();
        let topics = topics.filter_map(|(user, vhost, exchange, allowed)| {
            Some((user.clone(), name(vhost)?, exchange.clone(), allowed.clone()))
        });
        let policies = self.vhosts.iter().flat_map(|vhost| {
            vhost.policies.iter().map(|(operator, policy)| (vhost.name().clone(), operator, policy.clone()))
        });
        let typed = self.vhosts.iter().filter(|vhost| vhost.default_queue_type != QueueType::Classic);
        let mut definitions = Definitions {
            default_queue_types: typed.map(|vhost| (vhost.name().clone(), vhost.default_queue_type)).collect(),
            global_parameters: self.global_parameters.clone().into_iter().collect(),
            parameters: self.parameter_list(),
            vhosts,
            users: users.collect(),
            has_open_guest: self.accounts.has_open_guest(),
            permissions: permissions.collect(),
            topic_permissions: topics.collect(),
            policies: policies.collect(),
            ..Definitions::default()
        };
        if topology {
            self.define_topology(&mut definitions);
        }
        definitions
    }

    /// Visits little more than it returns, except for all users' permissions in one virtual host.
    pub(crate) fn select_definitions(&self, selection: &DefinitionSelection) -> Definitions {
        let (DefinitionSelection { kind, vhost, name }, accounts) = (selection, &self.accounts);
        let all = vhost.is_none().then(|| self.vhosts.iter()).into_iter().flatten();
        let vhosts = all.chain(vhost.as_ref().and_then(|name| self.vhosts.named(name)));
        let all = name.is_none().then(|| accounts.users()).into_iter().flatten();
        let users = all.chain(name.as_ref().and_then(|name| Some((name, accounts.user(name)?))));
        let selected = |id: VhostId| {
            Some(self.vhosts.get(id)?.name().clone()).filter(|it| vhost.as_ref().is_none_or(|vhost| vhost == it))
        };
        let is_named = |it: &ShortStr| name.as_ref().is_none_or(|name| name == it);
        let mut found = Definitions { has_open_guest: accounts.has_open_guest(), ..Definitions::default() };
        match kind {
            DefinitionKind::Vhosts => {
                for it in vhosts {
                    found.vhosts.push(VhostDefinition { spec: it.spec.clone(), limits: it.limits });
                    let is_set = it.default_queue_type != QueueType::Classic;
                    found.default_queue_types.extend(is_set.then(|| (it.name().clone(), it.default_queue_type)));
                }
            }
            DefinitionKind::Users => found.users.extend(users.map(define_user)),
            DefinitionKind::Permissions => {
                for (user, _) in users {
                    let define = |id| Some((user.clone(), selected(id)?, accounts.permission(user, id)?.clone()));
                    found.permissions.extend(accounts.vhosts_of(user).filter_map(define));
                }
            }
            DefinitionKind::TopicPermissions => {
                for (user, id, exchange, allowed) in users.flat_map(|(user, _)| accounts.topic_permissions_from(user)) {
                    found
                        .topic_permissions
                        .extend(selected(id).map(|it| (user.clone(), it, exchange.clone(), allowed.clone())));
                }
            }
            DefinitionKind::Policies => {
                for it in vhosts {
                    let all =
                        name.is_none().then(|| it.policies.iter().map(|(operator, spec)| (operator, spec.clone())));
                    let specs =
                        all.into_iter().flatten().chain(name.iter().flat_map(|name| it.policies.specs_named(name)));
                    found.policies.extend(specs.map(|(operator, spec)| (it.name().clone(), operator, spec)));
                }
            }
            DefinitionKind::Parameters => {
                let named = self.parameters.configured().filter(|(_, it)| is_named(&it.name));
                found.parameters.extend(named.filter_map(|(id, it)| Some((selected(id)?, it.clone()))));
            }
            DefinitionKind::GlobalParameters => {
                let named = self.global_parameters.iter().filter(|(name, _)| is_named(name));
                found.global_parameters.extend(named.map(|(name, value)| (name.clone(), value.clone())));
            }
        }
        found
    }

    /// Each with the name of its virtual host.
    pub(crate) fn parameter_list(&self) -> Vec<(ShortStr, ParameterSpec)> {
        self.parameters.configured().map(|(vhost, it)| (self.vhost(vhost).name().clone(), it.clone())).collect()
    }

    fn define_topology(&self, definitions: &mut Definitions) {
        for piece in self.topology() {
            let (vhost, piece) = piece.in_vhost();
            let Some(vhost) = self.vhosts.get(vhost).map(|vhost| vhost.name().clone()) else { continue };
            match piece {
                BasePiece::Exchange(spec) => definitions.exchanges.push((vhost, spec)),
                BasePiece::Queue { spec, .. } if !spec.exclusive && delaying_exchange(&spec).is_none() => {
                    definitions.queues.push((vhost, spec));
                }
                BasePiece::Binding(binding) if binding.source.as_bytes() != FAILOVER.as_bytes() => {
                    definitions.bindings.extend(self.define_binding(vhost, binding));
                }
                _ => {}
            }
        }
    }

    fn define_binding(&self, vhost: ShortStr, binding: Binding) -> Option<BindingDefinition> {
        let Binding { source, destination, routing_key, arguments } = binding;
        let (destination, to_queue) = match destination {
            Destination::Queue(queue) => {
                let queue = self.queues.get(&queue).filter(|queue| !queue.spec.exclusive)?;
                (queue.spec.name.clone(), true)
            }
            Destination::Exchange(name) => (name, false),
        };
        Some(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments })
    }

    /// The accounts' current version and the users who may log in. `None` if `version` is still current.
    pub(crate) fn login_since(&self, version: Option<u64>) -> Option<(u64, Login)> {
        let accounts = &self.accounts;
        (version != Some(accounts.version())).then(|| {
            let users = accounts.users().map(|(name, user)| (name.clone(), user.password.clone())).collect();
            (accounts.version(), Login { users, has_open_guest: accounts.has_open_guest() })
        })
    }
}

fn define_user((name, user): (&ShortStr, &User)) -> UserDefinition {
    let spec = UserSpec { name: name.clone(), password: user.password.clone(), tags: user.tags.clone() };
    UserDefinition { spec, limits: user.limits }
}
