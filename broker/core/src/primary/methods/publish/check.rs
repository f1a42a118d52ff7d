//! Validates a publish before it is routed.

use bytes::Bytes;
use understudy_protocol::Properties;
use understudy_record::{ShortStr, VhostId};

use crate::arguments;
use crate::command::{Account, ConnectionInfo, Publish};
use crate::error::{self, Failure, precondition_failed};
use crate::primary::Primary;
use crate::primary::connections::origin::Caller;
use crate::primary::features::letter::{mark_client_deaths, mark_moved_deaths};
use crate::primary::methods::lookup::exchange_named;
use crate::primary::methods::selective::requested_replication;
use crate::routing::cc_bcc;
use crate::state::State;
use crate::state::accounts::User;

/// Users with this tag may set `user_id` to another user's name.
const IMPERSONATOR: &[u8] = b"impersonator";

/// What validation has read from a publish.
pub(in crate::primary::methods) struct Checked {
    /// The `CC` and `BCC` keys.
    pub(super) more_keys: Vec<ShortStr>,
    /// The properties to store, if they differ from the client's.
    pub(super) stored: Option<Bytes>,
    /// The value of the header `x-understudy-replicate`.
    pub(super) replicate: Option<bool>,
}

impl Primary {
    pub(in crate::primary::methods) fn check_publish(
        &self,
        caller: Caller,
        publish: &Publish,
    ) -> Result<Checked, Failure> {
        if !publish.exchange.is_empty() && exchange_named(&self.state, caller.vhost, &publish.exchange)?.spec.internal {
            return Err(error::internal_exchange(self.state.vhost(caller.vhost).name(), &publish.exchange));
        }
        let properties = Properties::from_raw(publish.properties.clone());
        if let Some(claimed) = properties.user_id()
            && let Some(connection) = self.connections.get(caller.origin.connection)
        {
            check_user_id(&claimed, &connection.info, caller.vhost, &self.state)?;
        }
        let replicate = self.check_properties(&properties)?;
        let addressed = self.direct_replies.address(caller.origin, &properties)?;
        let is_pulled: bool = caller.origin.connection.rules().bypasses_routing;
        let mark = if is_pulled { mark_moved_deaths } else { mark_client_deaths };
        let changed = mark(addressed.as_ref().unwrap_or(&properties)).or(addressed);
        let (more_keys, stripped) = cc_bcc::of(changed.as_ref().unwrap_or(&properties), true)?;
        Ok(Checked { more_keys, stored: stripped.or(changed.map(|changed| changed.as_bytes().clone())), replicate })
    }

    /// The checks that need no connection. Returns whether the message asks to be replicated, if it says so.
    #[inline]
    pub(in crate::primary) fn check_properties(&self, properties: &Properties) -> Result<Option<bool>, Failure> {
        if let Some(expiration) = properties.expiration() {
            arguments::check_expiration(&expiration.to_text())?;
        }
        // With an unknown mode, the publisher may expect more durability than it would get.
        if let Some(mode @ (0 | 3..)) = properties.delivery_mode() {
            return Err(precondition_failed(format!("invalid message: {{delivery_mode_unknown,{mode}}}")));
        }
        requested_replication(properties)
    }
}

fn check_user_id(claimed: &ShortStr, info: &ConnectionInfo, vhost: VhostId, state: &State) -> Result<(), Failure> {
    // One role's tag does not apply in another role's virtual hosts.
    let may_impersonate = |name: ShortStr| {
        let has_tag = |user: &User| user.tags.iter().any(|tag| tag.as_bytes() == IMPERSONATOR);
        state.accounts().user(&name).is_some_and(has_tag) && state.accounts().permission(&name, vhost).is_some()
    };
    if claimed.as_bytes() == info.principal().person().as_bytes()
        || info.is_link()
        || (info.account != Account::Elsewhere && info.principal().grantees().any(may_impersonate))
    {
        return Ok(());
    }
    Err(precondition_failed(format!("user_id property set to '{claimed}' but authenticated user was '{}'", info.user)))
}
