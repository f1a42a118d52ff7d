//! Reads users, permissions, policies and other settings in the format of a definitions file. Only what the request names is read.

use serde_json::{Value, json};
use understudy_core::{Account, Core, DefinitionKind, DefinitionSelection, GUEST};
use understudy_record::ShortStr;

use super::limits::VHOST_LIMITS;
use super::policies::OPERATOR_POLICY;
use crate::error::Result;
use crate::request::call::Call;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Vhosts,
    Users,
    Permissions,
    TopicPermissions,
    Policies,
    /// As parameters, which is how a file has them.
    OperatorPolicies,
    VhostLimits,
    /// Of the path's component, or of all.
    Parameters,
    GlobalParameters,
}

impl Section {
    /// Its name in a file.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Vhosts => "vhosts",
            Self::Users => "users",
            Self::Permissions => "permissions",
            Self::TopicPermissions => "topic_permissions",
            Self::Policies => "policies",
            Self::OperatorPolicies | Self::VhostLimits | Self::Parameters => "parameters",
            Self::GlobalParameters => "global_parameters",
        }
    }

    fn kinds(self, component: Option<&str>) -> &'static [DefinitionKind] {
        use DefinitionKind as Kind;
        match (self, component) {
            (Self::VhostLimits, _) => &[Kind::Vhosts, Kind::Parameters],
            (Self::Vhosts, _) | (Self::Parameters, Some(VHOST_LIMITS)) => &[Kind::Vhosts],
            (Self::Policies | Self::OperatorPolicies, _) | (Self::Parameters, Some(OPERATOR_POLICY)) => {
                &[Kind::Policies]
            }
            (Self::Users, _) => &[Kind::Users],
            (Self::Permissions, _) => &[Kind::Permissions],
            (Self::TopicPermissions, _) => &[Kind::TopicPermissions],
            (Self::Parameters, Some(_)) => &[Kind::Parameters],
            (Self::Parameters, None) => &[Kind::Vhosts, Kind::Policies, Kind::Parameters],
            (Self::GlobalParameters, _) => &[Kind::GlobalParameters],
        }
    }
}

/// The entries in virtual hosts that the user sees, whose fields equal the path's placeholders of the same names.
pub(super) async fn matching(call: &Call, section: Section) -> Result<Vec<Value>> {
    let mut entries =
        read(call, section, call.optional("vhost"), call.optional("user").or(call.optional("name"))).await?;
    entries.retain(|entry| entry["vhost"].as_str().is_none_or(|vhost| call.user().sees(vhost.as_bytes())));
    for field in ["vhost", "user", "name", "component", "exchange"] {
        if let Some(wanted) = call.optional_text(field)? {
            entries.retain(|entry| entry[field] == wanted);
        }
    }
    Ok(entries)
}

/// The user that the path names.
pub(super) async fn user(call: &Call) -> Result<Option<Value>> {
    call.text("user")?;
    let Some(name) = call.optional("user") else { return Ok(None) };
    Ok(read(call, Section::Users, None, Some(name)).await?.pop())
}

/// Whether the path names the built-in user.
pub(super) async fn is_open_guest(call: &Call) -> Result<bool> {
    if !call.api().settings().admits_guest || call.text("user")? != GUEST {
        return Ok(false);
    }
    call.primary().inspect(|core| core.user_access(&ShortStr::EMPTY, Account::OpenGuest).is_some()).await
}

/// `name` is that of the entry, or of its user. The built-in `guest` appears as the administrator that it is.
pub(super) async fn read(
    call: &Call,
    section: Section,
    vhost: Option<ShortStr>,
    name: Option<ShortStr>,
) -> Result<Vec<Value>> {
    let mut definitions = understudy_proto::Definitions::default();
    for kind in section.kinds(call.optional_text("component")?.as_deref()) {
        let selection = DefinitionSelection::new(*kind, vhost.clone(), name.clone());
        definitions.append(call.api().host().select_definitions(selection).await?);
    }
    let has_guest = definitions.open_guest && call.api().settings().admits_guest;
    let is_single = name.is_some() && (vhost.is_some() || section == Section::Users);
    let describe = move || match understudy_definitions::describe(definitions)[section.name()].take() {
        Value::Array(entries) => entries,
        _ => Vec::new(),
    };
    let mut entries = if is_single { describe() } else { call.compute(describe).await? };
    if has_guest && name.is_none_or(|name| name.as_bytes() == GUEST.as_bytes()) {
        entries.extend(of_guest(call, section, vhost).await?);
    }
    Ok(entries)
}

async fn of_guest(call: &Call, section: Section, vhost: Option<ShortStr>) -> Result<Vec<Value>> {
    let all = |vhost: ShortStr| json!({"user": GUEST, "vhost": vhost.to_text(), "configure": ".*", "write": ".*", "read": ".*"});
    Ok(match (section, vhost) {
        (Section::Users, _) => {
            vec![json!({"name": GUEST, "password_hash": "", "tags": ["administrator"], "limits": {}})]
        }
        (Section::Permissions, Some(vhost)) => vec![all(vhost)],
        (Section::Permissions, None) => call.primary().inspect(Core::vhost_names).await?.into_iter().map(all).collect(),
        _ => Vec::new(),
    })
}
