//! Lets a virtual host's links finish their messages before its move pauses it. Their sessions do not follow a move, so the
//! messages in transit would arrive twice. This set's own links are stopped. Links that run elsewhere are asked to leave.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use understudy_record::ShortStr;

/// A little more than the links' supervisor gives them.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A set moves one virtual host at a time.
#[derive(Default)]
pub(crate) struct LinkHold {
    requested: watch::Sender<Option<ShortStr>>,
    granted: watch::Sender<Option<ShortStr>>,
    /// The number of [`RemoteLink`]s in each virtual host that has any.
    remote: watch::Sender<BTreeMap<ShortStr, usize>>,
}

/// The connection of a link that runs elsewhere. A move waits until it is dropped.
pub(crate) struct RemoteLink {
    vhost: ShortStr,
    /// `None` once the link has been asked to leave.
    requests: Option<watch::Receiver<Option<ShortStr>>>,
    counts: watch::Sender<BTreeMap<ShortStr, usize>>,
}

/// The links may run again once this is dropped.
pub(super) struct Held<'a>(&'a LinkHold);

impl LinkHold {
    /// The virtual host whose links must not run.
    pub(crate) fn requests(&self) -> watch::Receiver<Option<ShortStr>> {
        self.requested.subscribe()
    }

    /// The links of this virtual host have ended, and their counts are committed.
    pub(crate) fn grant(&self, vhost: Option<ShortStr>) {
        self.granted.send_replace(vhost);
    }

    pub(crate) fn add_remote(&self, vhost: ShortStr) -> RemoteLink {
        self.remote.send_modify(|counts| *counts.entry(vhost.clone()).or_default() += 1);
        RemoteLink { vhost, requests: Some(self.requests()), counts: self.remote.clone() }
    }

    pub(super) async fn request(&self, vhost: ShortStr) -> Held<'_> {
        let held: Held<'_> = Held(self);
        self.granted.send_replace(None);
        self.requested.send_replace(Some(vhost.clone()));
        let (mut granted, mut remote) = (self.granted.subscribe(), self.remote.subscribe());
        let finished = async {
            _ = granted.wait_for(|it| it.as_ref() == Some(&vhost)).await;
            _ = remote.wait_for(|counts| !counts.contains_key(&vhost)).await;
        };
        _ = tokio::time::timeout(TIMEOUT, finished).await;
        held
    }
}

impl RemoteLink {
    /// Completes once, when the link has to be asked to leave. It may be cancelled.
    pub(crate) async fn must_leave(&mut self) {
        let Some(requests) = &mut self.requests else { return std::future::pending().await };
        _ = requests.wait_for(|it| it.as_ref() == Some(&self.vhost)).await;
        self.requests = None;
    }
}

impl Drop for RemoteLink {
    fn drop(&mut self) {
        self.counts.send_modify(|counts| match counts.get_mut(&self.vhost) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = counts.remove(&self.vhost),
        });
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.requested.send_replace(None);
    }
}
