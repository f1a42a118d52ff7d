//! Declaring a stream and subscribing to one. The errors are RabbitMQ's where it has them.

use understudy_protocol::extension::Credit;
use understudy_protocol::stream::{
    OFFSET, OFFSET_NAME, OFFSET_TRACKING, ReaderPosition, SINGLE_ACTIVE, StreamStart, is_named_delivery,
    offset_of_index,
};
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::stream::StoredOffset;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{QueueId, QueueSpec, ShortStr};

use crate::arguments;
use crate::bounds::MAX_STORED_OFFSETS;
use crate::effect::Outputs;
use crate::error::{self, Failure, not_implemented, precondition_failed};
use crate::primary::Primary;
use crate::primary::connections::origin::{ConsumerId, Origin};
use crate::primary::consumers::dispatch::Subscription;
use crate::primary::consumers::reader::{Reader, WAITING, can_wait};
use crate::primary::features::unused::SERVER_NAMED;
use crate::queue::stream::Stream;

impl Primary {
    pub(super) fn check_new_stream(&self, spec: &QueueSpec, table: &FieldTable, object: &str) -> Result<(), Failure> {
        if spec.name.as_bytes().starts_with(SERVER_NAMED.as_bytes()) {
            return Err(precondition_failed("Cannot declare a server-named queue for type rabbit_stream_queue"));
        }
        arguments::check_stream(table, object)?;
        let flags =
            [(spec.auto_delete, "auto-delete"), (spec.exclusive, "exclusive-owner"), (!spec.durable, "non-durable")];
        let invalid = flags.into_iter().find(|(is_set, _)| *is_set);
        invalid.map_or(Ok(()), |(_, name)| Err(precondition_failed(format!("invalid property '{name}' for {object}"))))
    }

    /// Fails if the queue is a stream.
    pub(super) fn refuse_stream(&self, id: QueueId, method: &str) -> Result<(), Failure> {
        let Some(queue) = self.state.queue(id).filter(|queue| queue.is_stream()) else { return Ok(()) };
        let object = error::queue(self.state.vhost(queue.vhost).name(), &queue.spec.name);
        Err(not_implemented(format!("{method} not supported by stream queues {object}")))
    }

    /// Fails if the channel's transaction cannot store the offsets that it acknowledges. Its work would be done twice.
    pub(super) fn check_offsets_storable(&mut self, origin: Origin) -> Result<(), Failure> {
        let settled = self.connections.channel(origin).transaction().into_iter().flat_map(|it| &it.settled);
        let named = settled.map(|(_, unacked, _)| unacked).filter(|it| is_named_delivery(it.index));
        let mut offsets = named.map(|it| it.consumer.zip(offset_of_index(it.index)));
        match offsets.all(|it| it.is_some_and(|(consumer, offset)| self.offsets.can_store(consumer, offset))) {
            true => Ok(()),
            false => {
                Err(precondition_failed("tx.commit: a stream's consumer has lost its stored offset; subscribe again"))
            }
        }
    }

