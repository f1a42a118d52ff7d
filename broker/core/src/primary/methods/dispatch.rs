//! Checks a command's channel and permissions, and passes it to the module of its subject.

use understudy_protocol::MethodId;
use understudy_record::{Destination, ExchangeKind, Index, QueueId, ShortStr};

use crate::bounds::MAX_EXPIRED_PER_STEP;
use crate::command::{Command, Restore, SessionCommand};
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure, method_id};
use crate::primary::Primary;
use crate::primary::connections::admission::check_channel_limit;
use crate::primary::connections::deliveries::Settlement;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::connections::requeue::RequeueReason;
use crate::primary::methods::binding::BindRequest;
use crate::primary::methods::consume::ConsumeRequest;
use crate::primary::methods::declare::{ExchangeRequest, QueueRequest};
use crate::primary::methods::extensions::attaches_link;
use crate::primary::methods::lookup::{exchange_named, refuse_default_exchange};
use crate::session_request::ChannelRequest;

impl Primary {
    pub(in crate::primary) fn execute(&mut self, origin: Origin, command: Command, out: &mut Outputs) {
        let Some(connection) = self.connections.get_mut(origin.connection).filter(|it| !it.failed) else { return };
        let (caller, method) = (Caller { origin, vhost: connection.vhost }, method_id(&command));
        match command {
            Command::ChannelOpen => match check_channel_limit(origin.connection, &self.connections, &self.state) {
                Ok(()) => {
                    self.activity.channels_opened += u64::from(!origin.connection.is_internal());
                    if let Some(connection) = self.connections.get_mut(origin.connection) {
                        connection.open_channel(origin.channel, self.unacked_limits.limit_of(connection, &self.cx));
                    }
                }
                Err(failure) => self.fail(origin, failure.of(MethodId::NONE), out),
            },
            Command::ChannelClose => {
                // The caller keeps the error until the close is committed.
                let error = connection.channels().get(&origin.channel).and_then(|channel| channel.unsent_error());
                error.into_iter().for_each(|error| origin.emit(error.clone(), out));
                self.close_channel(origin, RequeueReason::ConsumerFailed, out);
            }
            command => {
                let allowed = connection.check_command(&self.state, origin.channel, &command);
                let concerns_group = command.concerns_group();
                let attaches_link = origin.connection.rules().uses_credit && attaches_link(&command);
                let outcome = allowed.map(|allowed| allowed.and_then(|()| self.carry_out(caller, command, out)));
                if concerns_group {
                    self.end_spread_request(caller, matches!(outcome, Some(Ok(()))));
                }
                match outcome {
                    Some(Err(failure)) if attaches_link => self.refuse_link(origin, failure, out),
                    Some(Err(failure)) if self.survives_refusal(origin, method, &failure) => {
                        self.refuse_transaction(origin, method, failure, out);
                    }
                    Some(Err(failure)) => self.fail(origin, failure.of(method), out),
                    _ => {}
                }
            }
        }
    }

    pub(in crate::primary) fn execute_request(&mut self, caller: Caller, request: ChannelRequest, out: &mut Outputs) {
        let origin = caller.origin;
        let is_open =
            self.connections.get(origin.connection).and_then(|it| it.working_channel(origin.channel)).is_some();
        let outcome = match request {
            ChannelRequest::Taken { up_to } => return self.dequeue_taken(origin, up_to),
            _ if !is_open => return,
            ChannelRequest::Requeue { tags } => tags
                .into_iter()
                .try_for_each(|tag| self.settle_now(origin, tag, false, Settlement::returned_by(origin))),
            ChannelRequest::Extension(extension) => self.extension(caller, extension, out),
        };
        if let Err(failure) = outcome {
            self.fail(origin, failure.of(MethodId::NONE), out);
        }
    }

