//! The command line's syntax. This module only parses; the commands validate the values.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

mod administration;
mod clients;
mod damage;
mod find;
mod gateway;
mod group;
mod kubernetes;
mod links;
mod local;
mod problems;
mod queues;
mod recovery;
mod standalone;
mod topology;
mod transactions;

pub(crate) use administration::*;
pub(crate) use clients::*;
pub(crate) use damage::*;
pub(crate) use find::*;
pub(crate) use gateway::*;
pub(crate) use group::*;
pub(crate) use kubernetes::*;
pub(crate) use links::*;
pub(crate) use local::*;
pub(crate) use problems::*;
pub(crate) use queues::*;
pub(crate) use recovery::*;
pub(crate) use standalone::*;
pub(crate) use topology::*;
pub(crate) use transactions::*;

#[derive(Debug, Parser)]
#[command(name = "understudy", bin_name = bin_name(), version, about = "Understudy: a hot-standby AMQP broker")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local cluster on loopback addresses, with user guest and password guest
    Dev(DevOptions),
    /// Run one broker without replicas on all addresses, configured like RabbitMQ's container image
    Standalone(StandaloneOptions),
    /// Show the primary, the in-sync set and each replica's position
    Status(StatusOptions),
    /// List what is wrong, with remedies; exits with 0 (nothing), 1 (warnings), 2 (critical) or 3 (unknown)
    Problems(HealthOptions),
    /// List recent failovers and switchovers with their reason and duration
    Failovers(HealthOptions),
    /// List remote standbys with their lag, and running, recent and scheduled backups
    Standbys(HealthOptions),
    /// Watch problems, replicas, rates, queues and connections in a live terminal view
    Top(TopOptions),
    /// Move the primary role to an in-sync backup gracefully; direct clients are disconnected once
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
    Wake(ClusterOverrideOptions),
    /// Turn maintenance mode on or off; it suspends rolling updates
    Maintenance(MaintenanceOptions),
    /// Pause reconciliation of a cluster's Kubernetes objects; failover keeps working
    Pause(ClusterOverrideOptions),
    /// Resume reconciliation of a paused cluster
    Resume(ClusterOverrideOptions),
    /// Print broker logs, by default those of the current primary
    Logs(LogsOptions),
    /// Write a support bundle with status, objects, logs and metrics, with secrets redacted
    Report(ReportOptions),
    /// Run a load test against a cluster's Service, as a Job in its namespace
    Perf(PerfOptions),
    /// Create, inspect and pause queues; publish, find, move, redrive or purge their messages
    Queue(QueueOptions),
    /// List, create and delete exchanges; publish a message or trace its route
    #[command(subcommand)]
    Exchange(ExchangeCommand),
    /// List, create and delete bindings
    #[command(subcommand)]
    Binding(BindingCommand),
    /// List, show and close client connections
    #[command(subcommand)]
    Connection(ConnectionCommand),
    /// Add sidecar gateways to applications, and show which clients a node drain would disconnect
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// List channels
    Channel(ListOnlyOptions),
    /// List the sessions of clients that survive a failover
    Session(ListOnlyOptions),
    /// List the brokers with their memory and disk space
    #[command(subcommand)]
    Node(NodeCommand),
    /// List consumers
    Consumer(ListOnlyOptions),
    /// List the prepared branches of distributed (XA) transactions, and decide them by hand
    Transaction(TransactionOptions),
    /// List the messages that are damaged on every reachable replica, and give them up
    #[command(subcommand)]
    Damage(DamageCommand),
    /// Manage virtual hosts
    Vhost(VhostOptions),
    /// Show the sets of a group, drain one, or make a former set standalone
    Group(GroupOptions),
    /// Manage users, their passwords and their tags
    User(UserOptions),
    /// Manage user permissions in virtual hosts
    Permission(PermissionOptions),
    /// Manage the quotas and the connection, queue and channel limits of virtual hosts and users
    Limit(LimitOptions),
    /// Manage policies, which apply settings such as length limits and TTLs to queues and exchanges by name
    Policy(PolicyOptions),
    /// Manage shovels and federation upstreams
    Parameter(ParameterOptions),
    /// Show, restart and resume shovels and federation links
    Link(LinkOptions),
    /// Export or import users, virtual hosts, policies and topology in RabbitMQ's definitions format
    Definitions(DefinitionsOptions),
    /// Create, verify or restore a backup, which includes the messages
    Backup(BackupOptions),
    /// Turn a remote standby into an independent cluster
    Promote(PromoteOptions),
    /// Keep a running or stopped cluster from serving clients and running links, after its standby was promoted
    Seal(SealOptions),
    /// Let a sealed cluster serve clients again
    Unseal(UnsealOptions),
    /// Freeze and kill the primary of a local cluster under load, and count reconnects, lost messages and duplicates
    Demo(DemoOptions),
    /// Print a shell completion script
    Completion(CompletionOptions),
    /// List completion candidates for kubectl
    #[command(hide = true, name = "__complete")]
    Complete(CompleteOptions),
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
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_argument_definitions_are_consistent() {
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
    fn administration_requires_a_cluster_and_limits_require_a_scope() {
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
        assert!(parse("understudy limit set max-memory 1.5Gi --vhost shop --dir x").is_ok());
        assert!(parse("understudy limit set max-memory 512m --vhost shop --dir x").is_err());
        assert!(parse("understudy limit set max-queues 1.5 --vhost shop --dir x").is_err());
        assert!(parse("understudy limit set max-queues 3 --dir x").is_err());
        assert!(parse("understudy definitions import file --dir x").is_ok());
        assert!(parse("understudy policy set p ^a {} --dir x").is_ok());
        assert!(parse("understudy policy set p ^a {} --priority -1 --apply-to queues --operator --dir x").is_ok());
        assert!(parse("understudy policy set p ^a --dir x").is_err());
        assert!(parse("understudy policy clear p --operator --vhost shop -c orders").is_ok());
    }

    #[test]
    fn queue_commands_reject_empty_names_and_ambiguous_selections() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("understudy queue move a b --id 1 --id 2 --vhost shop --json -c orders -n shop").is_ok());
        assert!(parse("understudy consumer list --vhost shop --json --dir x").is_ok());
        assert!(parse("understudy queue move a b --id 1 --count 2 --dir x").is_err());
        assert!(parse("understudy queue move a --dir x").is_err());
        assert!(parse("understudy queue redrive a --count 0 --dir x").is_err());
        assert!(parse("understudy queue peek a --count 501 --dir x").is_err());
        assert!(parse("understudy queue delete  --yes --dir x").is_err(), "an empty name");
        assert!(parse("understudy queue purge a --yes").is_err(), "no cluster");
    }

    #[test]
    fn a_move_needs_a_set_unless_it_is_cancelled() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("understudy vhost move shop --to set-1 --no-wait --dir x").is_ok());
        assert!(parse("understudy vhost move shop --cancel -c shop").is_ok());
        assert!(parse("understudy vhost move shop --dir x").is_err());
        assert!(parse("understudy vhost move shop --to set-1 --cancel --dir x").is_err());
    }

    #[test]
    fn chaos_has_its_own_options_and_default_rate() {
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
        assert!(parse("understudy demo --chaos --freezes 1").is_err());
        assert!(parse("understudy demo --direct --gateway").is_err());
        let modes = ["", " --direct", " --chaos", " --chaos --gateway"].map(|it| demo(&format!("understudy demo{it}")));
        assert_eq!(modes.each_ref().map(DemoOptions::uses_gateway), [true, false, false, true]);
        assert_eq!([modes[0].freezes, modes[1].freezes], [1, 0]);
    }

    #[test]
    fn connection_flags_may_precede_the_command() {
        let parse = |line: &str| {
            let words = with_connection_flags_last(line.split(' ').map(Into::into).collect());
            Arguments::try_parse_from(words).map(|it| format!("{it:?}"))
        };
        for flags in ["-n shop", "-nshop --context=a", "--kubeconfig k --namespace status"] {
            for (command, rest) in
                [("force", " orders orders-1"), ("force", " -- orders orders-1"), ("queue list", " --cluster orders")]
            {
                let expected = parse(&format!("understudy {command} {flags}{rest}")).unwrap();
                assert_eq!(parse(&format!("understudy {flags} {command}{rest}")).unwrap(), expected);
            }
        }
        assert!(parse("understudy -n").is_err());
    }

    #[test]
    fn switchover_accepts_yes_only_with_force() {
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