    /// Adds a consumer that has not started yet. `is_restored`: a resuming session reports it.
    pub(super) fn add_reader(
        &mut self,
        mut spec: Subscription,
        table: &FieldTable,
        is_restored: bool,
        out: &mut Outputs,
    ) -> Result<ConsumerId, Failure> {
        let Subscription { origin, queue: id, .. } = spec;
        self.offsets.write(&mut self.state, out);
        let queue = self.state.queue(id).expect("the caller has found the stream");
        let (stream, rules) = (queue.stream().expect("the caller has found the stream"), queue.rules.clone());
        let object = error::queue(self.state.vhost(queue.vhost).name(), &queue.spec.name);
        if table.contains(arguments::PRIORITY) {
            return Err(arguments::not_for_streams(arguments::PRIORITY, &object));
        }
        let credit = Credit::of_arguments(table).filter(|_| origin.connection.rules().uses_credit);
        check_flow_control(
            &spec,
            credit,
            !is_restored && self.connections.channel(origin).prefetch.shared() > 0,
            &object,
        )?;

        let invalid = |cause: String| precondition_failed(format!("invalid arg for {object}: {cause}"));
        let name = offset_name(table, &spec.tag).map_err(invalid)?;
        let is_tracked = table.get(OFFSET_TRACKING).and_then(FieldValue::as_bool) != Some(false);
        let name = name.filter(|_| is_tracked || !is_restored);
        if can_wait(table) && !is_restored && !(name.is_some() && is_tracked) {
            return Err(invalid(format!("'{SINGLE_ACTIVE}' needs '{OFFSET_NAME}', which the consumers share")));
        }
        let stored = name.as_ref().and_then(|name| stream.offsets().get(name)).copied().filter(|_| is_tracked);
        // A resuming reader that has a position has the offset already.
        let is_new: bool = !is_restored || ReaderPosition::of_arguments(table).is_some_and(|it| it.offset == WAITING);
        let is_busy =
            |name: &ShortStr| is_restored || self.successors.wait_for(id, name) || self.is_offset_busy(id, name);
        let waits: bool =
            can_wait(table) && is_new && (is_restored || stored.is_some()) && name.as_ref().is_some_and(is_busy);
        if let Some(name) = name.as_ref().filter(|_| !waits) {
            if self.offsets.owner(id, name).is_some_and(|owner| self.consumers.queue_of(owner).is_some()) {
                return Err(invalid(format!(
                    "another consumer uses the offset '{name}'; cancel it, choose another name, or wait with '{SINGLE_ACTIVE}'"
                )));
            }
            if is_tracked && stored.is_none() && stream.offsets().len() >= MAX_STORED_OFFSETS {
                return Err(invalid(format!(
                    "the limit of {MAX_STORED_OFFSETS} stored offsets is reached; delete some"
                )));
            }
        }
        let start = StreamStart::of_arguments(table).ok_or_else(|| {
            let expected = "expected first, last, next, an offset, a timestamp or an interval such as 12h";
            precondition_failed(format!("invalid arg '{OFFSET}' for {object}: {expected}"))
        })?;
        let requested =
            stored.map_or(stream.resolve(start, self.cx.time.wall_ms), |it| ReaderPosition::new(it.next, 0));
        let position: ReaderPosition = match (waits, is_restored) {
            (true, _) => ReaderPosition::new(WAITING, 0),
            (false, true) => restored_position(stream, table, requested, &object)?,
            (false, false) => requested,
        };
        if name.is_some() && !waits && position.offset > stream.next_offset() {
            return Err(invalid(format!(
                "a stored offset cannot start beyond the next offset, {}",
                stream.next_offset()
            )));
        }
        let reader = Reader::new(position, table).map_err(invalid)?;

        spec.in_session = self.note_taker(origin, id, out)?;
        let (tag, (consumer, _)) = (spec.tag.clone(), self.consumers.add(spec, None, &rules));
        self.connections.channel(origin).consumers.insert(tag, consumer);
        self.consumers.set_reader(consumer, reader);
        credit.into_iter().for_each(|credit| self.consumers.set_credit(consumer, credit, self.state.last_index()));
        let generation: u32 = stored.map_or_else(|| self.new_generation(), |it| it.generation);
        let stored =
            if is_restored { stored.unwrap_or(StoredOffset::at(0)) } else { StoredOffset::at(position.offset) };
        match name {
            Some(name) if waits => self.successors.join(id, name, consumer),
            Some(name) if is_tracked => {
                self.offsets.track(id, name, consumer, stored.in_generation(generation), position.offset)
            }
            Some(name) => self.offsets.delete(id, name),
            None => {}
        }
        self.offsets.write(&mut self.state, out);
        Ok(consumer)
    }

    /// For a stored offset that is created now. It is never `u32::MAX`, which marks the announcement of a reader's position.
    pub(in crate::primary) fn new_generation(&self) -> u32 {
        1 + (self.state.last_index().0 % u64::from(u32::MAX - 1)) as u32
    }
}

fn check_flow_control(
    spec: &Subscription,
    credit: Option<Credit>,
    has_global_limit: bool,
    object: &str,
) -> Result<(), Failure> {
    Err(match credit {
        None if spec.prefetch == 0 => {
            precondition_failed(format!("consumer prefetch count is not set for stream {object}"))
        }
        _ if spec.no_ack => not_implemented(format!("automatic acknowledgement not supported by stream {object}")),
        None if has_global_limit => not_implemented(format!("{object} does not support global qos")),
        Some(credit) if credit.browsed().is_some() => {
            not_implemented(format!("{object} is a stream; use a consumer instead of a browser"))
        }
        _ => return Ok(()),
    })
}

/// The stored offset that the consumer uses or deletes.
fn offset_name(arguments: &FieldTable, tag: &ShortStr) -> Result<Option<ShortStr>, String> {
    match (arguments.get(OFFSET_NAME), arguments.get(OFFSET_TRACKING).map(FieldValue::as_bool)) {
        (_, Some(None)) => Err(format!("'{OFFSET_TRACKING}' must be a boolean")),
        (Some(name), _) => {
            let name = name.as_str().filter(|it| !it.is_empty()).and_then(|it| ShortStr::try_from(it).ok());
            name.map(Some).ok_or_else(|| format!("'{OFFSET_NAME}' must be a string of 1 to 255 bytes"))
        }
        (None, Some(Some(true))) if tag.as_bytes().starts_with(b"amq.ctag-") => {
            Err(format!("offset tracking needs a consumer tag or '{OFFSET_NAME}'"))
        }
        (None, tracking) => Ok((tracking == Some(Some(true))).then(|| tag.clone())),
    }
}

/// `requested` is where a new consumer with these arguments would start.
fn restored_position(
    stream: &Stream,
    arguments: &FieldTable,
    requested: ReaderPosition,
    object: &str,
) -> Result<ReaderPosition, Failure> {
    let start = || arguments.get("start").and_then(arguments::whole_or_text);
    match ReaderPosition::of_arguments(arguments) {
        Some(it) if is_broken(Variant::ReaderResolvesAgain) && start() == Some(it.offset) => Ok(requested),
        Some(it) if it.offset <= stream.next_offset().max(requested.offset) => Ok(it),
        Some(_) => Err(precondition_failed(format!("stream {object} has lost messages that this consumer has read"))),
        None => Err(precondition_failed(format!("no position in stream {object}; upgrade the gateway or the library"))),
    }
}
