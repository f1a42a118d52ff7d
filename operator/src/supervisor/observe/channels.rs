//! Lends the supervisors' connections to periodic requests. A second connection to every primary would cost about 100 KB each.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tonic::transport::Channel;

/// By the host name of the broker's pod.
static OPEN: Mutex<BTreeMap<String, Weak<Channel>>> = Mutex::new(BTreeMap::new());

/// The offer lasts until the result is dropped.
pub(super) fn offer(host: &str, channel: &Channel) -> Arc<Channel> {
    let (mut open, offered) = (OPEN.lock().unwrap_or_else(PoisonError::into_inner), Arc::new(channel.clone()));
    open.retain(|_, channel| channel.strong_count() > 0);
    open.insert(host.to_owned(), Arc::downgrade(&offered));
    offered
}

pub(crate) fn open_channel(host: &str) -> Option<Channel> {
    OPEN.lock().unwrap_or_else(PoisonError::into_inner).get(host)?.upgrade().map(Arc::unwrap_or_clone)
}
