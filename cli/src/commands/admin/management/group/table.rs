//! Formats the group's status as text.

use understudy_group::{GroupStatus, MoveProgress, SetStatus, VhostStatus};
use understudy_text::escape;

use crate::output::{columns, mebibytes};

pub(super) fn status(status: &GroupStatus) -> String {
    let mut sets = vec![heading("SET STATE PRIMARY EPOCH VHOSTS QUEUES MESSAGES SIZE CONNECTIONS")];
    sets.extend(status.sets.iter().map(set_row));
    let mut vhosts = vec![heading("VHOST SET MESSAGES SIZE CONNECTIONS MOVE")];
    vhosts.extend(status.vhosts.iter().map(vhost_row));
    let problems = status.sets.iter().filter_map(|set| Some(format!("! {}: {}", set.name, set.problem.as_ref()?)));
    let title = format!("Group {}; {} holds the catalog", status.name, status.catalog);
    let lines: String = [title].into_iter().chain(problems).map(|line| format!("{}\n", escape(&line))).collect();
    format!("{lines}\n{}\n{}", columns(&sets), columns(&vhosts))
}

/// Not escaped.
pub(super) fn move_progress(moving: &MoveProgress) -> String {
    let MoveProgress { to, phase, bytes_copied, bytes_left, attempts, problem } = moving;
    let mut text = format!("to {to}: {}", phase.name());
    let total = bytes_copied.saturating_add(*bytes_left);
    if let Some(percent) = (u128::from(*bytes_copied) * 100).checked_div(total.into()) {
        text.push_str(&format!(", {} of {} ({percent}%)", mebibytes(*bytes_copied), mebibytes(total)));
    }
    if *attempts > 1 {
        text.push_str(&format!(", attempt {attempts}"));
    }
    text.extend(problem.iter().map(|problem| format!("; {problem}")));
    text
}

pub(super) fn place(vhost: &VhostStatus) -> &str {
    vhost.set.as_deref().unwrap_or(if vhost.spread { "all sets" } else { "no set" })
}

fn heading(names: &str) -> Vec<String> {
    names.split(' ').map(str::to_owned).collect()
}

fn set_row(set: &SetStatus) -> Vec<String> {
    let primary = if set.reachable { set.primary.as_deref().unwrap_or("-") } else { "unreachable" };
    let mut row = vec![set.name.clone(), set.state.name().into(), primary.into()];
    row.extend([set.epoch, set.vhosts, set.queues, set.messages].map(|number| number.to_string()));
    row.extend([mebibytes(set.bytes), set.connections.to_string()]);
    row
}

fn vhost_row(vhost: &VhostStatus) -> Vec<String> {
    vec![
        vhost.name.clone(),
        place(vhost).into(),
        vhost.messages.to_string(),
        mebibytes(vhost.bytes),
        vhost.connections.to_string(),
        vhost.moving.as_ref().map_or_else(|| "-".into(), move_progress),
    ]
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_map_shows_problems_and_moves_and_escapes_names() {
        let map = json!({"name": "shop", "catalog": "a",
            "sets": [{"name": "a", "state": "draining", "reachable": true, "primary": "a-1", "epoch": 2, "vhosts": 1},
                     {"name": "b", "state": "active", "primary": "b-0", "problem": "no\nanswer"}],
            "vhosts": [{"name": "eu\u{1b}", "set": "a", "messages": 7, "bytes": 3 << 20,
                        "move": {"to": "b", "bytes_copied": 1 << 20, "bytes_left": 2 << 20, "attempts": 2}},
                       {"name": "jobs", "spread": true, "connections": 4}]});
        expect![[r#"
            Group shop; a holds the catalog
            ! b: no\nanswer

            SET  STATE     PRIMARY      EPOCH  VHOSTS  QUEUES  MESSAGES  SIZE     CONNECTIONS
            a    draining  a-1          2      1       0       0         0.0 MiB  0
            b    active    unreachable  0      0       0       0         0.0 MiB  0

            VHOST     SET       MESSAGES  SIZE     CONNECTIONS  MOVE
            eu\u{1b}  a         7         3.0 MiB  0            to b: copying, 1.0 MiB of 3.0 MiB (33%), attempt 2
            jobs      all sets  0         0.0 MiB  4            -
        "#]]
        .assert_eq(&status(&serde_json::from_value(map).unwrap()));
    }
}
