//! The Lease as this process has observed it. Knows neither roles nor elections, and reads nothing itself.
//!
//! An observation can arrive late, after one of the next Lease, and nothing in it shows that. This matters in one place: a
//! replica that has reported a blank Lease takes no role from an earlier Lease (rule 7), whose epoch may have been assigned
//! again. A read that begins after both observations tells which Lease is current.

use std::time::Duration;

use understudy_election::{Incarnation, Lease, Stored, Version};
use understudy_record::Epoch;
use understudy_replication::LeaseAnswer;

/// The least time between two reads, as for the Lease writer's requests.
const RETRY: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct LeaseView {
    /// The newest observation.
    stored: Option<Stored>,
    blanks: Blanks,
    read: Option<Read>,
    /// The last read was inconclusive.
    must_retry: bool,
    not_before: Duration,
}

/// The blank Leases observed since the process started, or since a read showed which Lease is current.
#[derive(Debug, Default)]
enum Blanks {
    #[default]
    None,
    One(Incarnation),
    Several,
}

/// A read in flight.
#[derive(Debug)]
struct Read {
    epoch: Epoch,
    /// A blank Lease was observed meanwhile, and may be newer than the answer.
    overtaken: bool,
}

impl LeaseView {
    /// The Lease, unless it is missing or blank.
    pub(crate) fn lease(&self) -> Option<&Lease> {
        self.stored.as_ref()?.lease()
    }

    pub(crate) fn held(&self) -> Option<(&Lease, &Version)> {
        self.lease().zip(self.stored.as_ref()?.version())
    }

    pub(crate) fn blank(&self) -> Option<&Incarnation> {
        self.stored.as_ref()?.blank()
    }

    /// Returns `false` for an earlier epoch, which comes from a lagging watch and is ignored.
    pub(crate) fn observe(&mut self, seen: Stored) -> bool {
        if let Some(incarnation) = seen.blank() {
            if let Some(read) = &mut self.read {
                read.overtaken = true;
            }
            self.blanks = match std::mem::take(&mut self.blanks) {
                Blanks::None => Blanks::One(incarnation.clone()),
                Blanks::One(known) if known == *incarnation => Blanks::One(known),
                Blanks::One(_) | Blanks::Several => Blanks::Several,
            };
        }
        if seen.lease().zip(self.lease()).is_some_and(|(new, known)| new.epoch() < known.epoch()) {
            return false;
        }
        self.stored = Some(seen);
        true
    }

    /// No observed blank Lease can have replaced the Lease with this version.
    pub(crate) fn is_current(&self, version: &Version) -> bool {
        match &self.blanks {
            Blanks::None => true,
            Blanks::One(known) => known == version.incarnation(),
            Blanks::Several => false,
        }
    }

    /// Returns whether to read the Lease now, before taking the role of `epoch`. Only one read is in flight at a time.
    pub(crate) fn begin_read(&mut self, now: Duration, epoch: Epoch) -> bool {
        let may_begin = self.read.is_none() && now >= self.not_before;
        if may_begin {
            self.read = Some(Read { epoch, overtaken: false });
            self.not_before = now + RETRY;
        }
        may_begin
    }

    /// Returns `true` once after each inconclusive read, when the pause is over.
    pub(crate) fn is_read_due(&mut self, now: Duration) -> bool {
        now >= self.not_before && std::mem::take(&mut self.must_retry)
    }

    /// Returns the Lease as it was after all earlier observations; `None` if the answer is inconclusive or for another request.
    pub(crate) fn handle_answer(&mut self, epoch: Epoch, answer: LeaseAnswer) -> Option<Stored> {
        let read = self.read.take_if(|read| read.epoch == epoch)?;
        match answer {
            LeaseAnswer::Read(stored) if !read.overtaken => {
                if let Some(version) = stored.version() {
                    self.blanks = Blanks::One(version.incarnation().clone());
                }
                Some(stored)
            }
            _ => {
                self.must_retry = true;
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Epoch = Epoch(3);

    fn version(incarnation: &str) -> Version {
        Version::new(Incarnation::new(incarnation), "7")
    }

    fn blank(incarnation: &str) -> Stored {
        Stored::Blank(version(incarnation))
    }

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// The Leases 1 and then 2 were seen when they were blank.
    fn two_blanks() -> LeaseView {
        let mut view = LeaseView::default();
        assert!(view.is_current(&version("1")), "nothing else was seen");
        view.observe(blank("1"));
        view.observe(Stored::Absent);
        assert!(view.is_current(&version("1")) && !view.is_current(&version("0")));
        view.observe(blank("2"));
        view
    }

    #[test]
    fn a_read_shows_which_of_two_leases_is_current() {
        let mut view = two_blanks();
        assert!(!view.is_current(&version("1")) && !view.is_current(&version("2")), "either may have come late");
        assert!(view.begin_read(at(0), EPOCH));
        assert!(!view.begin_read(at(1_000), EPOCH), "one at a time");
        assert_eq!(view.handle_answer(Epoch(2), LeaseAnswer::Read(blank("2"))), None, "of another request");
        assert_eq!(view.handle_answer(EPOCH, LeaseAnswer::Read(blank("2"))), Some(blank("2")));
        assert!(view.is_current(&version("2")) && !view.is_current(&version("1")));
    }

    #[test]
    fn a_read_overtaken_by_a_blank_lease_is_inconclusive() {
        let mut view = two_blanks();
        assert!(view.begin_read(at(0), EPOCH));
        view.observe(blank("3"));
        assert_eq!(view.handle_answer(EPOCH, LeaseAnswer::Read(blank("2"))), None);
        assert!(!view.is_current(&version("2")));
    }

    #[test]
    fn a_read_that_failed_is_tried_again_after_a_pause() {
        let mut view = two_blanks();
        assert!(view.begin_read(at(0), EPOCH));
        assert_eq!(view.handle_answer(EPOCH, LeaseAnswer::Unknown("timeout".into())), None);
        assert!(!view.is_read_due(at(100)) && !view.begin_read(at(100), EPOCH));
        assert!(view.is_read_due(at(300)) && view.begin_read(at(300), EPOCH));
        assert!(!view.is_read_due(at(600)), "a read is in flight");
    }
}
