//! Revokes the sessions of a user that this primary cannot end.
//!
//! The log does not say whose a session is, so a primary knows only the sessions that have attached to it. A revocation is an
//! internal parameter that holds a log index: no session that last attached before that index can resume as the user. It binds
//! every later primary, and is removed once no such session is left. The arrival of a virtual host revokes its earlier sessions in the same way.

use understudy_record::{Admin, Index, LogId, ParameterSpec, Record, ShortStr, UserSpec, VhostId};

use crate::bounds::MAX_USERS;
use crate::command::{Account, ConnectionInfo};
use crate::effect::Outputs;
use crate::error;
use crate::primary::Primary;
use crate::primary::sessions::keys::UserTag;
use crate::state::sessions::StoredSession;

/// A user of the users file and a stored user of the same name are different users.
const OF_STORED_USER: &str = "understudy.revoked-sessions";
const OF_FILE_USER: &str = "understudy.revoked-file-sessions";
const OF_VHOST: &str = "understudy.revoked-vhost-sessions";

impl Primary {
    /// Closes the user's connections with code 320, and ends or revokes its sessions.
    pub(in crate::primary) fn disconnect_user(&mut self, user: &ShortStr, reason: String, out: &mut Outputs) {
        self.revoke_unattached(user, Account::Recorded, out);
        self.revoke_unattached(user, Account::Elsewhere, out);
        let failure = error::connection_forced(reason);
        let is_of_user = |info: &ConnectionInfo| info.principal().person().as_bytes() == user.as_bytes();
        self.close_connections(|id, it| !id.is_internal() && is_of_user(&it.info), failure, out);
    }

    /// Call it before ending the user's connections, which ends the sessions that have attached to this primary.
    pub(in crate::primary) fn revoke_unattached(&mut self, user: &ShortStr, account: Account, out: &mut Outputs) {
        self.revoke_moving(user, account, out);
        if self.has_unattached() {
            self.revoke(component_of(account), user, out);
        }
    }

    /// Call it before a virtual host arrives. A session that is left from an earlier stay or attempt has continued elsewhere.
    pub(in crate::primary) fn revoke_earlier_sessions(&mut self, vhost: &ShortStr, out: &mut Outputs) {
        if self.has_unattached() {
            self.revoke(ShortStr::from_static(OF_VHOST), vhost, out);
        }
    }

    /// Call it before the user is stored. The secret of a session replaces a password, but must not replace the token or
    /// certificate with which a user without a password opened it.
    pub(in crate::primary) fn revoke_at_first_password(&mut self, spec: &UserSpec, out: &mut Outputs) {
        let had_none = self.state.accounts().user(&spec.name).is_some_and(|user| user.password.text.is_empty());
        if had_none && !spec.password.text.is_empty() {
            self.revoke_moving(&spec.name, Account::Recorded, out);
            if self.state.session_table().len() > 0 {
                self.revoke(component_of(Account::Recorded), &spec.name, out);
            }
        }
    }

    pub(super) fn is_revoked(&self, info: &ConnectionInfo, session: &StoredSession) -> bool {
        let revocation = |component, name: &ShortStr| self.state.parameters().get(VhostId::DEFAULT, &component, name);
        let of_user = info.user_name().and_then(|user| revocation(component_of(info.account), &user));
        let of_vhost = revocation(ShortStr::from_static(OF_VHOST), &info.vhost);
        of_user.into_iter().chain(of_vhost).any(|it| session.attached_at < index_of(it))
    }

    /// Removes the revocations that apply to no session. Returns how many are left.
    pub(super) fn prune_revocations(&mut self, out: &mut Outputs) -> usize {
        let oldest = self.state.session_table().iter().map(|(_, session)| session.attached_at).min();
        let all = [OF_STORED_USER, OF_FILE_USER, OF_VHOST]
            .map(ShortStr::from_static)
            .into_iter()
            .flat_map(|it| self.state.parameters().internal(it));
        let (needed, spent): (Vec<_>, Vec<_>) =
            all.cloned().partition(|it| oldest.is_some_and(|oldest| oldest < index_of(it)));
        spent.into_iter().for_each(|it| self.write_revocation(it.component, it.name, String::new(), out));
        needed.len()
    }

    fn has_unattached(&self) -> bool {
        self.state.session_table().iter().any(|(session, _)| self.sessions.connection_of(session).is_none())
    }

    /// A revocation does not travel with a virtual host, and does not apply to a session that arrives later. So this ends the
    /// user's sessions that are leaving, and those that the current imports bring.
    fn revoke_moving(&mut self, user: &ShortStr, account: Account, out: &mut Outputs) {
        let user = UserTag::of(user.as_bytes(), account);
        self.transfers.note_revoked(user);
        for session in self.sessions.unconnected() {
            let Some(vhost) = self.passports.get(session).filter(|it| it.key.user() == user).map(|it| it.vhost) else {
                continue;
            };
            if self.transfers.is_paused(vhost) {
                self.fail_attempt("a session was revoked during the pause".to_owned());
            }
            self.evict_session(session, error::connection_forced("the session is revoked"), out);
        }
    }

    fn revoke(&mut self, component: ShortStr, name: &ShortStr, out: &mut Outputs) {
        if self.prune_revocations(out) < 2 * MAX_USERS {
            let before = self.state.last_index().next();
            return self.write_revocation(component, name.clone(), before.0.to_string(), out);
        }
        for session in self.state.session_table().ids() {
            self.evict_session(session, error::connection_forced("the sessions of too many users are revoked"), out);
        }
    }

    fn write_revocation(&mut self, component: ShortStr, name: ShortStr, value: String, out: &mut Outputs) {
        let parameter = ParameterSpec { component, name, value, owner: LogId(0), origin: LogId(0) };
        self.state.write(Record::Admin(Admin::Parameter { vhost: VhostId::DEFAULT, parameter }), out);
    }
}

fn component_of(account: Account) -> ShortStr {
    ShortStr::from_static(if account == Account::Elsewhere { OF_FILE_USER } else { OF_STORED_USER })
}

fn index_of(revocation: &ParameterSpec) -> Index {
    Index(revocation.value.parse().unwrap_or_default())
}
