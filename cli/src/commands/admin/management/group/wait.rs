//! Follows a move or a drain in the group's status until it ends.

use std::time::Duration;

use anyhow::{Context, bail};
use tokio::time::{Instant, sleep};
use understudy_group::{GroupStatus, SetState};

use super::super::api::{Api, Transport};
use super::super::format::count;
use super::{parse, read, table};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The status is made of each set's latest report, so it can briefly show neither the operation nor its result.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

enum Step {
    Done,
    Running(String),
    /// The status shows no such operation. The text is the error if that lasts.
    Absent(String),
}

pub(super) async fn until_moved(
    api: &Api<impl Transport>,
    vhost: &str,
    to: &str,
    show: impl FnMut(&str),
) -> anyhow::Result<()> {
    follow(api, "move", |status| move_step(status, vhost, to), show).await
}

pub(super) async fn until_drained(api: &Api<impl Transport>, set: &str, show: impl FnMut(&str)) -> anyhow::Result<()> {
    follow(api, "drain", |status| drain_step(status, set), show).await
}

async fn follow(
    api: &Api<impl Transport>,
    operation: &str,
    step: impl Fn(&GroupStatus) -> Step,
    mut show: impl FnMut(&str),
) -> anyhow::Result<()> {
    let mut last_seen = Instant::now();
    loop {
        let status = read(api).await.with_context(|| format!("cannot follow the {operation}, which continues"))?;
        match step(&parse(status)?) {
            Step::Done => return Ok(()),
            Step::Running(text) => {
                last_seen = Instant::now();
                show(&text);
            }
            Step::Absent(text) if last_seen.elapsed() >= GRACE_PERIOD => bail!("{text}"),
            Step::Absent(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn move_step(status: &GroupStatus, name: &str, to: &str) -> Step {
    let Some(vhost) = status.vhost(name) else { return Step::Absent(format!("virtual host '{name}' was deleted")) };
    let owner = vhost.set.as_deref();
    let unreachable = owner.into_iter().chain([to]).filter_map(|set| status.set(set)).find(|set| !set.reachable);
    match (&vhost.moving, unreachable) {
        (Some(moving), _) if moving.to == to => Step::Running(table::move_progress(moving)),
        // If the source still reports the move, it has not discarded its copy yet.
        _ if owner == Some(to) => Step::Done,
        (_, Some(set)) => Step::Running(format!("waiting for {}, which is unreachable", set.name)),
        _ => Step::Absent(format!("the move was cancelled; virtual host '{name}' is in {}", table::place(vhost))),
    }
}

fn drain_step(status: &GroupStatus, name: &str) -> Step {
    let Some(set) = status.set(name) else { return Step::Done };
    match set.state {
        SetState::Drained => Step::Done,
        SetState::Active => Step::Absent(format!("the drain was cancelled; {name} is active")),
        SetState::Joining | SetState::Draining => {
            let mut text = format!("{} and {} left", count(set.vhosts, "virtual host"), count(set.messages, "message"));
            for vhost in status.vhosts.iter().filter(|vhost| vhost.set.as_deref() == Some(name)) {
                if let Some(moving) = &vhost.moving {
                    text.push_str(&format!("; '{}' {}", vhost.name, table::move_progress(moving)));
                }
            }
            text.extend(set.problem.iter().map(|problem| format!("; {problem}")));
            Step::Running(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::super::script::{lost, ok, scripted};
    use super::*;

    fn status(owner: &str, reachable: bool, moving: Value) -> Value {
        json!({"sets": [{"name": "a", "state": "active", "reachable": reachable}, {"name": "b", "reachable": true}],
               "vhosts": [{"name": "shop", "set": owner, "move": moving}]})
    }

    #[tokio::test(start_paused = true)]
    async fn a_move_is_followed_through_failovers_and_gaps_in_the_status() {
        let copying = status("a", true, json!({"to": "b", "bytes_copied": 1 << 20, "bytes_left": 3 << 20}));
        let unreachable = (0..100).map(|_| ok(status("a", false, Value::Null)));
        let end = [ok(status("a", true, Value::Null)), ok(status("b", true, Value::Null))];
        let api = scripted([ok(copying), lost()].into_iter().chain(unreachable).chain(end));
        let mut shown = Vec::new();
        until_moved(&api, "shop", "b", |text| shown.push(text.to_owned())).await.unwrap();
        shown.dedup();
        assert_eq!(shown, ["to b: copying, 1.0 MiB of 4.0 MiB (25%)", "waiting for a, which is unreachable"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_move_or_drain_is_an_error() {
        let idle = || scripted((0..100).map(|_| ok(status("a", true, Value::Null))));
        let error = until_moved(&idle(), "shop", "b", |_| {}).await.unwrap_err();
        assert_eq!(error.to_string(), "the move was cancelled; virtual host 'shop' is in a");
        let error = until_drained(&idle(), "a", |_| {}).await.unwrap_err();
        assert_eq!(error.to_string(), "the drain was cancelled; a is active");
    }
}
