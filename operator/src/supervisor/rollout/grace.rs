//! What each pod is to a roll, and how long it has been that. Pure: times come as arguments.
//!
//! At any moment a healthy replica may be between two things: its stream has broken and is dialled anew, its process has just begun,
//! its next primary is being elected. So unless somebody says that one gets nowhere, only time tells.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::ReplicaName;

/// A process that answers nobody, or follows nobody, is given this time: for a start, or for a node that is cut off for a moment.
const ADRIFT_FOR: Duration = Duration::from_secs(30);
/// Somebody is elected long before this time is over, unless journals are very long or the API server is away. If not it may be the
/// template that keeps them all from it.
const LEADERLESS_FOR: Duration = Duration::from_secs(300);
/// After an election: until the new primary serves and the others have found it, however long there was none before.
const FOUND_WITHIN: Duration = Duration::from_secs(5);
/// The StatefulSet's controller makes a pod within this time, if it may.
const MADE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It does its work in the set.
    InSync,
    /// It reads its journal or hears a primary, or cannot be judged from here.
    Busy,
    /// There is no primary that it could follow. It may be the next one.
    Leaderless,
    /// There is one, and it does not follow; or nobody hears it.
    Adrift,
    /// It gets nowhere by itself: it says so, or the kubelet does.
    Stuck,
    /// There is no such pod.
    Absent,
}

#[derive(Debug, Default)]
pub(super) struct Patience {
    /// Since when each pod, by its uid, has been what it is.
    since: BTreeMap<ReplicaName, (String, Standing, Duration)>,
    moved_at: Option<Duration>,
}

impl Patience {
    /// Another primary was elected.
    pub(super) fn note_moved(&mut self, now: Duration) {
        self.moved_at = Some(now);
    }

    /// Whether this will not pass by itself. Asked at every turn, so that it is known since when it has been so.
    pub(super) fn is_over(&mut self, now: Duration, name: &ReplicaName, uid: &str, standing: Standing) -> bool {
        let since = match self.since.get(name) {
            Some((pod, before, since)) if pod == uid && *before == standing => *since,
            _ => {
                self.since.insert(name.clone(), (uid.to_owned(), standing, now));
                now
            }
        };
        let lasted = |time: Duration| now.saturating_sub(since) >= time;
        let is_found = self.moved_at.is_none_or(|moved_at| now.saturating_sub(moved_at) >= FOUND_WITHIN);
        match standing {
            Standing::InSync | Standing::Busy => false,
            Standing::Leaderless => is_found && lasted(LEADERLESS_FOR),
            Standing::Adrift => is_found && lasted(ADRIFT_FOR),
            Standing::Stuck => true,
            Standing::Absent => lasted(MADE_WITHIN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn is_over(patience: &mut Patience, seconds: u64, uid: &str, standing: Standing) -> bool {
        patience.is_over(secs(seconds), &ReplicaName::new("orders-1"), uid, standing)
    }

    #[test]
    fn only_what_lasts_is_taken_for_what_it_seems() {
        let mut patience = Patience::default();
        assert!(is_over(&mut patience, 100, "a", Standing::Stuck), "somebody says so");
        assert!(!is_over(&mut patience, 100, "a", Standing::Adrift));
        assert!(!is_over(&mut patience, 129, "a", Standing::Adrift));
        assert!(is_over(&mut patience, 130, "a", Standing::Adrift));
        assert!(!is_over(&mut patience, 131, "b", Standing::Adrift), "another pod");
        assert!(!is_over(&mut patience, 160, "b", Standing::Busy));
        assert!(!is_over(&mut patience, 161, "b", Standing::Adrift), "it was getting there meanwhile");
        assert!(!is_over(&mut patience, 190, "", Standing::Absent));
        assert!(is_over(&mut patience, 200, "", Standing::Absent));
    }

    /// The API server was away for long, and with it any election.
    #[test]
    fn who_has_waited_for_an_election_finds_the_primary_first() {
        let mut patience = Patience::default();
        assert!(!is_over(&mut patience, 100, "a", Standing::Leaderless));
        assert!(!is_over(&mut patience, 399, "a", Standing::Leaderless));
        patience.note_moved(secs(400));
        assert!(!is_over(&mut patience, 400, "a", Standing::Leaderless));
        assert!(is_over(&mut patience, 405, "a", Standing::Leaderless), "who was elected does not serve either");
    }
}
