//! Validates the commands for virtual hosts, users, permissions, limits, policies and settings. Each yields the changes to
//! write, or none if the state is already as requested. Nothing is changed here.

use understudy_record::{
    Admin, ParameterSpec, PasswordHash, Permission, PolicySpec, Quota, ShortStr, TopicPermission, UserLimits, UserSpec,
    VhostId, VhostLimits, VhostSpec,
};

use crate::admin_command::{AdminCommand, Limit, LimitOf, Refusal, refused};
use crate::arguments;
use crate::arguments::ordering::OrderingRules;
use crate::bounds::{
    MAX_GLOBAL_PARAMETER_BYTES, MAX_GLOBAL_PARAMETERS, MAX_INTERNAL_PARAMETERS, MAX_PARAMETERS, MAX_PERMISSIONS,
    MAX_POLICIES, MAX_POLICY_BYTES, MAX_TAGS, MAX_TEXT_BYTES, MAX_USERS, MAX_VHOSTS,
};
use crate::policy::keys::{check_definition, of_argument};
use crate::policy::selection::PolicyChange;
use crate::primary::connections::access::{check_pattern, check_topic_pattern};
use crate::principal::Principal;
use crate::state::State;
use crate::state::accounts::{GUEST, User};
use crate::state::parameters::{SHOVEL_RUN, is_internal_component, shovel_run_name};
use crate::state::vhost::Vhost;

type Changes = Result<Vec<Admin>, Refusal>;

pub(super) struct Planner<'a> {
    pub(super) state: &'a State,
}

