//! Six operations that travel as [`AdminCommand::SetParameter`], marked by a component that is never stored.

use understudy_record::branch::{Decision, Xid};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::admin_command::AdminCommand;
use crate::command::DEFAULT_VHOST;
use crate::group_repair::GroupRepair;
use crate::request::admin::AdminRequest;
use crate::spread::SpreadObject;
use crate::transfer::Assignment;

const PAUSE_QUEUE: &str = "understudy.pause-queue";
const RESOLVE_BRANCH: &str = "understudy.resolve-branch";
const DISCONNECT_USER: &str = "understudy.disconnect-user";
const GROUP_REPAIR: &str = "understudy.group-repair";
const SPREAD_REMOVAL: &str = "understudy.spread-removal";
const SPREAD_PURGE: &str = "understudy.spread-purge";

impl From<AdminCommand> for AdminRequest {
    fn from(command: AdminCommand) -> Self {
        decode(&command).unwrap_or(Self::Command { command })
    }
}

impl AdminCommand {
    /// The older form of [`AdminRequest::PauseQueue`].
    pub fn pause_queue(vhost: ShortStr, queue: ShortStr, pauses: bool) -> Self {
        encode(PAUSE_QUEUE, vhost, queue, if pauses { "true".to_owned() } else { String::new() })
    }

    /// The arguments of [`Self::pause_queue`], if that has made the command.
    pub fn as_queue_pause(&self) -> Option<(&ShortStr, &ShortStr, bool)> {
        let Self::SetParameter { vhost, parameter: ParameterSpec { component, name, value, .. } } = self else {
            return None;
        };
        (component.as_bytes() == PAUSE_QUEUE.as_bytes()).then_some((vhost, name, !value.is_empty()))
    }

    /// The older form of [`AdminRequest::ResolveBranch`].
    pub fn resolve_branch(vhost: ShortStr, user: ShortStr, xid: &Xid, decision: Option<Decision>) -> Self {
        encode(RESOLVE_BRANCH, vhost, user, format!("{} {xid}", verb(decision)))
    }

    /// Whether [`Self::resolve_branch`] has made it.
    pub fn resolves_branch(&self) -> bool {
        matches!(decode(self), Some(AdminRequest::ResolveBranch { .. }))
    }

    /// The older form of [`AdminRequest::DisconnectUser`].
    pub fn disconnect_user(user: ShortStr, reason: String) -> Self {
        encode(DISCONNECT_USER, ShortStr::from_static(DEFAULT_VHOST), user, reason)
    }
}

impl SpreadObject {
    /// The older form of [`AdminRequest::RemoveSpreadObject`].
    pub fn removal(&self) -> AdminCommand {
        encode(SPREAD_REMOVAL, self.vhost().clone(), ShortStr::EMPTY, self.key())
    }

    /// The older form of [`AdminRequest::PurgeFragment`].
    pub fn purge(&self) -> AdminCommand {
        encode(SPREAD_PURGE, self.vhost().clone(), ShortStr::EMPTY, self.key())
    }
}

impl From<GroupRepair> for AdminCommand {
    fn from(repair: GroupRepair) -> Self {
        let none = ShortStr::default;
        let (kind, vhost, set, generation) = match repair {
            GroupRepair::Suspend => ("suspend", none(), none(), 0),
            GroupRepair::Resume => ("resume", none(), none(), 0),
            GroupRepair::Discard { vhost } => ("discard", vhost, none(), 0),
            GroupRepair::DeleteExchange { vhost, name } => ("delete-exchange", vhost, name, 0),
            GroupRepair::Place { vhost, generation, to } => match to {
                Assignment::Here => ("here", vhost, none(), generation),
                Assignment::Set(set) => ("set", vhost, set, generation),
                Assignment::Spread => ("spread", vhost, none(), generation),
                Assignment::Draining(set) => ("draining", vhost, set, generation),
                Assignment::Deleting => ("deleting", vhost, none(), generation),
            },
        };
        let (component, owner) = (ShortStr::from_static(GROUP_REPAIR), LogId(generation.into()));
        let parameter = ParameterSpec { component, name: set, value: kind.to_owned(), owner, origin: LogId(0) };
        Self::SetParameter { vhost, parameter }
    }
}

impl GroupRepair {
    /// The repair that the command carries, if any.
    pub fn of(command: &AdminCommand) -> Option<Self> {
        let AdminCommand::SetParameter { vhost, parameter } = command else { return None };
        if parameter.component.as_bytes() != GROUP_REPAIR.as_bytes() {
            return None;
        }
        let (vhost, set) = (vhost.clone(), parameter.name.clone());
        let to = match parameter.value.as_str() {
            "suspend" => return Some(Self::Suspend),
            "resume" => return Some(Self::Resume),
            "discard" => return Some(Self::Discard { vhost }),
            "delete-exchange" => return Some(Self::DeleteExchange { vhost, name: set }),
            "here" => Assignment::Here,
            "set" => Assignment::Set(set),
            "spread" => Assignment::Spread,
            "draining" => Assignment::Draining(set),
            "deleting" => Assignment::Deleting,
            _ => return None,
        };
        Some(Self::Place { vhost, generation: parameter.owner.0.try_into().ok()?, to })
    }
}

