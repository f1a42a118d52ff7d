//! The kinds of application that use the streams, and the topology that each of them declares.

use std::time::Duration;

use understudy_protocol::{FieldTable, queue};
use understudy_session::SessionEvent;

use super::ledger::Ledger;
use super::publisher::Publisher;
use super::reader::Reader;
use super::{Context, EXCHANGE, MAX_AGE, MAX_BYTES, Settings, Stream};
use crate::extra::{Application, Phase, Source};
use crate::report::Situation;

#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Publisher {
        transactional: bool,
    },
    Reader(Stream),
    /// The broker stores its offset.
    NamedReader(Stream),
    Deleter,
}

pub(super) enum StreamApplication {
    Publisher(Publisher),
    Reader(Reader),
    Deleter,
}

impl Application for StreamApplication {
    type Role = Role;
    type Settings = Settings;
    type Ledger = Ledger;

    const NAME: &'static str = "stream";
    const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

    fn declare(cx: &mut Context) {
        for stream in Stream::ALL {
            let arguments = FieldTable::new()
                .with("x-queue-type", "stream")
                .with("x-stream-max-segment-size-bytes", cx.settings.chunk_bytes[stream as usize]);
            let arguments = match stream {
                Stream::Unlimited => arguments,
                Stream::BySize => arguments.with("x-max-length-bytes", i64::from(MAX_BYTES)),
                Stream::ByAge => arguments.with("x-max-age", format!("{}s", MAX_AGE.as_secs()).as_str()),
            };
            cx.declare_queue(stream.queue(), arguments);
        }
        cx.declare_fanout(EXCHANGE, Stream::ALL.map(Stream::queue));
    }

    fn start(role: Role, cx: &mut Context) -> Self {
        match role {
            Role::Publisher { transactional } => Self::Publisher(Publisher::new(transactional, cx)),
            Role::Reader(stream) => Self::Reader(Reader::new(stream, false, cx)),
            Role::NamedReader(stream) => Self::Reader(Reader::new(stream, true, cx)),
            Role::Deleter => {
                for stream in Stream::ALL {
                    cx.send(queue::Delete { queue: stream.queue(), ..Default::default() });
                }
                Self::Deleter
            }
        }
    }

    fn act(&mut self, cx: &mut Context) {
        match self {
            Self::Publisher(publisher) => publisher.act(cx),
            Self::Reader(reader) => reader.act(cx),
            Self::Deleter => {}
        }
    }

    fn handle(&mut self, event: SessionEvent, source: Source, cx: &mut Context) -> Result<(), String> {
        match (self, event) {
            (Self::Reader(reader), event) => reader.handle(event, source.is_session, cx),
            (Self::Publisher(publisher), SessionEvent::Method(_, method)) => publisher.handle(&method, cx),
            _ => Ok(()),
        }
    }

    fn awaited(&self, cx: &Context) -> Option<String> {
        match self {
            Self::Publisher(publisher) => publisher.awaited(),
            Self::Reader(reader) if cx.phase == Phase::Reading => reader.awaited(&cx.ledger),
            _ => None,
        }
    }

    fn resumed(&self, has_moved: bool) -> Option<Situation> {
        matches!(self, Self::Reader(_)).then_some(if has_moved {
            Situation::ReaderMoved
        } else {
            Situation::ReaderResumed
        })
    }

    fn connects_after_checks(role: Role) -> bool {
        matches!(role, Role::Deleter)
    }
}
