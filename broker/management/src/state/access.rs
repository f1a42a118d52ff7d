//! What a user's tags allow, as in RabbitMQ. AMQP permissions are checked by the core.

use understudy_core::{Account, ConnectionInfo, Core, Principal, UserAccess};
use understudy_record::ShortStr;

use crate::error::{ApiError, Result};

const ADMINISTRATOR: &str = "administrator";
const MONITORING: &str = "monitoring";
const POLICYMAKER: &str = "policymaker";
const MANAGEMENT: &str = "management";

/// What a route needs. If its path names a virtual host, the first three also concern that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Any of the four tags, and permissions in the virtual host unless the user is an administrator.
    Viewer,
    /// Any of the four tags, and permissions in the virtual host.
    Member,
    /// `policymaker` with permissions in the virtual host, or `administrator`.
    Policymaker,
    Monitor,
    Administrator,
}

/// The logged-in user of one request.
#[derive(Clone, Debug)]
pub(crate) struct User {
    name: String,
    account: Account,
    tags: Vec<String>,
    /// Those in which it has permissions, sorted. `None`: all.
    vhosts: Option<Vec<ShortStr>>,
    /// Those in which it, or one and the same of its roles, has permissions and the tag `policymaker`. Sorted.
    policy_vhosts: Vec<ShortStr>,
    /// It holds a gRPC certificate, instead of a password or a token.
    has_certificate: bool,
}

/// The tags and virtual hosts of a user, or of each of its roles. Empty if they have been deleted.
pub(crate) fn access_of(core: &Core, name: &str, account: Account) -> Vec<UserAccess> {
    match account {
        Account::Recorded => {
            Principal::parse(name).grantees().filter_map(|user| core.user_access(&user, account)).collect()
        }
        _ => Vec::from_iter(core.user_access(&ShortStr::EMPTY, account)),
    }
}

impl User {
    pub(crate) fn new(name: String, account: Account, roles: impl IntoIterator<Item = UserAccess>) -> Self {
        let (mut all_tags, mut all_vhosts, mut policy_vhosts): (Vec<String>, Vec<ShortStr>, Vec<ShortStr>) =
            Default::default();
        let mut is_full: bool = false;
        for role in roles {
            let (mut tags, vhosts): (Vec<String>, Vec<ShortStr>) = match role {
                UserAccess::Stored { tags, vhosts } => (tags.iter().map(ToString::to_string).collect(), vhosts),
                UserAccess::Full => {
                    is_full = true;
                    (vec![ADMINISTRATOR.to_owned()], Vec::new())
                }
            };
            if tags.iter().any(|tag| tag == POLICYMAKER) {
                policy_vhosts.extend_from_slice(&vhosts);
            }
            tags.retain(|tag| !all_tags.contains(tag));
            all_tags.extend(tags);
            all_vhosts.extend(vhosts);
        }
        for vhosts in [&mut all_vhosts, &mut policy_vhosts] {
            vhosts.sort_unstable();
            vhosts.dedup();
        }
        let vhosts: Option<Vec<ShortStr>> = (!is_full).then_some(all_vhosts);
        Self { name, account, tags: all_tags, vhosts, policy_vhosts, has_certificate: false }
    }

    /// The user as a route sees it. One role's `policymaker` must not apply in another role's virtual hosts.
    pub(crate) fn acting_as(mut self, need: Need) -> Self {
        if need == Need::Policymaker && !self.is_administrator() {
            self.vhosts = Some(self.policy_vhosts.clone());
        }
        self
    }

    pub(crate) fn administrator(name: &str) -> Self {
        Self { has_certificate: true, ..Self::new(name.to_owned(), Account::Elsewhere, [UserAccess::Full]) }
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.has_certificate
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn principal(&self) -> Principal<'_> {
        Principal::parse(&self.name)
    }

    /// Whether `name` is this user's, with any roles.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.principal().person() == Principal::parse(name).person()
    }

    pub(crate) fn account(&self) -> Account {
        self.account
    }

    pub(crate) fn tags(&self) -> &[String] {
        &self.tags
    }

    pub(crate) fn connection_info(&self, vhost: ShortStr) -> ConnectionInfo {
        ConnectionInfo { user: self.name.clone(), account: self.account, vhost, consumer_cancel_notify: false }
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.has_tag(&[ADMINISTRATOR])
    }

    pub(crate) fn is_monitor(&self) -> bool {
        self.has_tag(&[ADMINISTRATOR, MONITORING])
    }

    pub(crate) fn is_member(&self, vhost: &[u8]) -> bool {
        self.vhosts.as_ref().is_none_or(|vhosts| vhosts.binary_search_by(|own| own.as_bytes().cmp(vhost)).is_ok())
    }

    /// The virtual hosts whose objects appear in the user's lists. `None`: all.
    pub(crate) fn visible_vhosts(&self) -> Option<Vec<ShortStr>> {
        self.vhosts.clone().filter(|_| !self.is_administrator())
    }

    /// Whether the virtual host's objects appear in the user's lists.
    pub(crate) fn sees(&self, vhost: &[u8]) -> bool {
        self.is_administrator() || self.is_member(vhost)
    }

    /// Whether the user may see the connections, channels and sessions of `owner`.
    pub(crate) fn sees_clients_of(&self, owner: &str) -> bool {
        self.is_monitor() || self.is(owner)
    }

    pub(crate) fn check(&self, need: Need, vhost: Option<&ShortStr>) -> Result<()> {
        let is_member = vhost.is_none_or(|vhost| self.is_member(vhost.as_bytes()));
        let refusal = match need {
            _ if !self.has_tag(&[ADMINISTRATOR, MONITORING, POLICYMAKER, MANAGEMENT]) => "Not management user",
            Need::Administrator if !self.is_administrator() => "Not administrator user",
            Need::Monitor if !self.is_monitor() => "Not monitor user",
            Need::Policymaker if !self.has_tag(&[ADMINISTRATOR, POLICYMAKER]) => "Not policymaker user",
            Need::Policymaker | Need::Viewer if !is_member && !self.is_administrator() => NO_VHOST,
            Need::Member if !is_member => NO_VHOST,
            _ => return Ok(()),
        };
        Err(ApiError::unauthorised(refusal))
    }

    fn has_tag(&self, any_of: &[&str]) -> bool {
        self.tags.iter().any(|tag| any_of.contains(&tag.as_str()))
    }
}

const NO_VHOST: &str = "User not authorised to access virtual host";
