//! A cache of the sets that redirects have named for virtual hosts.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use understudy_record::ShortStr;

/// No set redirects the clients of a spread virtual host, so only expiry corrects an entry for one that has just been spread.
/// A miss costs one round trip.
const LIFETIME: Duration = Duration::from_secs(5);

/// About 2 MiB with the longest names.
const MAX_ENTRIES: usize = 4096;

#[derive(Default)]
pub(super) struct Placements {
    entries: HashMap<ShortStr, Entry>,
}

struct Entry {
    set: String,
    expires: Instant,
}

impl Placements {
    pub(super) fn set_of(&self, now: Instant, virtual_host: &ShortStr) -> Option<&str> {
        self.entries.get(virtual_host).filter(|entry| now < entry.expires).map(|entry| entry.set.as_str())
    }

    /// A full cache starts again, because its entries are about to expire anyway.
    pub(super) fn insert(&mut self, now: Instant, virtual_host: &ShortStr, set: &str) {
        if self.entries.len() >= MAX_ENTRIES {
            self.entries.clear();
        }
        self.entries.insert(virtual_host.detached(), Entry { set: set.to_owned(), expires: now + LIFETIME });
    }

    pub(super) fn remove(&mut self, virtual_host: &ShortStr) {
        self.entries.remove(virtual_host);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_expire_and_their_number_is_bounded() {
        let (mut cache, now, shop) = (Placements::default(), Instant::now(), ShortStr::from_static("shop"));
        cache.insert(now, &shop, "set-1");
        assert_eq!(cache.set_of(now + LIFETIME / 2, &shop), Some("set-1"));
        assert_eq!(cache.set_of(now + LIFETIME, &shop), None);
        for number in 0..2 * MAX_ENTRIES {
            let name = ShortStr::try_from(number.to_string().as_str()).unwrap();
            cache.insert(now, &name, "set-2");
            assert_eq!(cache.set_of(now, &name), Some("set-2"));
            assert!(cache.entries.len() <= MAX_ENTRIES);
        }
    }
}
