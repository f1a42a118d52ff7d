//! Decides which shovels, federation links and bridges should run, from a primary's parameters, policies and topology.
//!
//! This crate has no socket, clock or runtime. [`plan()`] reads the core through [`Inspect`], a slice at a time, and
//! returns a [`Plan`]. The broker commits the plan's changes to the [`own_queue`] records, starts and stops links to
//! match, and removes the [`bridges`] that have drained.

pub mod bridges;
pub mod home;
pub mod own_queue;
mod plan;
mod planner;
mod shovel_run;

use serde_json::Value;
use sha2::{Digest, Sha256};
use understudy_core::Core;
use understudy_record::ParameterSpec;

pub use self::plan::{Plan, Setup, Wanted};
pub use self::planner::{bridge_queue, is_deleting, plan, record_bridge_queue, runs_links};
pub use self::shovel_run::ShovelRun;

/// Read access to the primary's state, which may change between two calls.
pub trait Inspect: Sync {
    /// Runs `read` on the core. Returns `None` if this replica is not the primary.
    fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core) -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> + Send;
}

/// A hash that is stable across processes and releases. Stored names depend on it.
pub fn fingerprint(name: &[u8]) -> u64 {
    Sha256::digest(name).first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Parses a parameter's value. Returns null if it is not JSON.
pub fn value_of(parameter: &ParameterSpec) -> Value {
    serde_json::from_str(&parameter.value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::task::{Context, Poll, Waker};

    use understudy_core::{AdminCommand, Outputs};
    use understudy_record::{LogId, ShortStr};

    use super::*;

    const OWN: LogId = LogId(7);

    impl Inspect for Mutex<Core> {
        async fn inspect<T: Send + 'static>(&self, read: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
            Some(read(&self.lock().unwrap()))
        }
    }

    fn shovel(value: &str) -> AdminCommand {
        let [vhost, component, name] = ["/", "shovel", "s"].map(ShortStr::from_static);
        let parameter = ParameterSpec { component, name, value: value.into(), owner: OWN, origin: OWN };
        AdminCommand::SetParameter { vhost, parameter }
    }

    fn plan_after(core: &Mutex<Core>, commands: Vec<AdminCommand>, log: LogId) -> Plan {
        for command in commands {
            core.lock().unwrap().administer(command, &mut Outputs::default()).unwrap();
        }
        match std::pin::pin!(plan(core, log, &Plan::default())).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(plan) => plan.unwrap(),
            Poll::Pending => panic!("the planner waits only for inspections"),
        }
    }

    #[test]
    fn a_shovels_count_lasts_until_it_is_changed_or_deleted() {
        let mut core = Core::new(1);
        core.promote(&mut Outputs::default());
        let core = Mutex::new(core);
        let limited = |limit| {
            let ends = r#""src-uri": "amqp://", "src-queue": "a", "dest-uri": "amqp://", "dest-queue": "b""#;
            shovel(&format!(r#"{{{ends}, "src-delete-after": {limit}}}"#))
        };
        let link_of = |plan: &Plan| plan.links.values().next().unwrap().clone();
        let state_of = |plan: &Plan| (link_of(plan).setup.run, link_of(plan).run.unwrap().progress().moved);
        let first = plan_after(&core, vec![limited(9)], OWN);
        let (mut run, (id, _)) = (link_of(&first).run.unwrap(), state_of(&first));
        let mut progress = run.progress();
        (progress.limit, progress.moved) = (Some(9), 4);
        let changes = first.record_changes.into_iter().chain(run.advance(progress)).chain([limited(9)]).collect();
        let later = plan_after(&core, changes, OWN);
        assert_eq!((state_of(&later), later.record_changes.len()), ((id, 4), 0));
        assert_eq!(state_of(&plan_after(&core, Vec::new(), LogId(8))), (id, 4), "a restored copy continues");

        let mut ids = vec![id];
        for changes in [vec![shovel(""), limited(9)], vec![limited(10)]] {
            let next = plan_after(&core, changes, OWN);
            let (id, moved) = state_of(&next);
            assert!(moved == 0 && !ids.contains(&id), "run {id} has moved {moved}");
            ids.push(id);
            plan_after(&core, next.record_changes, OWN);
        }
    }

    #[test]
    fn only_the_cluster_that_recorded_a_queue_runs_or_removes_its_link() {
        let mut core = Core::new(1);
        core.promote(&mut Outputs::default());
        let core = Mutex::new(core);
        // Counts running links, stopped links, leftovers, record changes and warnings.
        let counts = |it: &Plan| {
            let running = it.links.values().filter(|link| link.setup.spec.is_ok()).count();
            [running, it.links.len() - running, it.leftovers.len(), it.record_changes.len(), it.warnings.len()]
        };
        let definition = r#"{"src-uri": "amqp://a", "src-exchange": "x", "dest-uri": "amqp://", "dest-queue": "q"}"#;
        let first = plan_after(&core, vec![shovel(definition)], OWN);
        assert_eq!(counts(&first), [1, 0, 0, 1, 0], "a new link's queue is recorded");
        assert_eq!(counts(&plan_after(&core, first.record_changes, OWN)), [1, 0, 0, 0, 0], "only once");
        assert_eq!(
            counts(&plan_after(&core, Vec::new(), LogId(8))),
            [0, 1, 0, 0, 0],
            "a restored copy does not run it"
        );
        assert_eq!(
            counts(&plan_after(&core, vec![shovel("")], OWN)),
            [0, 0, 1, 0, 0],
            "a deleted link leaves its queue"
        );
        assert_eq!(counts(&plan_after(&core, Vec::new(), LogId(8))), [0, 0, 0, 1, 1], "a copy only forgets the queue");
    }
}
