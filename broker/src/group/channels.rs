//! Connections to the primaries of the other sets.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use understudy_proto as wire;
use understudy_proto::catalog_client::CatalogClient;

use super::Group;
use crate::peers::{Locator, Lookups, MAX_MESSAGE_BYTES, Tls};

/// A connection is used for this long before its peer is asked again whether it is the primary.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A primary that takes longer to answer may be frozen, so all addresses are tried.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for a lookup, a connection, its handshake and one call.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Sets that are dialled at once. Without a limit, a broker that is short of CPU would finish no handshake in time.
const MAX_DIALS: usize = 8;

/// The timeout of a call to a primary that keeps answering checks. Applying a large catalog takes the longest.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

const CA_RULE: &str = "the certificates in every set's --group-tls-dir must have the same CA";

pub(super) struct Channels {
    /// One slot per set. It is locked while the set is dialled, so that callers share the attempt.
    slots: Mutex<BTreeMap<String, Slot>>,
    dials: Semaphore,
    lookups: Lookups,
}

impl Default for Channels {
    fn default() -> Self {
        Self { slots: Mutex::default(), dials: Semaphore::new(MAX_DIALS), lookups: Lookups::default() }
    }
}

type Slot = Arc<tokio::sync::Mutex<Option<Checked>>>;

struct Checked {
    at: Instant,
    outcome: Result<Primary, String>,
}

#[derive(Clone)]
struct Primary {
    channel: Channel,
    epoch: u64,
}

impl Group {
    /// A connection to the group port of the set's current primary.
    pub(crate) async fn connect(&self, set: &str) -> Result<Channel, String> {
        self.primary_of(set).await.map(|primary| primary.channel)
    }

    /// Like [`Self::connect`], with a future that completes when the set has another primary.
    pub(crate) async fn connect_until_replaced(
        self: Arc<Self>,
        set: String,
    ) -> Result<(Channel, impl Future<Output = ()> + Send + 'static), String> {
        let Primary { channel, epoch } = self.primary_of(&set).await?;
        let replaced = async move {
            while !self.primary_of(&set).await.is_ok_and(|primary| primary.epoch != epoch) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        Ok((channel, replaced))
    }

    /// Makes the next [`Self::connect`] dial again.
    pub(crate) fn forget(&self, set: &str) {
        self.channels.slots().remove(set);
    }

    /// Calls the set's primary. Fails if that primary is replaced or stops answering; the call may then have taken
    /// effect. After any error from the call except `ABORTED`, the next call dials again.
    pub(crate) async fn call<T, F>(&self, set: &str, call: impl FnOnce(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let Primary { channel, epoch } = self.primary_of(set).await.map_err(Status::unavailable)?;
        let lost = async {
            loop {
                tokio::time::sleep(CHECK_TIMEOUT).await;
                match self.primary_of(set).await {
                    Ok(primary) if primary.epoch == epoch => {}
                    Ok(_) => return format!("the primary of set '{set}' changed during the request"),
                    Err(reason) => return reason,
                }
            }
        };
        let late = |_| Status::unavailable(format!("set '{set}' did not answer within {} s", CALL_TIMEOUT.as_secs()));
        let failed = |status: &Status| {
            if status.code() != Code::Aborted {
                self.forget(set);
            }
        };
        tokio::select! {
            outcome = timeout(CALL_TIMEOUT, call(channel)) => outcome.map_err(late).flatten().inspect_err(failed),
            reason = lost => Err(Status::unavailable(reason)),
        }
    }

    /// [`Self::call`] for the `Catalog` service. Every failure is `UNAVAILABLE`.
    pub(super) async fn call_catalog<T, F>(
        &self,
        set: &str,
        call: impl FnOnce(CatalogClient<Channel>, Option<wire::SetAddress>) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let group_id = self.view.borrow().as_ref().map(|view| view.id.clone()).unwrap_or_default();
        let to = wire::SetAddress { group_id, set: set.to_owned() };
        let named = |status: Status| Status::unavailable(format!("set '{set}': {}", status.message()));
        let call = |channel| async move {
            let client = CatalogClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            call(client, Some(to)).await.map(tonic::Response::into_inner).map_err(named)
        };
        self.call(set, call).await
    }

    async fn primary_of(&self, set: &str) -> Result<Primary, String> {
        let asked = Instant::now();
        self.await_view().await;
        let view = self.view.borrow().clone();
        let (view, membership) = view.zip(self.membership.as_ref()).ok_or("this broker is not the primary of a set")?;
        let addresses = &view.set(set).ok_or_else(|| format!("there is no set '{set}' in the group"))?.addresses;
        let slot = self.channels.slots().entry(set.to_owned()).or_default().clone();
        let mut slot = slot.lock().await;
        let known = match &*slot {
            Some(Checked { at, outcome }) if *at >= asked || (outcome.is_ok() && at.elapsed() < CHECK_INTERVAL) => {
                return outcome.clone();
            }
            Some(Checked { outcome: Ok(primary), .. }) => Some(primary.channel.clone()),
            _ => None,
        };
        let to = wire::SetAddress { group_id: view.id.clone(), set: set.to_owned() };
        let outcome = self.channels.find(&membership.tls, addresses, &to, known).await;
        slot.insert(Checked { at: Instant::now(), outcome }).outcome.clone()
    }
}

impl Channels {
    pub(super) fn retain(&self, keeps: impl Fn(&str) -> bool) {
        self.slots().retain(|set, _| keeps(set));
    }

    async fn find(
        &self,
        tls: &Tls,
        addresses: &[String],
        to: &wire::SetAddress,
        known: Option<Channel>,
    ) -> Result<Primary, String> {
        let identify = |channel: Channel| async move {
            let epoch = CatalogClient::new(channel.clone()).identify(to.clone()).await?.into_inner().epoch;
            Ok(Primary { channel, epoch })
        };
        let dial = async || {
            let _turn = self.dials.acquire().await;
            let locator = Locator { addresses, tls, lookups: &self.lookups, timeout: DIAL_TIMEOUT, ca_rule: CA_RULE };
            let found = locator.find(identify).await.map(|(primary, _)| primary);
            found.map_err(|why| format!("cannot reach the primary of set '{}': {why}", to.set))
        };
        let Some(channel) = known else { return dial().await };
        let mut check = pin!(identify(channel));
        match timeout(CHECK_TIMEOUT, &mut check).await {
            Ok(Ok(primary)) => Ok(primary),
            Ok(Err(_)) => dial().await,
            // A primary that is only busy answers on the old connection before it finishes a new handshake.
            Err(_) => tokio::select! {
                Ok(primary) = check => Ok(primary),
                found = dial() => found,
            },
        }
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<String, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
