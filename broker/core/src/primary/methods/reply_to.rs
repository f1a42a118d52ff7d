//! `basic.consume` on the pseudo-queue of direct reply-to. A session's replies have to survive a failover, so they go through an
//! exclusive queue, which has the name that they are published to and ends with its consumer.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use sha2::{Digest, Sha256};
use understudy_protocol::FieldTable;
use understudy_record::{Index, QueueId, QueueSpec, Record, Replicate, SessionId, ShortStr};

use crate::arguments;
use crate::bounds::MAX_WAITING_ANSWERS_BYTES;
use crate::command::REPLY_PREFIX;
use crate::effect::{EffectKind, Outputs};
use crate::error::{Failure, precondition_failed};
use crate::primary::Primary;
use crate::primary::methods::consume::{ConsumeRequest, consumer_tag};
use crate::primary::session::origin::{Caller, Origin};

impl Primary {
    pub(super) fn check_reply_consumer(&self, origin: Origin, request: &ConsumeRequest) -> Result<(), Failure> {
        if self.direct_replies.tag(origin).is_some() {
            return Err(precondition_failed("reply consumer already set"));
        }
        if request.no_ack { Ok(()) } else { Err(precondition_failed("reply consumer cannot acknowledge")) }
    }

    pub(super) fn consume_direct_replies(&mut self, origin: Origin, request: &ConsumeRequest, out: &mut Outputs) {
        let consumer_tag = consumer_tag(&request.tag, &mut self.cx);
        self.direct_replies.add(origin, consumer_tag.clone(), self.cx.random_name(REPLY_PREFIX));
        if !request.no_wait {
            self.reply_after(Index(0), origin, EffectKind::BasicConsumeOk { consumer_tag }, out);
        }
    }

    /// Creates the queue for a session's replies, unless an earlier attempt has. Returns the request to consume from it.
    pub(super) fn store_direct_replies(
        &mut self,
        Caller { origin, vhost }: Caller,
        session: SessionId,
        request: ConsumeRequest,
        out: &mut Outputs,
    ) -> Result<ConsumeRequest, Failure> {
        let tag = consumer_tag(&request.tag, &mut self.cx);
        let name = self.reply_queue_name(session, origin, &tag);
        if self.state.queue_named(vhost, &name).is_none() {
            self.check_session_queues(origin)?;
            let spec = QueueSpec {
                name: name.clone(),
                durable: false,
                exclusive: true,
                auto_delete: true,
                replicate: Replicate::All,
                deduplicates: false,
                arguments: arguments::encode(
                    &FieldTable::new().with("x-max-length-bytes", MAX_WAITING_ANSWERS_BYTES.cast_signed()),
                ),
            };
            let id = QueueId(self.state.write(Record::QueueDeclare(spec).within(vhost), out));
            self.sessions.set_owner(id, origin.connection);
        }
        self.direct_replies.add_stored(origin, tag.clone(), name.clone());
        Ok(ConsumeRequest { queue: name, tag, exclusive: false, arguments: Bytes::new(), ..request })
    }

    /// The same on every primary, and not to be guessed by other clients.
    pub(in crate::primary) fn reply_queue_name(&self, session: SessionId, origin: Origin, tag: &ShortStr) -> ShortStr {
        let key = self.state.session_table().get(session).map(|stored| stored.key.0).unwrap_or_default();
        let hash =
            Sha256::new().chain_update(key).chain_update(origin.channel.0.to_be_bytes()).chain_update(tag.as_bytes());
        let name = format!("{REPLY_PREFIX}{}", URL_SAFE_NO_PAD.encode(&hash.finalize()[..16]));
        ShortStr::try_from(name.as_str()).expect("a prefix and 22 characters are below 255 bytes")
    }
}
