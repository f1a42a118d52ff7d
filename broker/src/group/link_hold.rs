//! Lets a virtual host's links finish their messages before its move pauses it. Their sessions do not follow a move, so the
//! messages in transit would arrive twice.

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

    pub(super) async fn request(&self, vhost: ShortStr) -> Held<'_> {
        let held: Held<'_> = Held(self);
        self.granted.send_replace(None);
        self.requested.send_replace(Some(vhost.clone()));
        let mut granted = self.granted.subscribe();
        _ = tokio::time::timeout(TIMEOUT, granted.wait_for(|it| it.as_ref() == Some(&vhost))).await;
        held
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.requested.send_replace(None);
    }
}
