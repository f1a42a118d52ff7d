//! `understudy user lock-out`. A stored user takes precedence over the groups in a token, so one without rights locks a person out.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::bail;
use http::Method;
use serde_json::{Value, json};
use understudy_text::escape;

use super::api::{Api, Request, encode};
use super::format::items;
use super::grpc::Grpc;
use super::object::{confirm, connect};
use crate::arguments::TargetOptions;
use crate::output;

pub(crate) async fn run(person: String, exact: bool, yes: bool, target: TargetOptions) -> anyhow::Result<ExitCode> {
    let api: Api<Grpc> = connect(target)?;
    let people: Value = api.send_to_new_route(Method::GET, "/api/understudy/people".into(), None).await?;
    let (user, described, is_known): (String, String, bool) = match find(&people, &person)? {
        Some((user, described)) if exact && user != person => {
            bail!("nobody was locked out, because that is only another name of {}; omit --exact", escape(&described));
        }
        Some((user, described)) => (user, described, true),
        None if exact => (person.clone(), format!("user '{person}'"), false),
        None => bail!(
            "nobody was locked out, because no '{}' has logged in since the primary started. Find the user name in the \
             brokers' logs or at the provider, and pass it with --exact",
            escape(&person)
        ),
    };
    if !yes {
        confirm(&format!(
            "This stores {described} without a password, tags or permissions, and closes its connections"
        ))?;
    }
    let send = async |method, path, body| api.send_repeatable(&Request { method, path, body }, || {}).await;
    let name: String = encode(&user);
    send(Method::PUT, format!("/api/users/{name}"), Some(json!({"tags": "", "password_hash": ""}))).await?;
    for permission in items(&api.read(&format!("/api/users/{name}/permissions")).await?) {
        let vhost: String = encode(permission["vhost"].as_str().unwrap_or_default());
        send(Method::DELETE, format!("/api/permissions/{vhost}/{name}"), None).await?;
    }
    send(Method::DELETE, format!("/api/connections/username/{name}"), None).await?;
    let done: String = match is_known {
        true => format!("locked out {described}; deleting that user restores the access by groups"),
        false => format!(
            "stored {described} without access. Whether that locks anyone out is unknown: it must be the whole user name, with \
             its prefix, such as oidc:"
        ),
    };
    output::print_line(escape(&done))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the user name and a description. A user name takes precedence, because people can edit their other names.
fn find(people: &Value, wanted: &str) -> anyhow::Result<Option<(String, String)>> {
    let mut found: BTreeMap<&str, String> = BTreeMap::new();
    for person in items(people) {
        let user: &str = person["name"].as_str().unwrap_or_default();
        let names: Vec<&str> = items(&person["known_as"]).iter().filter_map(Value::as_str).collect();
        if user == wanted || names.iter().any(|name| name.to_lowercase() == wanted.to_lowercase()) {
            let known_as: String = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
            found.insert(user, format!("user '{user}'{known_as}"));
        }
    }
    if found.contains_key(wanted) {
        found.retain(|user, _| *user == wanted);
    }
    if found.len() > 1 {
        let all: String = Vec::from_iter(found.into_values()).join("; ");
        bail!("nobody was locked out, because several people have this name; give one user name: {}", escape(&all));
    }
    Ok(found.pop_first().map(|(user, described)| (user.to_owned(), described)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_is_found_by_a_whole_name_that_nobody_else_has() {
        let anna = json!({"name": "oidc:Zk3", "known_as": ["anna@example.com", "A. Berg"]});
        // Each set of a group lists her.
        let people = json!([anna, anna, {"name": "oidc:b", "known_as": ["A. Berg", "oidc:Zk3"]}]);
        for name in ["Anna@Example.com", "oidc:Zk3"] {
            assert_eq!(find(&people, name).unwrap().unwrap().1, "user 'oidc:Zk3' (anna@example.com, A. Berg)");
        }
        assert!(find(&people, "A. Berg").unwrap_err().to_string().contains("several people"));
        assert_eq!(find(&people, "oidc:anna").unwrap(), None);
    }
}