fn encode(component: &'static str, vhost: ShortStr, name: ShortStr, value: String) -> AdminCommand {
    let (component, owner, origin) = (ShortStr::from_static(component), LogId(0), LogId(0));
    AdminCommand::SetParameter { vhost, parameter: ParameterSpec { component, name, value, owner, origin } }
}

fn decode(command: &AdminCommand) -> Option<AdminRequest> {
    let AdminCommand::SetParameter { vhost, parameter: ParameterSpec { component, name, value, .. } } = command else {
        return None;
    };
    let (vhost, name) = (vhost.clone(), name.clone());
    Some(match &*component.to_text() {
        PAUSE_QUEUE => AdminRequest::PauseQueue { vhost, queue: name, pauses: !value.is_empty() },
        RESOLVE_BRANCH => {
            let (wanted, xid) = value.split_once(' ')?;
            let decisions = [Some(Decision::Commit), Some(Decision::Rollback), None];
            let decision = decisions.into_iter().find(|it| verb(*it) == wanted)?;
            AdminRequest::ResolveBranch { vhost, user: name, xid: Xid::parse(xid)?, decision }
        }
        DISCONNECT_USER => AdminRequest::DisconnectUser { user: name, reason: value.clone() },
        GROUP_REPAIR => AdminRequest::RepairGroup(GroupRepair::of(command)?),
        SPREAD_REMOVAL => AdminRequest::RemoveSpreadObject(SpreadObject::from_key(value)?),
        SPREAD_PURGE => AdminRequest::PurgeFragment(SpreadObject::from_key(value)?),
        _ => return None,
    })
}

fn verb(decision: Option<Decision>) -> &'static str {
    match decision {
        Some(Decision::Commit) => "commit",
        Some(Decision::Rollback) => "rollback",
        None => "forget",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vhost() -> ShortStr {
        ShortStr::from_static("v")
    }

    fn name() -> ShortStr {
        ShortStr::from_static("n")
    }

    /// `encoded` is the virtual host, and the parameter's component, name, value and owner.
    #[track_caller]
    fn check(command: AdminCommand, encoded: &str, request: AdminRequest) {
        let AdminCommand::SetParameter { vhost, parameter: it } = &command else { panic!("{command:?}") };
        assert_eq!(format!("{vhost}|{}|{}|{}|{}", it.component, it.name, it.value, it.owner.0), encoded);
        assert_eq!(AdminRequest::from(command), request);
    }

    #[test]
    fn released_encodings_are_unchanged_and_become_requests() {
        for (pauses, encoded) in [(true, "v|understudy.pause-queue|n|true|0"), (false, "v|understudy.pause-queue|n||0")]
        {
            check(
                AdminCommand::pause_queue(vhost(), name(), pauses),
                encoded,
                AdminRequest::PauseQueue { vhost: vhost(), queue: name(), pauses },
            );
        }
        let xid = Xid::new(1, b"g", b"q").unwrap();
        for (decision, verb) in
            [(Some(Decision::Commit), "commit"), (Some(Decision::Rollback), "rollback"), (None, "forget")]
        {
            let encoded = format!("v|understudy.resolve-branch|n|{verb} {xid}|0");
            let request = AdminRequest::ResolveBranch { vhost: vhost(), user: name(), xid: xid.clone(), decision };
            check(AdminCommand::resolve_branch(vhost(), name(), &xid, decision), &encoded, request);
        }
        let request = AdminRequest::DisconnectUser { user: name(), reason: "why".into() };
        check(AdminCommand::disconnect_user(name(), "why".into()), "/|understudy.disconnect-user|n|why|0", request);
        let repair = GroupRepair::Place { vhost: vhost(), generation: 7, to: Assignment::Set(name()) };
        check(repair.clone().into(), "v|understudy.group-repair|n|set|7", AdminRequest::RepairGroup(repair));
        let queue = SpreadObject::Queue { vhost: vhost(), name: name() };
        check(queue.purge(), "v|understudy.spread-purge||queue.dg.bg|0", AdminRequest::PurgeFragment(queue.clone()));
        check(queue.removal(), "v|understudy.spread-removal||queue.dg.bg|0", AdminRequest::RemoveSpreadObject(queue));
    }

    #[test]
    fn a_real_parameter_stays_a_command() {
        let command = encode("shovel", vhost(), name(), "{}".into());
        check(command.clone(), "v|shovel|n|{}|0", AdminRequest::Command { command });
    }
}