    pub(crate) fn prepare(&mut self, origin: Origin, command: &Command, out: &mut Outputs) -> bool {
        match command {
            Command::QueuePurge { queue, .. } => {
                self.permitted_queue(origin, command, queue).is_some_and(|id| self.purge_slice(origin, id, out))
            }
            Command::QueueDelete { queue, if_empty: true, .. } => {
                let vhost =
                    self.permitted_queue(origin, command, queue).and_then(|id| Some(self.state.queue(id)?.vhost));
                vhost.is_some_and(|vhost| self.read_scheduled(vhost, out))
            }
            Command::BasicGet { queue, .. } if self.expiries.are_due(&self.cx) || self.state.counts().ordered > 0 => {
                self.permitted_queue(origin, command, queue).is_some_and(|id| {
                    self.expire_head(id, MAX_EXPIRED_PER_STEP) == MAX_EXPIRED_PER_STEP
                        || self.state.queue(id).is_some_and(|queue| queue.is_ordered()) && self.scan_for_get(id, out)
                })
            }
            Command::Session(SessionCommand::Restore(Restore::Claims { claims, .. })) => {
                self.approach_claims(origin, claims)
            }
            _ => false,
        }
    }

    /// The queue that the command names. `None` if [`Self::execute`] will refuse or ignore the command.
    fn permitted_queue(&mut self, origin: Origin, command: &Command, name: &ShortStr) -> Option<QueueId> {
        let connection = self.connections.get_mut(origin.connection).filter(|connection| !connection.failed)?;
        connection.attachment.as_ref().map_or(Some(0), |attachment| attachment.sequence)?;
        connection.check_command(&self.state, origin.channel, command)?.ok()?;
        let caller = Caller { origin, vhost: connection.vhost };
        self.check_spread(caller, command).ok()?;
        self.resolve_queue(caller, name.clone()).ok()
    }

