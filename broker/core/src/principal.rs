//! The name of a client that has roles instead of a stored user, such as `oidc:anna (roles: billing, shop)`.
//!
//! A role is a stored user whose tags and permissions the client gets. The roles are part of the name, so they reach every
//! place that checks or logs a user, and need no state that a failover or a move would have to carry.

use understudy_record::ShortStr;

const OPENING: &str = " (roles: ";
const SEPARATOR: &str = ", ";

/// A user name, split into the person and the roles.
///
/// The core trusts the roles in the name of an [`Account::Recorded`](crate::Account::Recorded). So the caller must refuse any
/// other login with a name that [has roles](Self::has_roles).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Principal<'a> {
    person: &'a str,
    roles: Option<&'a str>,
}

impl<'a> Principal<'a> {
    pub fn parse(name: &'a str) -> Self {
        let split = name.strip_suffix(')').and_then(|name| name.rsplit_once(OPENING));
        match split.filter(|(_, roles)| roles.split(SEPARATOR).all(Self::is_role_name)) {
            Some((person, roles)) => Self { person, roles: Some(roles) },
            None => Self { person: name, roles: None },
        }
    }

    /// `roles` must not be empty, and each must pass [`Self::is_role_name`].
    pub fn name_with_roles(person: &str, roles: &[&str]) -> String {
        format!("{person}{OPENING}{})", roles.join(SEPARATOR))
    }

    pub fn is_role_name(name: &str) -> bool {
        (1..=63).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.:@-".contains(&it))
    }

    /// The name without the roles.
    pub fn person(self) -> &'a str {
        self.person
    }

    pub fn has_roles(self) -> bool {
        self.roles.is_some()
    }

    /// The stored users whose tags and permissions apply: the roles, or else the user itself.
    pub fn grantees(self) -> impl Iterator<Item = ShortStr> + 'a {
        self.grantee_names().filter_map(|name| ShortStr::try_from(name).ok())
    }

    pub(crate) fn has_grantee(self, user: &ShortStr) -> bool {
        self.grantee_names().any(|name| name.as_bytes() == user.as_bytes())
    }

    fn grantee_names(self) -> impl Iterator<Item = &'a str> {
        let roles = self.roles.into_iter().flat_map(|roles| roles.split(SEPARATOR));
        roles.chain(self.roles.is_none().then_some(self.person))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(name: &str) -> (&str, Vec<String>) {
        let principal = Principal::parse(name);
        (principal.person(), principal.grantees().map(|it| it.to_string()).collect())
    }

    #[test]
    fn a_person_cannot_add_roles_through_the_name() {
        for person in ["anna", "anna (roles: admin)", "anna (roles: admin, ", "anna (roles: ", ""] {
            let name = Principal::name_with_roles(person, &["billing", "shop"]);
            assert_eq!(parts(&name), (person, vec!["billing".to_owned(), "shop".to_owned()]));
        }
    }

    #[test]
    fn any_other_name_is_its_own_grantee() {
        for name in ["anna", "anna (admin)", "anna (roles: )", "anna (roles: a b)", "anna (roles: a) "] {
            assert_eq!(parts(name), (name, vec![name.to_owned()]));
        }
    }
}
