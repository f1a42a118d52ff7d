//! Inactive mode, for a replica that is fenced or whose store needs a newer build. It neither replicates nor serves
//! clients, and only reports the reason. It runs until it is told to stop, because a restart would change nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use understudy_proto::control_server::ControlServer;

use crate::control::ControlService;
use crate::peers::{Tls, server_builder};
use understudy_node::{ControlEvent, Event};

/// How often the heartbeat is updated. The liveness probe fails after 30 s without an update.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// How long a shutdown waits for replies that are in flight.
const REPLY_GRACE: Duration = Duration::from_millis(300);

pub(crate) enum Inactive {
    Outdated(String),
    Fenced,
}

/// Serves the `Control` service until a shutdown is requested.
pub(crate) async fn stay_inactive(
    why: Inactive,
    control: ControlService,
    tls: &Tls,
    grpc: TcpListener,
    heartbeat: Arc<AtomicU64>,
    mut inbox: mpsc::Receiver<Event>,
) -> anyhow::Result<()> {
    let started: Instant = control.started;
    let reason = match why {
        Inactive::Outdated(reason) => {
            tracing::error!("{reason}");
            control.core.shared().set_outdated(reason.clone());
            reason
        }
        Inactive::Fenced => {
            tracing::warn!(
                "this replica is fenced: it does not replicate or serve clients until an administrator unfences it"
            );
            control.core.shared().set_fenced();
            "this replica is fenced".to_owned()
        }
    };
    let router = server_builder().add_service(ControlServer::new(control));
    let (end, ends) = oneshot::channel::<()>();
    let served = router.serve_with_incoming_shutdown(tls.incoming(grpc), async { _ = ends.await });
    let served = tokio::spawn(served);
    let mut tick = tokio::time::interval(HEARTBEAT);
    loop {
        tokio::select! {
            _ = tick.tick() => heartbeat.store(started.elapsed().as_millis() as u64, Ordering::Relaxed),
            event = inbox.recv() => match event {
                Some(Event::Control(ControlEvent::HandOver { reply, .. })) => _ = reply.send(Err(reason.clone())),
                Some(Event::Control(ControlEvent::Move(_, reply))) => _ = reply.send(Err(reason.clone())),
                Some(Event::Control(ControlEvent::ReadDefinitions { reply, .. })) => {
                    _ = reply.send(Err(reason.clone()));
                }
                Some(Event::Control(ControlEvent::Shutdown)) | None => break,
                Some(Event::Control(ControlEvent::Administer(_, reply))) => _ = reply.send(Err(reason.clone())),
                Some(_) => {}
            },
        }
    }
    // Let the caller that requested the shutdown get its reply. The timeout is needed because watches never end.
    drop(end);
    _ = tokio::time::timeout(REPLY_GRACE, served).await;
    Ok(())
}
