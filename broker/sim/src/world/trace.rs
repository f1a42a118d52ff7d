//! The record of a run: a hash that shows whether two runs were equal, and optionally a readable story.

use understudy_node::Event;
use understudy_replication::PrimaryMessage;

use super::{ForProcess, Happening, World};

impl World {
    /// What happened goes into the trace; the words into the story, if somebody wants one.
    pub(super) fn note(&mut self, happening: &Happening) {
        let word = match happening {
            Happening::To(place, what) => {
                let kind = match what {
                    ForProcess::Event(event) => 100 + event_number(event),
                    ForProcess::Word(..) => 50,
                    ForProcess::Message(_, message) => match message {
                        PrimaryMessage::Records(records) => 1000 + records.frames.len() as u64,
                        _ => 51,
                    },
                    ForProcess::Tick => 1,
                    ForProcess::Work => 2,
                    ForProcess::Batch => 3,
                    _ => 4,
                };
                (place.machine as u64) << 32 | kind
            }
            Happening::Client(client, _) => (1 << 48) | *client as u64,
            Happening::Session(_) => 7 << 48,
            Happening::Mover => 8 << 48,
            Happening::Standby | Happening::Donor(_) => 9 << 48,
            Happening::Links | Happening::Extra | Happening::Successor | Happening::Group => 10 << 48,
            Happening::Thaw(machine) => (6 << 48) | *machine as u64,
            Happening::Start(machine, _) => (2 << 48) | *machine as u64,
            Happening::Fault
            | Happening::FaultEnds(_)
            | Happening::Absence(_)
            | Happening::Hung(_)
            | Happening::Upgrade(_)
            | Happening::Volume => 3 << 48,
            Happening::OperatorLooks | Happening::OperatorSees(_) => 4 << 48,
            Happening::Request(..) | Happening::Answer(..) => 5 << 48,
        };
        for part in [self.schedule.now.as_nanos() as u64, word] {
            self.trace = (self.trace ^ part).wrapping_mul(0x0100_0000_01b3);
        }
        if self.story.is_some() {
            let text = match happening {
                Happening::To(_, ForProcess::Tick | ForProcess::Work | ForProcess::Batch | ForProcess::Look)
                | Happening::OperatorLooks
                | Happening::Absence(_)
                | Happening::Hung(_)
                | Happening::Volume
                | Happening::Upgrade(_)
                | Happening::Client(..)
                | Happening::Session(_)
                | Happening::Mover
                | Happening::Standby
                | Happening::Links
                | Happening::Extra
                | Happening::Successor
                | Happening::Group
                | Happening::To(_, ForProcess::Client(_) | ForProcess::Link(..) | ForProcess::Checkpoint) => return,
                Happening::To(place, ForProcess::Message(link, PrimaryMessage::Records(records))) => {
                    let (first, last) = (records.frames.first(), records.frames.last());
                    let range = first.zip(last).map(|(first, last)| (first.position, last.position));
                    format!("{place:?} link {link} records {range:?} committed {}", records.committed)
                }
                Happening::To(place, ForProcess::Message(link, PrimaryMessage::Base(base))) => {
                    format!("{place:?} link {link} a base of {} with {} queues", base.sync_point, base.queues.len())
                }
                Happening::To(place, ForProcess::Backlog(fetch, backlog)) => {
                    let (messages, done) = (backlog.frames.len(), backlog.done);
                    format!(
                        "{place:?} fetch {fetch} of {}: {messages} as of {} done {done}",
                        backlog.queue, backlog.as_of
                    )
                }
                other => {
                    let mut text = format!("{other:?}");
                    text.truncate(400);
                    text
                }
            };
            self.tell(|_| text);
        }
    }

    pub(crate) fn tell(&mut self, text: impl FnOnce(&Self) -> String) {
        if self.story.is_some() {
            let line = format!("{:>10.3} ms  {}", self.schedule.now.as_secs_f64() * 1000.0, text(self));
            if let Some(story) = &mut self.story {
                story.push(line);
            }
        }
    }
}

fn event_number(event: &Event) -> u64 {
    match event {
        Event::Journal(_) => 1,
        Event::Follower(..) => 2,
        Event::Upstream(..) => 3,
        Event::Lease(_) => 4,
        Event::Control(_) => 5,
        Event::Alarms(_) => 6,
        Event::Checkpoint(_) => 7,
        Event::Loaded(..) => 8,
        Event::PartLoaded(..) => 9,
        Event::Settings(_) => 10,
        Event::BacklogDamaged(..) => 11,
    }
}
