//! Tables of the group's decisions. Virtual hosts and commands are written as short texts.

#![expect(clippy::unwrap_used, reason = "a test's harness fails by panicking")]

mod apply;
mod join;
mod placement;
mod progress;
mod spec;

use std::sync::Arc;

use serde_json::{Value, json};
use understudy_core::{AdminCommand, Assignment};
use understudy_group::{Catalog, Configuration, GroupSpec, GroupState, Held, Hints, Peer, Peers, Report, Role, Stamp};
use understudy_record::{
    ApplyTo, LogId, ParameterSpec, PasswordHash, Permission, PolicySpec, ShortStr, UserSpec, VhostSpec,
};

const STAMP: Stamp = Stamp { epoch: 2, index: 50 };
const LOG: LogId = LogId(77);

/// The sets `a`, `b` and `c`.
fn spec(rules: Value) -> GroupSpec {
    let sets = ["a", "b", "c"].map(|name| json!({"name": name, "addresses": ["host:7674"]}));
    serde_json::from_value(json!({"name": "shop", "id": "1", "sets": sets, "rules": rules})).unwrap()
}

/// The state of `a`, with one letter for each set that has joined, and for each that drains.
fn state(rules: Value, joined: &str, draining: &str) -> GroupState {
    let mut state = GroupState::new(spec(rules), LOG);
    joined.chars().for_each(|set| state.set_joined(&set.to_string()));
    draining.chars().fold(state, |state, set| state.with_drain(&set.to_string(), true).unwrap())
}

fn active() -> GroupState {
    state(json!([]), "bc", "")
}

/// Comma-separated entries of the form `NAME [ROLE[:SET] GENERATION [MESSAGES]]`. One with messages, even 0, has a queue.
fn vhosts(text: &str) -> Vec<Held> {
    let held = |entry: &str| {
        let words: Vec<_> = entry.split_whitespace().collect();
        let role = words.get(1).map_or(Role::Unplaced, |word| {
            let role = word.split_once(':').map_or_else(|| json!(word), |(role, set)| json!({role: set}));
            serde_json::from_value(role).unwrap()
        });
        let [generation, messages] = [2, 3].map(|at| words.get(at).map_or(0, |word| word.parse().unwrap()));
        let (name, is_empty) = (words[0].to_owned(), words.len() < 4);
        Held { name, role, generation, is_empty, messages, bytes: messages, ..Held::default() }
    };
    text.split_terminator(',').map(held).collect()
}

/// The reports of `a`, `b` and `c`. `down` is unreachable, and `old` has not applied the catalog.
fn peers(reports: [&str; 3]) -> Peers {
    let peer = |text: &str| {
        let is_flag = ["down", "old"].contains(&text);
        let applied = Some(if text == "old" { Stamp::default() } else { STAMP });
        let report = Report { applied, vhosts: vhosts(if is_flag { "" } else { text }), ..Report::default() };
        Peer { report: Arc::new(report), error: (text == "down").then(|| "down".to_owned()), refusal: None }
    };
    ["a", "b", "c"].into_iter().zip(reports).map(|(set, text)| (set.to_owned(), peer(text))).collect()
}

/// `first` lists the first set's virtual hosts.
fn catalog(state: GroupState, first: &str, items: &str) -> Catalog {
    let first = vhosts(first);
    Catalog { stamp: STAMP, state, hints: Hints::of("a", &first), configuration: configuration(&first, items) }
}

/// Comma-separated items: `user NAME HASH`, `permit USER VHOST`, `policy VHOST NAME` (the priority is the length of the name), `shovel VHOST OWNER` or `no-guest`.
fn configuration(vhosts: &[Held], items: &str) -> Configuration {
    let short = |text: &str| ShortStr::try_from(text).unwrap();
    let item = |text: &str| {
        let [kind, one, other] = text.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        Some(match kind {
            "user" => {
                let password = PasswordHash { text: other.to_owned(), ..PasswordHash::default() };
                AdminCommand::PutUser(UserSpec { name: short(one), password, tags: Vec::new() })
            }
            "permit" => {
                let [configure, write, read] = [".*"; 3].map(str::to_owned);
                let permission = Permission { configure, write, read };
                AdminCommand::SetPermission { user: short(one), vhost: short(other), permission }
            }
            "policy" => {
                let (pattern, definition) = Default::default();
                let policy = PolicySpec {
                    name: short(other),
                    pattern,
                    apply_to: ApplyTo::All,
                    priority: other.len() as i64,
                    definition,
                };
                AdminCommand::SetPolicy { vhost: short(one), operator: false, policy }
            }
            _ => {
                let (owner, value) = (LogId(other.parse().unwrap()), "{}".to_owned());
                let parameter =
                    ParameterSpec { component: short(kind), name: short("s"), value, owner, origin: LogId(9) };
                AdminCommand::SetParameter { vhost: short(one), parameter }
            }
        })
    };
    let add = |held: &Held| {
        AdminCommand::AddVhost(VhostSpec { name: short(&held.name), description: String::new(), tags: Vec::new() })
    };
    Configuration::new(vhosts.iter().map(add).chain(items.split(',').filter_map(item)), !items.contains("guest"))
}

fn text(commands: &[AdminCommand]) -> String {
    let describe = |command: &AdminCommand| match command {
        AdminCommand::SetGroup { .. } => "state".to_owned(),
        AdminCommand::Assign { vhost, generation, to } => match to {
            Assignment::Set(set) => format!("{vhost} at {set} {generation}"),
            Assignment::Draining(set) => format!("{vhost} drains to {set} {generation}"),
            other => format!("{vhost} {} {generation}", format!("{other:?}").to_lowercase()),
        },
        AdminCommand::AddVhost(spec) => format!("+vhost {}", spec.name),
        AdminCommand::DeleteVhost { name } => format!("-vhost {name}"),
        AdminCommand::AddUser(spec) => format!("+user {}", spec.name),
        AdminCommand::PutUser(spec) => format!("=user {}", spec.name),
        AdminCommand::DeleteUser { name } => format!("-user {name}"),
        AdminCommand::SetPermission { user, vhost, .. } => format!("+permit {user} {vhost}"),
        AdminCommand::ClearPermission { user, vhost } => format!("-permit {user} {vhost}"),
        AdminCommand::SetPolicy { policy, .. } => format!("+policy {}", policy.name),
        AdminCommand::ClearPolicy { name, .. } => format!("-policy {name}"),
        AdminCommand::SetParameter { vhost, parameter } if parameter.value.is_empty() => format!("-shovel {vhost}"),
        AdminCommand::SetParameter { vhost, parameter } => {
            format!("+shovel {vhost} owner {} origin {}", parameter.owner.0, parameter.origin.0)
        }
        other => format!("{other:?}"),
    };
    commands.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// The state that a command stores.
fn stored(command: &AdminCommand) -> GroupState {
    let AdminCommand::SetGroup { state } = command else { panic!("{command:?} stores no state") };
    GroupState::parse(state).unwrap()
}
