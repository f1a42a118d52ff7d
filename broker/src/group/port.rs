//! The group port, on which the sets call each other. A certificate of the group's CA gives full access to every set.

use std::sync::Arc;

use tokio::net::TcpListener;
use tonic::service::InterceptorLayer;
use understudy_proto::catalog_server::CatalogServer;

use super::service::CatalogService;
use super::transfer::TransferService;
use crate::amqp::Amqp;
use crate::links::FragmentService;
use crate::management::Management;
use crate::peers::{MAX_MESSAGE_BYTES, server_builder};

/// An extension of every request that arrives on the group port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ViaGroupPort;

/// Serves the port for as long as the process runs.
pub(crate) fn serve(amqp: &Arc<Amqp>, management: Arc<Management>, listener: TcpListener) {
    let Some(membership) = &amqp.group().membership else { return };
    let mark = |mut request: tonic::Request<()>| {
        request.extensions_mut().insert(ViaGroupPort);
        Ok(request)
    };
    let catalog = CatalogServer::new(CatalogService(amqp.group().clone())).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let router = server_builder()
        .layer(InterceptorLayer::new(mark))
        .add_service(catalog)
        .add_service(FragmentService::server(amqp.clone()))
        .add_service(TransferService::server(amqp.clone()))
        .add_service(management.into_service());
    let incoming = membership.tls.incoming(listener);
    tokio::spawn(async move {
        if let Err(error) = router.serve_with_incoming(incoming).await {
            tracing::error!("the group port failed; the other sets cannot reach this broker: {error}");
        }
    });
}