    /// Methods with an ordinary reply return it with its gate. The others send their own.
    fn carry_out(&mut self, caller: Caller, command: Command, out: &mut Outputs) -> Result<(), Failure> {
        let Caller { origin, vhost } = caller;
        if command.concerns_group() {
            self.check_spread(caller, &command)?;
            if self.answer_spread_removal(caller, &command, out) {
                return Ok(());
            }
        }
        let (gate, no_wait, reply) = match command {
            Command::ChannelOpen | Command::ChannelClose => return Ok(()),
            Command::ExchangeDeclare { passive: true, name, no_wait, .. } => {
                refuse_default_exchange(&name)?;
                (exchange_named(&self.state, vhost, &name)?.declared, no_wait, EffectKind::ExchangeDeclareOk)
            }
            Command::ExchangeDeclare { name, kind, durable, auto_delete, internal, no_wait, arguments, .. } => {
                let (kind, arguments) = ExchangeKind::of_declaration(kind.as_bytes(), &arguments)
                    .ok_or_else(|| error::unknown_exchange_type(&kind))?;
                let request = ExchangeRequest { name, kind, durable, auto_delete, internal, arguments };
                (self.ensure_exchange(vhost, Some(origin), request, out)?, no_wait, EffectKind::ExchangeDeclareOk)
            }
            Command::ExchangeDelete { name, if_unused, no_wait } => {
                (self.delete_exchange(caller, name, if_unused, out)?, no_wait, EffectKind::ExchangeDeleteOk)
            }
            Command::ExchangeBind { destination, source, routing_key, no_wait, arguments } => {
                let binding =
                    BindRequest { source, routing_key, arguments }.to_exchange(&self.state, vhost, destination)?;
                if !self.has_spread_binding(vhost, &binding) {
                    self.add_binding(vhost, binding, out)?;
                }
                (self.state.topology_index(), no_wait, EffectKind::ExchangeBindOk)
            }
            Command::ExchangeUnbind { destination, source, routing_key, no_wait, arguments } => {
                refuse_default_exchange(&destination)?;
                let request = BindRequest { source, routing_key, arguments };
                let gate = self.unbind(caller, Some(Destination::Exchange(destination)), request, out)?;
                (gate, no_wait, EffectKind::ExchangeUnbindOk)
            }
            Command::QueueDeclare { name, passive, durable, exclusive, auto_delete, no_wait, arguments } => {
                let request = QueueRequest { name, durable, exclusive, auto_delete, arguments };
                let (gate, reply) = self.declare_queue(caller, request, passive, out)?;
                (gate, no_wait, reply)
            }
            Command::QueueBind { queue, exchange, routing_key, no_wait, arguments } => {
                let request = BindRequest { source: exchange, routing_key, arguments };
                (self.bind_queue(caller, queue, request, out)?, no_wait, EffectKind::QueueBindOk)
            }
            Command::QueueUnbind { queue, exchange, routing_key, arguments } => {
                let request = BindRequest { source: exchange, routing_key, arguments };
                (self.unbind_queue(caller, queue, request, out)?, false, EffectKind::QueueUnbindOk)
            }
            Command::QueuePurge { queue, no_wait } => {
                self.connections.channel(origin).purged_ahead += self.removed_by_group(origin).unwrap_or(0) as usize;
                let message_count = self.purge(caller, queue, out)?;
                (self.state.last_index(), no_wait, EffectKind::QueuePurgeOk { message_count })
            }
            Command::QueueDelete { queue, if_unused, if_empty, no_wait } => {
                return self.delete_queue_by_name(caller, queue, if_unused, if_empty, no_wait, out);
            }
            Command::BasicQos { prefetch_size: 0, prefetch_count, global } => {
                self.connections.channel(origin).prefetch.set(prefetch_count, global);
                self.consumers.resume_channel(origin, false, &mut self.connections);
                (Index(0), false, EffectKind::BasicQosOk)
            }
            Command::BasicQos { prefetch_size, .. } => {
                return Err(error::not_implemented(format!("prefetch_size!=0 ({prefetch_size})")));
            }
            Command::BasicConsume { queue, consumer_tag: tag, no_ack, exclusive, no_wait, arguments, no_local: _ } => {
                return self.consume(caller, ConsumeRequest { queue, tag, no_ack, exclusive, no_wait, arguments }, out);
            }
            Command::BasicCancel { consumer_tag, no_wait } => {
                (self.cancel(origin, &consumer_tag, out), no_wait, EffectKind::BasicCancelOk { consumer_tag })
            }
            Command::PublishBegin(_) if origin.connection.rules().bypasses_routing => return Ok(()),
            Command::BasicPublish(publish) if origin.connection.rules().bypasses_routing => {
                return self.publish_pulled(caller, publish, out);
            }
            Command::PublishBegin(head) => {
                self.check_publish(caller, &head)?;
                return self.uploads.begin(origin, head.body, &self.connections, &mut self.state, out);
            }
            Command::PublishPart { body } => {
                return self.uploads.add(origin, body, &self.connections, &mut self.state, out);
            }
            Command::BasicPublish(publish) => return self.publish(caller, publish, out),
            Command::BasicGet { queue, no_ack } => return self.get(caller, queue, no_ack, out),
            Command::BasicAck { delivery_tag, multiple } => {
                return self.settle(origin, delivery_tag, multiple, Settlement::Dequeue);
            }
            Command::BasicNack { delivery_tag, multiple, requeue } => {
                return self.settle(origin, delivery_tag, multiple, Settlement::of_nack(origin, requeue));
            }
            Command::BasicReject { delivery_tag, requeue } => {
                let settlement: Settlement =
                    match requeue && self.connections.channel(origin).deliveries.is_recalled(delivery_tag) {
                        true => Settlement::Requeue(RequeueReason::TimedOut),
                        false => Settlement::of_reject(origin, requeue),
                    };
                return self.settle(origin, delivery_tag, false, settlement);
            }
            Command::BasicRecoverAsync { requeue } => return self.recover(origin, requeue),
            Command::BasicRecover { requeue } => {
                self.recover(origin, requeue)?;
                (Index(0), false, EffectKind::BasicRecoverOk)
            }
            Command::ConfirmSelect { no_wait } => {
                self.connections.channel(origin).select_confirms()?;
                (Index(0), no_wait, EffectKind::ConfirmSelectOk)
            }
            // These have become a `SessionRequest`.
            Command::Session(_) => return Ok(()),
            Command::TxSelect => return self.select_transactions(origin, out),
            Command::TxCommit => return self.commit_transaction(caller, out),
            Command::TxRollback => return self.roll_back_transaction(origin, out),
        };
        if !no_wait {
            self.reply_after(gate, origin, reply, out);
        }
        Ok(())
    }
}
