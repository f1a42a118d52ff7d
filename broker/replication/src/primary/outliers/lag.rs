//! Bounds the lag of a removed outlier. If the load exceeds its rate, its unsent log would otherwise fill the primary's volume,
//! and take long to replay once the backup is needed. A snapshot omits the messages that have been consumed meanwhile.

use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Index};

use super::Outliers;
use crate::primary::{Follower, Primary, PrimaryOutput, StreamId};

impl Outliers {
    /// Whether this backup is to get a snapshot now.
    pub(in crate::primary) fn take_skip(&mut self, backup: &Identity) -> bool {
        self.replicas.iter_mut().any(|it| it.identity == *backup && std::mem::take(&mut it.skips_log))
    }
}

impl Primary {
    /// Makes removed outliers reconnect for a full resync. `is_far_behind` decides by a backup's last record or snapshot position, and
    /// by whether confirms wait for its return.
    pub fn resync_lagging_outliers(
        &mut self,
        now: Duration,
        is_far_behind: impl Fn(Index, bool) -> bool,
        out: &mut Vec<PrimaryOutput>,
    ) {
        let lags = |(_, follower): &(&StreamId, &Follower)| {
            let Follower { identity, member, awaits_snapshot: false, backlog_to, .. } = follower else { return false };
            self.removed_outliers().any(|it| it == identity)
                && !self.commit.counted().any(|it| it == member)
                && is_far_behind(
                    self.commit.durable_on(member).max(*backlog_to),
                    self.config.min_in_sync > 1 && self.needs_outlier(identity),
                )
        };
        let lagging = self.followers.iter().find(lags).filter(|_| !is_broken(Variant::KeepLogForOutlier));
        let Some((&stream, follower)) = lagging else { return };
        for replica in &mut self.outliers.replicas {
            replica.skips_log |= replica.identity == follower.identity;
        }
        // Neither an unfinished resync nor its last position may keep the log for it.
        self.commit.limit_durable(&follower.member, Index(0));
        self.end_resync_of(stream, out);
        self.close(now, stream, "the slow backup is so far behind that a full resync is cheaper", out);
    }
}
