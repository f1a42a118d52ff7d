//! Admits connections and channels, and keeps the permissions of open connections up to date.

use std::collections::VecDeque;

use understudy_record::{Index, ShortStr, UNLIMITED, VhostId};

use crate::command::{Account, Command, ConnectionId, ConnectionInfo};
use crate::context::Context;
use crate::error::{self, Failure};
use crate::primary::connections::access::{Access, Kind, Need};
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::table::Connections;
use crate::state::State;
use crate::state::accounts::User;

#[derive(Debug)]
pub(crate) struct Admission {
    /// Virtual hosts up to this index are inherited. Later ones admit connections once they are committed.
    promoted_at: Index,
    /// The consumers, with their tags, that have not been checked since their user's permissions changed.
    rechecks: VecDeque<(Origin, ShortStr)>,
}

impl Admission {
    pub(crate) fn new(promoted_at: Index) -> Self {
        Self { promoted_at, rechecks: VecDeque::new() }
    }

    pub(crate) fn admit(
        &self,
        id: ConnectionId,
        info: ConnectionInfo,
        connections: &mut Connections,
        state: &State,
        cx: &Context,
    ) -> Result<(), Failure> {
        let vhost = state.vhosts().named(&info.vhost).filter(|vhost| vhost.id.0 <= self.promoted_at.max(cx.committed));
        let vhost = vhost.ok_or_else(|| error::no_vhost(&info.vhost))?;
        // A connection whose socket is gone does not count here, because an older client does not say that it will resume.
        let others = || connections.of_clients().map(|(_, it)| it).filter(|it| !it.is_detached);
        if !id.is_internal() && !id.is_resuming() {
            check_connection_limits(&info, vhost.id, others, state)?;
        }
        let is_permitted = |user: ShortStr| state.accounts().permission(&user, vhost.id).is_some();
        if !has_full_access(state, &info) && !info.principal().grantees().any(is_permitted) {
            return Err(error::vhost_refused(vhost.name(), &info.user, ""));
        }
        let access = access_of(&info, vhost.id, state);
        connections.insert(id, Connection::new(info, vhost.id, access));
        Ok(())
    }

    /// Adds consumers whose user's permissions have changed.
    pub(crate) fn recheck(&mut self, consumers: Vec<(Origin, ShortStr)>) {
        self.rechecks.extend(consumers);
    }

    pub(crate) fn next_to_recheck(&mut self) -> Option<(Origin, ShortStr)> {
        self.rechecks.pop_front()
    }

    pub(crate) fn has_rechecks(&self) -> bool {
        !self.rechecks.is_empty()
    }
}

/// Applies a change of the user's permissions to its connections, in one virtual host or in all.
pub(crate) fn renew_access(user: &ShortStr, vhost: Option<VhostId>, connections: &mut Connections, state: &State) {
    let is_changed =
        |it: &Connection| it.info.principal().has_grantee(user) && vhost.is_none_or(|vhost| vhost == it.vhost);
    for connection in connections.values_mut().filter(|it| !it.failed && is_changed(it)) {
        connection.access = access_of(&connection.info, connection.vhost, state);
    }
}

/// Checks the permissions of a user who acts without a connection.
pub(crate) fn check_names(
    info: &ConnectionInfo,
    vhost: VhostId,
    needs: &[(Need, Kind, &ShortStr)],
    state: &State,
) -> Result<(), Failure> {
    let mut access = access_of(info, vhost, state);
    let Some(mut check) = access.checker(state, vhost, &info.user) else { return Ok(()) };
    needs.iter().try_for_each(|(need, kind, name)| check.of(*need, *kind, name))
}

/// Checks the permissions for a command that is not carried out.
pub(crate) fn check_command(
    info: &ConnectionInfo,
    vhost: VhostId,
    command: &Command,
    state: &State,
) -> Result<(), Failure> {
    let mut access = access_of(info, vhost, state);
    access.checker(state, vhost, &info.user).map_or(Ok(()), |mut check| check.whole_command(command))
}

/// Checks the permissions for a publish to this exchange with this key.
pub(crate) fn check_publish(
    info: &ConnectionInfo,
    vhost: VhostId,
    (exchange, routing_key): (ShortStr, ShortStr),
    state: &State,
) -> Result<(), Failure> {
    let mut access = access_of(info, vhost, state);
    let Some(mut check) = access.checker(state, vhost, &info.user) else { return Ok(()) };
    check.of(Need::Write, Kind::Exchange, &exchange)?;
    check.of_topics(Need::Write, &exchange, || Ok(vec![routing_key]))
}

fn access_of(info: &ConnectionInfo, vhost: VhostId, state: &State) -> Access {
    if has_full_access(state, info) { Access::All } else { Access::of(info.principal(), vhost, state) }
}

/// Fails if the virtual host or the user has no room for a connection beside `others`.
pub(crate) fn check_connection_limits<'a, I: Iterator<Item = &'a Connection>>(
    info: &ConnectionInfo,
    vhost: VhostId,
    others: impl Fn() -> I,
    state: &State,
) -> Result<(), Failure> {
    let (vhost, open) = (state.vhost(vhost), || others().filter(|connection| !connection.failed));
    if let Some(limit) = effective(vhost.limits.max_connections)
        && open().filter(|other| other.vhost == vhost.id).count() as u64 >= limit
    {
        let because = format!(": connection limit ({limit}) is reached");
        return Err(error::vhost_refused(vhost.name(), &info.user, &because));
    }
    if let Some(limit) = stored_users(state, info).find_map(|user| effective(user.limits.max_connections))
        && open().filter(|other| other.info.is_same_user(info)).count() as u64 >= limit
    {
        return Err(error::too_many_connections(&info.user, limit));
    }
    Ok(())
}

/// Fails if the connection's user has reached the limit of channels. A resuming session keeps the channels that it had.
pub(crate) fn check_channel_limit(id: ConnectionId, connections: &Connections, state: &State) -> Result<(), Failure> {
    let Some(connection) = connections.get(id).filter(|_| state.accounts().has_users() && !id.is_internal()) else {
        return Ok(());
    };
    let Connection { info, attachment, channels, .. } = connection;
    if attachment
        .as_ref()
        .is_some_and(|attachment| attachment.sequence.is_none() && channels.len() < attachment.channel_allowance)
    {
        return Ok(());
    }
    let Some(limit) = stored_users(state, info).find_map(|user| effective(user.limits.max_channels)) else {
        return Ok(());
    };
    let of_user = connections.of_clients().filter(|(_, other)| other.info.is_same_user(info));
    let open: usize = of_user.map(|(_, other)| other.channels.len()).sum();
    if open as u64 >= limit { Err(error::too_many_channels(&info.user, limit)) } else { Ok(()) }
}

/// The user or its roles. Empty for a user who is not in the log, even if a stored user has the same name.
fn stored_users<'a>(state: &'a State, info: &'a ConnectionInfo) -> impl Iterator<Item = &'a User> {
    let names = info.principal().grantees().filter(|_| info.account != Account::Elsewhere);
    names.filter_map(|name| state.accounts().user(&name))
}

/// Saves counting the connections.
fn effective(limit: Option<u64>) -> Option<u64> {
    limit.filter(|limit| *limit != UNLIMITED)
}

fn has_full_access(state: &State, info: &ConnectionInfo) -> bool {
    info.account == Account::Elsewhere || info.account == Account::OpenGuest && state.accounts().has_open_guest()
}