impl Planner<'_> {
    pub(super) fn plan(&self, command: AdminCommand) -> Changes {
        let accounts = self.state.accounts();
        Ok(match command {
            AdminCommand::AddVhost(spec) => self.add_vhost(spec)?,
            AdminCommand::DeleteVhost { name } => match self.vhost(&name)?.id {
                VhostId::DEFAULT => return refused(format!("virtual host '{name}' cannot be deleted")),
                vhost => vec![Admin::VhostDelete { vhost }],
            },
            AdminCommand::AddUser(spec) if self.has_user(&spec.name) => {
                return Err(Refusal::Differs(format!("user '{}' exists already", spec.name)));
            }
            AdminCommand::AddUser(spec) | AdminCommand::PutUser(spec) => self.put_user(spec)?,
            AdminCommand::SetPassword { user, password } if self.is_open_guest(&user) => {
                self.store_guest(user, password)?
            }
            AdminCommand::SetPassword { user, password } => {
                self.put_user(UserSpec { tags: self.user(&user)?.tags.clone(), name: user, password })?
            }
            AdminCommand::SetTags { user, tags } => {
                self.put_user(UserSpec { password: self.user(&user)?.password.clone(), name: user, tags })?
            }
            AdminCommand::DeleteUser { name } if self.has_user(&name) => vec![Admin::UserDelete { name }],
            AdminCommand::DeleteUser { name } => return refused(format!("there is no user '{name}'")),
            AdminCommand::SetPermission { user, vhost, permission } => self.set_permission(user, &vhost, permission)?,
            AdminCommand::ClearPermission { user, vhost } => {
                let (vhost, _) = (self.vhost(&vhost)?.id, self.user(&user)?);
                Vec::from_iter(accounts.permission(&user, vhost).map(|_| Admin::PermissionDelete { user, vhost }))
            }
            AdminCommand::SetTopicPermission { user, vhost, exchange, permission } => {
                self.set_topic_permission(user, &vhost, exchange, permission)?
            }
            AdminCommand::ClearTopicPermission { user, vhost, exchange } => {
                let (vhost, _) = (self.vhost(&vhost)?.id, self.user(&user)?);
                let all = accounts.topic_permissions_of(&user, vhost).map(|(at, _)| at.clone());
                let cleared = all.filter(|at| exchange.as_ref().is_none_or(|exchange| exchange == at));
                cleared.map(|exchange| Admin::TopicPermissionDelete { user: user.clone(), vhost, exchange }).collect()
            }
            AdminCommand::SetLimit { of: LimitOf::Vhost(name), limit, value } => {
                self.set_vhost_limit(&name, limit, value)?
            }
            AdminCommand::SetLimit { of: LimitOf::User(name), limit, value } => {
                self.set_user_limit(name, limit, value)?
            }
            AdminCommand::SetPolicy { vhost, operator, policy } => self.set_policy(&vhost, operator, policy)?,
            AdminCommand::ClearPolicy { vhost, operator, name } => {
                let here = self.vhost(&vhost)?;
                let Some(change) = here.policies.plan_delete(operator, &name) else {
                    return refused(format!(
                        "there is no {} '{name}' in virtual host '{vhost}'",
                        policy_kind(operator)
                    ));
                };
                self.check_matching(here, &change)?;
                vec![Admin::PolicyDelete { vhost: here.id, operator, name }]
            }
            AdminCommand::SetDefaultQueueType { vhost, queue_type } => match self.vhost(&vhost)? {
                here if here.default_queue_type == queue_type => Vec::new(),
                here => vec![Admin::DefaultQueueType { vhost: here.id, queue_type }],
            },
            AdminCommand::SetGlobalParameter { name, value } => self.set_global_parameter(name, value)?,
            AdminCommand::SetParameter { vhost, parameter } if parameter.is_quota() => {
                self.set_quota(&vhost, parameter)?
            }
            AdminCommand::SetParameter { vhost, parameter } => self.set_parameter(&vhost, parameter)?,
            AdminCommand::DescribeVhost(spec) => match self.vhost(&spec.name)? {
                here if here.spec == spec => Vec::new(),
                here => {
                    let VhostSpec { description, tags, .. } = spec;
                    check_size(&description, &tags)?;
                    vec![Admin::VhostDescription { vhost: here.id, description, tags }]
                }
            },
            // `administer` carries these out itself.
            AdminCommand::DeclareExchange { .. }
            | AdminCommand::DeclareQueue { .. }
            | AdminCommand::Bind(_)
            | AdminCommand::SetGroup { .. }
            | AdminCommand::Assign { .. }
            | AdminCommand::MoveVhost { .. }
            | AdminCommand::CancelMove { .. }
            | AdminCommand::SpreadVhost { .. }
            | AdminCommand::CloseConnection { .. }
            | AdminCommand::PauseQueue { .. }
            | AdminCommand::ResolveBranch { .. }
            | AdminCommand::DisconnectUser { .. }
            | AdminCommand::RepairGroup(_)
            | AdminCommand::RemoveSpreadObject(_)
            | AdminCommand::PurgeFragment(_)
            | AdminCommand::LimitCatalog(_)
            | AdminCommand::PurgeWaiting { .. }
            | AdminCommand::RetryNow { .. }
            | AdminCommand::GiveUp { .. } => Vec::new(),
        })
    }

    pub(super) fn vhost_id(&self, name: &ShortStr) -> Result<VhostId, Refusal> {
        Ok(self.vhost(name)?.id)
    }

    fn add_vhost(&self, spec: VhostSpec) -> Changes {
        if let Some(known) = self.state.vhosts().named(&spec.name) {
            if known.spec == spec || spec.description.is_empty() && spec.tags.is_empty() {
                return Ok(Vec::new());
            }
            let why = format!("virtual host '{}' exists with another description or other tags", spec.name);
            return Err(Refusal::Differs(why));
        }
        if spec.name.is_empty() {
            return refused("a virtual host needs a name");
        }
        check_size(&spec.description, &spec.tags)?;
        check_room(self.state.vhosts().len(), MAX_VHOSTS, "virtual hosts")?;
        Ok(vec![Admin::VhostCreate(spec)])
    }

    fn put_user(&self, spec: UserSpec) -> Changes {
        if spec.name.is_empty() {
            return refused("a user needs a name");
        }
        let Ok(principal) = std::str::from_utf8(spec.name.as_bytes()).map(Principal::parse) else {
            return refused("a user name must be valid UTF-8");
        };
        check_size(&spec.password.text, &spec.tags)?;
        match self.state.accounts().user(&spec.name) {
            Some(user) if user.password == spec.password && user.tags == spec.tags => return Ok(Vec::new()),
            Some(_) => {}
            None if principal.has_roles() => {
                return refused(format!("the roles are not part of a user's name; use '{}'", principal.person()));
            }
            None => check_room(self.state.accounts().counts()[0], MAX_USERS, "users")?,
        }
        Ok(vec![Admin::UserPut(spec)])
    }

    /// With its first password, `guest` becomes a stored administrator with full access to the existing virtual hosts. The
    /// password comes last, so that a log which ends early admits nobody with only some of the permissions.
    fn store_guest(&self, name: ShortStr, password: PasswordHash) -> Changes {
        let spec = UserSpec { name: name.clone(), password, tags: vec![ShortStr::from_static("administrator")] };
        let first = Admin::UserPut(UserSpec { password: PasswordHash::default(), ..spec.clone() });
        let all = Permission { configure: ".*".into(), write: ".*".into(), read: ".*".into() };
        let permit =
            |vhost: &Vhost| Admin::PermissionPut { user: name.clone(), vhost: vhost.id, permission: all.clone() };
        Ok([first].into_iter().chain(self.state.vhosts().iter().map(permit)).chain(self.put_user(spec)?).collect())
    }

    fn set_permission(&self, user: ShortStr, vhost: &ShortStr, permission: Permission) -> Changes {
        let (vhost, accounts) = (self.vhost(vhost)?.id, self.state.accounts());
        for text in [&permission.configure, &permission.write, &permission.read] {
            check_size(text, &[])?;
            check_pattern(text, self.state).or_else(refused)?;
        }
        self.user(&user)?;
        if accounts.permission(&user, vhost) == Some(&permission) {
            return Ok(Vec::new());
        }
        check_room(accounts.counts()[1], MAX_PERMISSIONS, "permissions")?;
        Ok(vec![Admin::PermissionPut { user, vhost, permission }])
    }

    fn set_topic_permission(
        &self,
        user: ShortStr,
        vhost: &ShortStr,
        exchange: ShortStr,
        permission: TopicPermission,
    ) -> Changes {
        let (vhost, accounts) = (self.vhost(vhost)?.id, self.state.accounts());
        for text in [&permission.write, &permission.read] {
            check_size(text, &[])?;
            check_topic_pattern(text, self.state).or_else(refused)?;
        }
        self.user(&user)?;
        if accounts.topic_permission(&user, vhost, &exchange) == Some(&permission) {
            return Ok(Vec::new());
        }
        check_room(accounts.counts()[2], MAX_PERMISSIONS, "topic permissions")?;
        Ok(vec![Admin::TopicPermissionPut { user, vhost, exchange, permission }])
    }

    fn set_vhost_limit(&self, name: &ShortStr, limit: Limit, value: Option<u64>) -> Changes {
        let here = self.vhost(name)?;
        let limits = match limit {
            Limit::MaxConnections => VhostLimits { max_connections: value, ..here.limits },
            Limit::MaxQueues => VhostLimits { max_queues: value, ..here.limits },
            Limit::MaxChannels => return refused("max-channels applies to users, not to virtual hosts"),
        };
        Ok(Vec::from_iter((limits != here.limits).then_some(Admin::VhostLimits { vhost: here.id, limits })))
    }

    fn set_user_limit(&self, user: ShortStr, limit: Limit, value: Option<u64>) -> Changes {
        let known = self.user(&user).map(|user| user.limits);
        let limits = match limit {
            Limit::MaxConnections => UserLimits { max_connections: value, ..known.clone()? },
            Limit::MaxChannels => UserLimits { max_channels: value, ..known.clone()? },
            Limit::MaxQueues => return refused("max-queues applies to virtual hosts, not to users"),
        };
        Ok(Vec::from_iter((limits != known?).then_some(Admin::UserLimits { user, limits })))
    }

    fn set_policy(&self, vhost: &ShortStr, operator: bool, mut policy: PolicySpec) -> Changes {
        let here = self.vhost(vhost)?;
        if policy.name.is_empty() || std::str::from_utf8(policy.name.as_bytes()).is_err() {
            return refused("a policy needs a name in valid UTF-8");
        }
        check_size(&policy.pattern, &[])?;
        if policy.definition.len() > MAX_POLICY_BYTES {
            return refused(format!("the definition is longer than {MAX_POLICY_BYTES} bytes"));
        }
        self.state.check_policy_pattern(&policy.pattern).or_else(refused)?;
        policy.definition = arguments::sorted(&policy.definition).or_else(|failure| refused(failure.text()))?;
        let definition = arguments::decode(&policy.definition).unwrap_or_default();
        check_definition(&definition, operator).or_else(refused)?;
        if here.is_spread() && OrderingRules::of(|name| definition.get(of_argument(name))).is_some() {
            return refused("a spread virtual host does not support ordering keys; use one that a single set serves");
        }
        if here.policies.iter().any(|(of, known)| of == operator && *known == policy) {
            return Ok(Vec::new());
        }
        let others = here.policies.iter().filter(|(of, known)| *of == operator && known.name != policy.name);
        check_room(others.count(), MAX_POLICIES, "policies per virtual host")?;
        let change = self.state.plan_policy(here.id, operator, &policy);
        here.policies.check_totals(&change).or_else(refused)?;
        self.check_matching(here, &change)?;
        Ok(vec![Admin::PolicyPut { vhost: here.id, operator, policy }])
    }

    /// The sets of a group must all take a change that the first set has accepted, so they are asked beforehand.
    fn check_matching(&self, vhost: &Vhost, change: &PolicyChange) -> Result<(), Refusal> {
        if vhost.placement.is_some() { Ok(()) } else { self.state.check_matching(vhost, change).or_else(refused) }
    }

    /// Global parameters are kept for export only; the broker acts on none.
    fn set_global_parameter(&self, name: ShortStr, value: String) -> Changes {
        let stored = self.state.global_parameters().get(&name);
        if stored.map_or("", String::as_str) == value {
            return Ok(Vec::new());
        }
        if name.is_empty() {
            return refused("a global parameter needs a name");
        }
        if value.len() > MAX_GLOBAL_PARAMETER_BYTES {
            return refused(format!("the value is longer than {MAX_GLOBAL_PARAMETER_BYTES} bytes"));
        }
        if stored.is_none() {
            check_room(self.state.global_parameters().len(), MAX_GLOBAL_PARAMETERS, "global parameters")?;
        }
        Ok(vec![Admin::GlobalParameter { name, value }])
    }

    fn set_parameter(&self, vhost_name: &ShortStr, mut parameter: ParameterSpec) -> Changes {
        let (vhost, parameters) = (self.vhost(vhost_name)?.id, self.state.parameters());
        let ParameterSpec { component, name, value, .. } = &parameter;
        if name.is_empty() {
            return refused("a parameter needs a name");
        }
        let is_internal = is_internal_component(component);
        let max_bytes = MAX_GLOBAL_PARAMETER_BYTES * if is_internal { 2 } else { 1 };
        if value.len() > max_bytes {
            return refused(format!("the value is longer than {max_bytes} bytes"));
        }
        match parameters.get(vhost, component, name) {
            Some(stored) if stored.value == *value && stored.owner == parameter.owner => return Ok(Vec::new()),
            Some(stored) => parameter.origin = stored.origin,
            None if value.is_empty() => {
                return refused(format!("there is no {component} '{name}' in virtual host '{vhost_name}'"));
            }
            None if is_internal => {
                check_room(
                    parameters.internal(component.clone()).count(),
                    MAX_INTERNAL_PARAMETERS,
                    &component.to_text(),
                )?;
            }
            None => check_room(parameters.of_links().count(), MAX_PARAMETERS, "shovels, upstreams and upstream sets")?,
        }
        let ended: Option<Admin> = self.end_of_run(vhost_name, vhost, &parameter);
        Ok([Admin::Parameter { vhost, parameter }].into_iter().chain(ended).collect())
    }

    /// The planner of links could miss a deletion that is followed by an equal shovel, so the change itself ends the run.
    fn end_of_run(&self, vhost_name: &ShortStr, vhost: VhostId, next: &ParameterSpec) -> Option<Admin> {
        let parameters = self.state.parameters();
        let is_same: bool = parameters.get(vhost, &next.component, &next.name).is_some_and(|it| it.value == next.value);
        let name =
            (next.component.as_bytes() == b"shovel" && !is_same).then(|| shovel_run_name(vhost_name, &next.name))?;
        let run: &ParameterSpec = parameters.get(VhostId::DEFAULT, &ShortStr::from_static(SHOVEL_RUN), &name)?;
        Some(Admin::Parameter {
            vhost: VhostId::DEFAULT,
            parameter: ParameterSpec { value: String::new(), ..run.clone() },
        })
    }

    fn set_quota(&self, vhost: &ShortStr, mut parameter: ParameterSpec) -> Changes {
        let vhost: VhostId = self.vhost(vhost)?.id;
        let (_, bytes) = Quota::parse(&parameter.name.to_text(), &parameter.value).or_else(refused)?;
        match self.state.parameters().get(vhost, &parameter.component, &parameter.name) {
            Some(stored) if stored.value == parameter.value && stored.owner == parameter.owner => return Ok(Vec::new()),
            Some(stored) => parameter.origin = stored.origin,
            None if bytes.is_none() => return Ok(Vec::new()),
            None => {}
        }
        Ok(vec![Admin::Parameter { vhost, parameter }])
    }

    fn vhost(&self, name: &ShortStr) -> Result<&Vhost, Refusal> {
        self.state.vhosts().named(name).ok_or_else(|| Refusal::Refused(format!("there is no virtual host '{name}'")))
    }

    /// A stored user. The built-in `guest` has no stored password, so storing anything else for it would lock its clients out.
    fn user(&self, name: &ShortStr) -> Result<&User, Refusal> {
        if self.is_open_guest(name) {
            return refused(
                "user 'guest' has no password of its own yet: set one first (`understudy user password guest`)",
            );
        }
        self.state.accounts().user(name).ok_or_else(|| Refusal::Refused(format!("there is no user '{name}'")))
    }

    fn has_user(&self, name: &ShortStr) -> bool {
        self.state.accounts().user(name).is_some() || self.is_open_guest(name)
    }

    fn is_open_guest(&self, name: &ShortStr) -> bool {
        name.as_bytes() == GUEST.as_bytes() && self.state.accounts().has_open_guest()
    }
}

pub(super) fn policy_kind(operator: bool) -> &'static str {
    if operator { "operator policy" } else { "policy" }
}

fn check_room(count: usize, limit: usize, what: &str) -> Result<(), Refusal> {
    if count >= limit { refused(format!("the limit of {limit} {what} is reached; remove one first")) } else { Ok(()) }
}

fn check_size(text: &str, tags: &[ShortStr]) -> Result<(), Refusal> {
    if text.len() > MAX_TEXT_BYTES {
        return refused(format!("a description, password hash or pattern is longer than {MAX_TEXT_BYTES} bytes"));
    }
    if tags.len() > MAX_TAGS { refused(format!("more than {MAX_TAGS} tags are given")) } else { Ok(()) }
}
