//! The services on the gRPC port and on the group port.

use std::sync::Arc;

use tokio::net::TcpListener;
use tonic::service::InterceptorLayer;
use understudy_proto::backlog_runs_server::BacklogRunsServer;
use understudy_proto::backlogs_server::BacklogsServer;
use understudy_proto::catalog_server::CatalogServer;
use understudy_proto::control_server::ControlServer;
use understudy_proto::disaster_recovery_server::DisasterRecoveryServer;
use understudy_proto::discard_previews_server::DiscardPreviewsServer;
use understudy_proto::hibernation_server::HibernationServer;
use understudy_proto::observation_server::ObservationServer;
use understudy_proto::placement_server::PlacementServer;
use understudy_proto::repairs_server::RepairsServer;
use understudy_proto::replica_server::ReplicaServer;
use understudy_proto::set_backups_server::SetBackupsServer;
use understudy_proto::spread_commands_server::SpreadCommandsServer;
use understudy_proto::statistics_server::StatisticsServer;
use understudy_proto::transfer_offers_server::TransferOffersServer;
use understudy_proto::tunnels_server::TunnelsServer;

use crate::control::{ControlService, DisasterRecoveryService, HibernationService, PlacementService, SetBackupService};
use crate::group::{CatalogService, OfferService, TransferService};
use crate::links::{self, BacklogService, FragmentService};
use crate::management::{Management, ViaGroupPort};
use crate::peers::{Incoming, MAX_MESSAGE_BYTES, RepairService, ReplicaService, relay_server_builder, server_builder};

/// Serves the other replicas, the operator and the CLI.
pub(crate) fn serve_cluster(
    incoming: Incoming,
    replica: ReplicaService,
    repairs: RepairsServer<RepairService>,
    control: ControlService,
    recovery: DisasterRecoveryService,
    management: Arc<Management>,
) {
    let replication = ReplicaServer::new(replica.clone())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let router = relay_server_builder()
        .add_service(replication)
        .add_service(repairs)
        .add_service(BacklogsServer::new(replica.clone()))
        .add_service(BacklogRunsServer::new(replica.clone()))
        .add_service(TunnelsServer::new(replica.clone()))
        .add_service(ObservationServer::new(replica))
        .add_service(SetBackupsServer::new(SetBackupService::new(recovery.clone())))
        .add_service(DisasterRecoveryServer::new(recovery))
        .add_service(HibernationServer::new(HibernationService(control.core.clone())))
        .add_service(PlacementServer::new(PlacementService(control.core.shared().clone())))
        .add_service(StatisticsServer::from_arc(management.clone()))
        .add_service(management.into_service())
        .add_service(ControlServer::new(control));
    tokio::spawn(async move {
        if let Err(error) = router.serve_with_incoming(incoming).await {
            tracing::error!(
                "the gRPC server failed; other replicas and the operator cannot reach this broker: {error}"
            );
        }
    });
}

/// Serves the other sets of a group. A certificate from the group's CA gives full access to every set.
pub(crate) fn serve_group(listener: TcpListener, host: &Arc<links::Host>, management: Arc<Management>) {
    let Some(tls) = host.group.tls() else { return };
    let mark = |mut request: tonic::Request<()>| {
        request.extensions_mut().insert(ViaGroupPort);
        Ok(request)
    };
    let router = server_builder()
        .layer(InterceptorLayer::new(mark))
        .add_service(
            CatalogServer::new(CatalogService(host.group.clone())).max_decoding_message_size(MAX_MESSAGE_BYTES),
        )
        .add_service(SpreadCommandsServer::new(CatalogService(host.group.clone())))
        .add_service(
            DiscardPreviewsServer::new(CatalogService(host.group.clone())).max_decoding_message_size(MAX_MESSAGE_BYTES),
        )
        .add_service(FragmentService::server(host.clone()))
        .add_service(BacklogService::server(host.clone()))
        .add_service(TransferService::server(host.group.clone()))
        .add_service(TransferOffersServer::new(OfferService(host.group.clone())))
        .add_service(management.into_service());
    let incoming = tls.incoming(listener);
    tokio::spawn(async move {
        if let Err(error) = router.serve_with_incoming(incoming).await {
            tracing::error!("the group port failed; the other sets cannot reach this broker: {error}");
        }
    });
}
