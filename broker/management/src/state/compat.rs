//! Chooses the event that carries requests to the replica.
//!
//! A program written for release 0.2.0 may answer the API's events itself, and expects that release's variant for that
//! release's operations.

use understudy_core::{AdminCommand, AdminRequest};
use understudy_node::{AdminOutcomes, AdminReply, ControlEvent, ControlRequest};

pub(crate) fn administer_event(requests: Vec<AdminRequest>, reply: AdminReply<AdminOutcomes>) -> ControlEvent {
    match requests.iter().map(released_form).collect() {
        Some(commands) => ControlEvent::Administer(commands, reply),
        None => ControlRequest::Administer(requests, reply).into(),
    }
}

/// `None` for an operation that the API of release 0.2.0 did not request.
pub(crate) fn released_form(request: &AdminRequest) -> Option<AdminCommand> {
    Some(match request.clone() {
        AdminRequest::Command { command, .. } => command,
        AdminRequest::DisconnectUser { user, reason } => AdminCommand::disconnect_user(user, reason),
        AdminRequest::PauseQueue { vhost, queue, pauses } => AdminCommand::pause_queue(vhost, queue, pauses),
        AdminRequest::ResolveBranch { vhost, user, xid, decision } => {
            AdminCommand::resolve_branch(vhost, user, &xid, decision)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use understudy_core::GroupRepair;
    use understudy_record::ShortStr;

    use super::*;

    #[test]
    fn released_operations_arrive_in_the_released_event() {
        let name = ShortStr::from_static("anna");
        let commands = [AdminCommand::disconnect_user(name.clone(), "why".into()), AdminCommand::DeleteUser { name }];
        let event = administer_event(commands.clone().map(Into::into).into(), oneshot::channel().0);
        assert!(matches!(&event, ControlEvent::Administer(sent, _) if *sent == commands), "{event:?}");
    }

    #[test]
    fn other_operations_arrive_as_requests() {
        let requests = vec![AdminRequest::RepairGroup(GroupRepair::Suspend)];
        let event = administer_event(requests.clone(), oneshot::channel().0);
        assert!(matches!(event.try_into(), Ok(ControlRequest::Administer(sent, _)) if sent == requests));
    }
}
