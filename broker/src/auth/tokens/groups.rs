//! Finds the access that the groups in a verified token give.

use serde_json::{Map, Value};
use understudy_core::{Account, Principal};

use super::printable;
use crate::config::{Grant, SingleSignOn};

/// Each role costs a pattern match when a name is first used, and makes the user's name longer.
const MAX_ROLES: usize = 32;

/// The name and account under which the person acts, or the reason for the refusal.
pub(crate) type GroupAccess = Result<(String, Account), String>;

/// `None` if no group is mapped.
pub(super) fn access(person: &str, claims: &Map<String, Value>, settings: &SingleSignOn) -> Option<GroupAccess> {
    let name: &str = settings.groups_claim();
    let claim: Option<&Value> = find(claims, name);
    let groups: Vec<&str> = match claim {
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
        other => other.and_then(Value::as_str).into_iter().collect(),
    };
    Some(match (settings.grant(&groups)?, claim) {
        (Grant::FullAccess, _) => Ok((person.to_owned(), Account::Elsewhere)),
        (_, None) if claims.get("_claim_names").is_some_and(|elsewhere| elsewhere.get(name).is_some()) => Err(format!(
            "has too many groups for the claim {name:?}; have the provider send only those assigned to this application"
        )),
        (_, None) => Err(format!("has no claim {name:?}; have the provider add the groups to its tokens")),
        (Grant::Roles(roles), Some(claim)) => match roles.len() {
            0 => {
                let (count, shown): (usize, String) = (groups.len(), printable(&claim.to_string()));
                Err(format!("is in no group that has a role; its {count} groups begin with {shown}"))
            }
            1..=MAX_ROLES => Ok((Principal::name_with_roles(person, &roles), Account::Recorded)),
            count => Err(format!("has {count} roles; the limit is {MAX_ROLES}")),
        },
    })
}

/// A claim's own name may contain dots, as a URL does.
fn find<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut splits = name.match_indices('.').map(|(dot, _)| (&name[..dot], &name[dot + 1..]));
        splits.find_map(|(outer, inner)| find(claims.get(outer)?.as_object()?, inner))
    })
}
