//! What may be typed: the subcommands and their options, and which module each belongs to. Options are only read here;
//! what they must satisfy is checked where they become a configuration (`dev::Config`).

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

mod administration;
mod kubernetes;
mod local;

pub(crate) use administration::*;
pub(crate) use kubernetes::*;
pub(crate) use local::*;

#[derive(Debug, Parser)]
#[command(name = "understudy", bin_name = bin_name(), version, about = "Understudy: a hot-standby AMQP broker")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local cluster on loopback addresses, with user guest and password guest
    Dev(DevOptions),
    /// Show the primary, the in-sync set and each replica's position
    Status(StatusOptions),
    /// Move the primary role to an in-sync backup gracefully; each client is disconnected once
    Switchover(SwitchoverOptions),
    /// Force a replica to become primary as a last resort; confirmed messages that it lacks are lost
    Force(ForceOptions),
    /// Exclude pods from the primary role and the in-sync set, for example to inspect their volumes
    Fence(FenceOptions),
    /// Let fenced pods rejoin the cluster
    Unfence(UnfenceOptions),
    /// Stop all pods of a cluster and keep its volumes
    Hibernate(HibernateOptions),
    /// Start the pods of a hibernated cluster
    Wake(NamedOrderOptions),
    /// Turn maintenance mode on or off; it suspends rolling updates
    Maintenance(MaintenanceOptions),
    /// Pause reconciliation of a cluster's Kubernetes objects; failover keeps working
    Pause(NamedOrderOptions),
    /// Resume reconciliation of a paused cluster
    Resume(NamedOrderOptions),
    /// Print broker logs, by default those of the current primary
    Logs(LogsOptions),
    /// Write a support bundle with status, objects, logs and metrics, with secrets redacted
    Report(ReportOptions),
    /// Run a load test against a cluster's Service, as a Job in its namespace
    Perf(PerfOptions),
    /// Manage virtual hosts
    Vhost(VhostOptions),
    /// Manage users, their passwords and their tags
    User(UserOptions),
    /// Manage user permissions in virtual hosts
    Permission(PermissionOptions),
    /// Manage connection, queue and channel limits of virtual hosts and users
    Limit(LimitOptions),
    /// Manage policies, which apply settings such as length limits and TTLs to queues and exchanges by name
    Policy(PolicyOptions),
    /// Export or import users, virtual hosts, policies and topology in RabbitMQ's definitions format
    Definitions(DefinitionsOptions),
    /// Kill the primary of a local cluster repeatedly under load, and count lost messages
    Demo(DemoOptions),
    /// Print a shell completion script
    Completion(CompletionOptions),
    /// List completion candidates for kubectl
    #[command(hide = true, name = "__complete")]
    Complete(CompleteOptions),
}

impl Arguments {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .init();
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        match self.command {
            Command::Dev(options) => runtime.block_on(crate::dev::run(options)),
            Command::Status(options) => runtime.block_on(crate::status::run(options)),
            Command::Switchover(options) => runtime.block_on(crate::switchover::switchover(options)),
            Command::Force(options) => runtime.block_on(crate::switchover::force(options)),
            Command::Vhost(options) => runtime.block_on(crate::admin::vhost(options)),
            Command::User(options) => runtime.block_on(crate::admin::user(options)),
            Command::Permission(options) => runtime.block_on(crate::admin::permission(options)),
            Command::Limit(options) => runtime.block_on(crate::admin::limit(options)),
            Command::Policy(options) => runtime.block_on(crate::admin::policy(options)),
            Command::Definitions(options) => runtime.block_on(crate::admin::definitions(options)),
            Command::Demo(options) => runtime.block_on(crate::demo::run(options)),
            Command::Fence(options) => runtime.block_on(crate::orders::fence(options)),
            Command::Unfence(options) => runtime.block_on(crate::orders::unfence(options)),
            Command::Hibernate(options) => runtime.block_on(crate::orders::hibernate(options)),
            Command::Wake(options) => runtime.block_on(crate::orders::wake(options)),
            Command::Maintenance(options) => runtime.block_on(crate::orders::maintenance(options)),
            Command::Pause(options) => runtime.block_on(crate::orders::pause(options)),
            Command::Resume(options) => runtime.block_on(crate::orders::resume(options)),
            Command::Logs(options) => runtime.block_on(crate::logs::run(options)),
            Command::Report(options) => runtime.block_on(crate::report::run(options)),
            Command::Perf(options) => runtime.block_on(crate::perf::run(options)),
            Command::Completion(options) => crate::completion::script(Self::command(), options.shell),
            Command::Complete(options) => crate::completion::candidates(Self::command(), &options.words),
        }
    }
}

