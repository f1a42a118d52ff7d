//! Arguments of `understudy gateway`.

use clap::{Args, Subcommand, ValueEnum};

use super::{HealthOptions, KubeOptions};

#[derive(Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    /// List the routes by which clients are connected, with outdated gateways and the effect of a node drain
    Status(HealthOptions),
    /// Print a patch that adds a sidecar gateway to a workload, for `kubectl patch` or kustomize
    Inject(InjectOptions),
    /// Print the admission policies that add a sidecar gateway to every pod with the label understudy.dev/gateway
    Policy(InjectionPolicyOptions),
}

#[derive(Debug, Args)]
pub(crate) struct InjectOptions {
    /// The BrokerCluster or BrokerGroup, such as orders.shop
    #[arg(value_name = "NAME.NAMESPACE")]
    pub(crate) target: String,
    /// The broker image, which contains the gateway
    #[arg(long)]
    pub(crate) image: String,
    /// The kind of object to patch; a workload is a Deployment, StatefulSet, DaemonSet or Job
    #[arg(long, value_enum, default_value_t = Patched::Workload)]
    pub(crate) kind: Patched,
    /// The AMQP port on localhost; a pod needs another one for each further cluster. Health checks use this port plus 10021
    #[arg(long, default_value_t = 5672, value_parser = clap::value_parser!(u16).range(1024..=55_514))]
    pub(crate) port: u16,
    /// Also lead the shared gateways' host names to the sidecar; this replaces the pod's own host aliases for 127.0.0.1
    #[arg(long, conflicts_with = "port")]
    pub(crate) host_aliases: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Patched {
    Workload,
    Cronjob,
    Pod,
}

#[derive(Debug, Args)]
pub(crate) struct InjectionPolicyOptions {
    /// The broker image, which contains the gateway
    #[arg(long)]
    pub(crate) image: String,
    /// The version of the MutatingAdmissionPolicy API [default: the newest that the Kubernetes cluster serves]
    #[arg(long, value_parser = ["v1", "v1beta1"])]
    pub(crate) api_version: Option<String>,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
}
