//! The text form of a Lease's [`Continuity`], which both stores use: `epoch=7 since=1 committed=7:1234 log=ID`.
//! The words `cause=NAME` and `paused=MILLISECONDS` add its [`Cause`].
//!
//! `epoch` is the epoch of the Lease that the text was written for. Version 0.1.0 keeps the annotation unchanged when
//! it updates the Lease, even in a forced election, so only the log ID is valid once the epochs differ (rule 9).

use understudy_election::{Cause, Continuity, Lease};
use understudy_record::{Epoch, Position};

use crate::LeaseError;

pub(crate) fn encode(lease: &Lease) -> String {
    let Continuity { since, committed, log_id } = lease.continuity();
    let log = log_id.map(|log_id| format!(" log={log_id}")).unwrap_or_default();
    let cause: String = lease.cause().map(|cause| format!(" cause={}", cause.name())).unwrap_or_default();
    let paused: String = lease.cause().and_then(Cause::paused_ms).map(|ms| format!(" paused={ms}")).unwrap_or_default();
    format!("epoch={} since={since} committed={committed}{log}{cause}{paused}", lease.epoch())
}

/// Adds the continuity in `text` to `lease`. `field` names the text in an error.
pub(crate) fn decode(lease: Lease, text: Option<&str>, field: &'static str) -> Result<Lease, LeaseError> {
    let Some(text) = text else { return Ok(lease) };
    let (epoch, continuity) = parse(text).ok_or_else(|| LeaseError::Malformed {
        field,
        why: format!("expected `epoch=N since=N committed=N:N`, found {text:?}; remove it"),
    })?;
    Ok(if epoch == lease.epoch() {
        lease.with_continuity(continuity).with_cause(parse_cause(text))
    } else {
        lease.with_log(continuity.log_id, Position::default())
    })
}

/// The epoch of the Lease that `text` was written for.
pub(crate) fn written_for(text: &str) -> Option<Epoch> {
    parse(text).map(|(epoch, _)| epoch)
}

/// Unknown words are ignored, so that a later build can add some.
fn parse(text: &str) -> Option<(Epoch, Continuity)> {
    let value = |name: &str| value_of(text, name);
    let (epoch, index) = value("committed")?.split_once(':')?;
    let committed = Position::new(epoch.parse().ok()?, index.parse().ok()?);
    let log_id = value("log").map(str::parse).transpose().ok()?;
    Some((value("epoch")?.parse().ok()?, Continuity { since: value("since")?.parse().ok()?, committed, log_id }))
}

/// No safety rule depends on the cause, so an invalid one does not make the Lease invalid.
fn parse_cause(text: &str) -> Option<Cause> {
    let paused_ms: u16 = value_of(text, "paused").unwrap_or("0").parse().ok()?;
    Some(Cause::from_name(value_of(text, "cause")?)?.with_paused_ms(paused_ms))
}

fn value_of<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use understudy_record::{Identity, Index, LogId, ProcessId, ReplicaName, StoreId};

    use super::*;

    const UNKNOWN: Continuity =
        Continuity { since: Epoch(2), committed: Position { epoch: Epoch(0), index: Index(0) }, log_id: None };

    /// A Lease at epoch 2, before a store has added the continuity.
    fn lease() -> Lease {
        let me = Identity { name: ReplicaName::new("a"), store: StoreId(1), process: ProcessId(1) };
        let first = Lease::bootstrap(&me, [me.member(false)].into(), Duration::from_secs(5)).unwrap();
        first.elect(&me, &BTreeSet::new()).unwrap().with_continuity(UNKNOWN)
    }

    #[test]
    fn round_trip() {
        let committed = Position::new(Epoch(2), Index(40));
        let written = lease().with_continuity(Continuity { since: Epoch(1), committed, log_id: Some(LogId(7)) });
        assert_eq!(encode(&written), "epoch=2 since=1 committed=2:40 log=00000000000000000000000000000007");
        assert_eq!(decode(lease(), Some(&encode(&written)), "field"), Ok(written));
    }

    #[test]
    fn only_the_log_id_outlasts_an_election_by_an_older_build() {
        let read = |text| decode(lease(), text, "field").unwrap().continuity();
        assert_eq!(read(None), UNKNOWN);
        let stale = "epoch=1 since=1 committed=1:40 log=00000000000000000000000000000007";
        assert_eq!(read(Some(stale)), Continuity { log_id: Some(LogId(7)), ..UNKNOWN });
    }

    #[test]
    fn a_cause_counts_only_if_it_is_known_and_of_this_epoch() {
        let cause = Some(Cause::SHUTDOWN.with_paused_ms(12));
        let text = encode(&lease().with_cause(cause));
        assert_eq!(text, "epoch=2 since=2 committed=0:0 cause=PrimaryShutdown paused=12");
        let read = |text: &str| decode(lease(), Some(text), "field").unwrap().cause();
        assert_eq!(read(&text), cause);
        for (from, to) in [("epoch=2", "epoch=1"), ("Shutdown", "Future"), ("=12", "=x")] {
            assert_eq!(read(&text.replace(from, to)), None, "{to}");
        }
    }

    #[test]
    fn malformed_text_names_the_field() {
        for text in ["", "epoch=2 since=1", "epoch=2 since=x committed=2:40", "epoch=2 since=1 committed=40"] {
            let error = decode(lease(), Some(text), "field").unwrap_err();
            assert!(matches!(error, LeaseError::Malformed { field: "field", .. }), "{text:?}: {error}");
        }
    }
}