/// kubectl runs plugins under their file's name: then usage lines say `kubectl understudy`.
pub(crate) fn bin_name() -> &'static str {
    let called_as = std::env::args_os().next().map(PathBuf::from);
    match called_as.as_deref().and_then(|path| path.file_stem()) {
        Some(stem) if stem == "kubectl-understudy" => "kubectl understudy",
        _ => "understudy",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_do_not_contradict_each_other() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_command_and_argument_has_help() {
        let mut commands = vec![Arguments::command()];
        while let Some(command) = commands.pop() {
            assert!(command.get_about().is_some(), "{command} has no help");
            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{command}: {} has no help", argument.get_id());
            }
            commands.extend(command.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
        }
    }

    #[test]
    fn status_takes_a_name_or_a_directory_and_not_both() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("understudy status").is_ok(), "the only one of the namespace");
        assert!(parse("understudy status orders --dir x").is_err());
        assert!(parse("understudy status --dir x -n shop").is_err());
        assert!(parse("understudy status --dir x --context y").is_err());
        assert!(parse("understudy status -o json --watch").is_err());
        assert!(parse("understudy status orders -o json --context y --kubeconfig z").is_ok());
        assert!(parse("understudy status -n shop orders").is_ok());
        assert!(parse("understudy status --dir x --json").is_ok());
    }

    #[test]
    fn administration_wants_to_know_where_and_limits_of_what() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("understudy vhost add shop").is_err());
        assert!(parse("understudy vhost add shop --dir x --cluster y").is_err());
        assert!(parse("understudy vhost add shop --dir x --description A --tag a --tag b").is_ok());
        assert!(parse("understudy user tags anna administrator monitoring -c orders -n shop").is_ok());
        assert!(parse("understudy permission set anna ^a .* .* --vhost shop --dir x").is_ok());
        assert!(parse("understudy permission set anna ^a .* --topic amq.topic --dir x").is_ok());
        assert!(parse("understudy permission set anna --dir x").is_err());
        assert!(parse("understudy limit set max-queues 3 --vhost shop --dir x").is_ok());
        assert!(parse("understudy limit set max-queues 3 --vhost shop --user anna --dir x").is_err());
        assert!(parse("understudy limit set max-queues 3 --dir x").is_err());
        assert!(parse("understudy definitions import file --dir x").is_ok());
        assert!(parse("understudy policy set p ^a {} --dir x").is_ok());
        assert!(parse("understudy policy set p ^a {} --priority -1 --apply-to queues --operator --dir x").is_ok());
        assert!(parse("understudy policy set p ^a --dir x").is_err());
        assert!(parse("understudy policy clear p --operator --vhost shop -c orders").is_ok());
    }

    #[test]
    fn chaos_has_its_own_measure_and_pace() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        let demo = |line: &str| match parse(line).unwrap().command {
            Command::Demo(options) => options,
            other => panic!("{other:?}"),
        };
        assert!(parse("understudy demo --minutes 1").is_err());
        assert!(parse("understudy demo --chaos --kills 3").is_err());
        assert_eq!(demo("understudy demo").rate, 2000);
        assert_eq!(demo("understudy demo --chaos --minutes 0.5").rate, 10_000);
        assert_eq!(demo("understudy demo --chaos --rate 7").rate, 7);
    }

    #[test]
    fn a_switchover_takes_a_loss_only_where_it_is_forced() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("understudy switchover --dir x dev-1").is_ok());
        assert!(parse("understudy switchover -n shop orders orders-1").is_ok());
        assert!(parse("understudy switchover orders orders-1 orders-2").is_err());
        assert!(parse("understudy switchover --dir x dev-1 --yes").is_err());
        assert!(parse("understudy switchover --dir x dev-1 --force --yes").is_ok());
        assert!(parse("understudy force --dir x").is_err());
        assert!(parse("understudy force --dir x dev-1 --yes").is_ok());
    }
}
