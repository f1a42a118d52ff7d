//! Whether a virtual host fits on the volumes of another set. A copy that fills them would raise an alarm for all tenants there.
//!
//! Both sizes err in favour of the move. One that fails after all is stopped by the target's alarm.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use understudy_core::{Core, Holding};
use understudy_node::Usage;
use understudy_proto as wire;
use understudy_proto::transfer_offers_client::TransferOffersClient;
use understudy_proto::transfer_offers_server::TransferOffers;
use understudy_record::ShortStr;

use super::Group;

/// A request for a move waits this long for the target's offer. Without one, the move's attempts ask again.
const PATIENCE: Duration = Duration::from_secs(2);

pub(crate) struct OfferService(pub(crate) Arc<Group>);

#[tonic::async_trait]
impl TransferOffers for OfferService {
    async fn ask(&self, request: Request<wire::TransferOfferRequest>) -> Result<Response<wire::TransferOffer>, Status> {
        let (Self(group), wire::TransferOfferRequest { vhost, to }) = (self, request.into_inner());
        if group.own_set() != Some(&to) {
            return Err(Status::failed_precondition(format!("this broker is not in set {to:?}")));
        }
        let holdings: Vec<Holding> = group.node.inspect(Core::holdings).await?;
        // An attempt replaces the copy of an earlier one.
        let live: u64 = holdings.iter().filter(|it| *it.name.as_bytes() != vhost).map(|it| it.bytes).sum();
        let dead: u64 = group.log.get().map_or(0, |log| log.stored_bytes().saturating_sub(live));
        let Usage { disk_free, disk_free_watermark, .. } = *group.node.shared().usage.borrow();
        let available_bytes: u64 = match disk_free_watermark {
            0 if disk_free == 0 => u64::MAX, // the volume cannot be measured
            _ => disk_free.saturating_add(dead).saturating_sub(disk_free_watermark),
        };
        Ok(Response::new(wire::TransferOffer { available_bytes, shares_bodies: true }))
    }
}

impl Group {
    /// Why a request for this move is to be refused, if that is known now.
    pub(super) async fn lack_of_room(&self, vhost: &ShortStr, to: &str) -> Option<String> {
        let offer: wire::TransferOffer = tokio::time::timeout(PATIENCE, self.offer_of(to, vhost)).await.ok()?.ok()?;
        self.compare(vhost, to, offer).await.ok()?
    }

    /// For an attempt.
    pub(super) async fn check_room(&self, vhost: &ShortStr, to: &str) -> Result<(), String> {
        let failed = |status: Status| status.message().to_owned();
        let offer: wire::TransferOffer = self.offer_of(to, vhost).await.map_err(failed)?;
        self.compare(vhost, to, offer).await.map_err(failed)?.map_or(Ok(()), Err)
    }

    async fn offer_of(&self, to: &str, vhost: &ShortStr) -> Result<wire::TransferOffer, Status> {
        let request = wire::TransferOfferRequest { vhost: vhost.as_bytes().to_vec().into(), to: to.to_owned() };
        let ask = |channel| async { TransferOffersClient::new(channel).ask(request).await.map(Response::into_inner) };
        self.call(to, ask).await
    }

    async fn compare(&self, vhost: &ShortStr, to: &str, offer: wire::TransferOffer) -> Result<Option<String>, Status> {
        let (holdings, available): (Vec<Holding>, u64) =
            (self.node.inspect(Core::holdings).await?, offer.available_bytes);
        let mut needed: u64 = holdings.iter().find(|it| it.name == *vhost).map_or(0, |it| it.bytes);
        if needed > available {
            needed = self.node.distinct_bytes(vhost).await?;
        }
        Ok((needed > available).then(|| {
            format!(
                "virtual host '{vhost}' needs {needed} bytes of disk space, and set '{to}' has {available} above its \
                 watermark; expand that set's volumes, or consume messages first"
            )
        }))
    }
}
