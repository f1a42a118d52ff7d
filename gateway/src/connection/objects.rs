//! Charges a connection, its channels and its consumers to their virtual host, and refuses those that do not fit.

use understudy_net::memory::{Direction, NoRoom, Objects, Share, Weights};
use understudy_protocol::{ChannelId, FieldTable, Method, MethodId, ReplyCode, channel, connection};
use understudy_session::{Fault, SessionEvent};
use understudy_sockets::SocketAccount;

use super::Connection;

/// Measured as the growth of the gateway's resident memory.
const WEIGHTS: Weights = Weights::new(18 << 10, 1500, 1500);
const TRANSLATED_WEIGHTS: Weights = Weights::new(20 << 10, 2300, 2300);

impl Connection {
    /// Returns whether the connection is admitted.
    pub(super) fn join_account(&mut self, virtual_host: &str) -> bool {
        SocketAccount::of_process().assign(self.peer, virtual_host);
        let tenant = self.shared.buffers.tenant(virtual_host);
        self.to_broker = Share::new(tenant.clone(), Direction::ToBroker);
        self.to_client = Share::new(tenant, Direction::ToClient);
        let weights: Weights = match self.protocol.translator() {
            Some(_) => TRANSLATED_WEIGHTS,
            None => {
                // The session keeps a second copy, to log in again.
                let properties: &FieldTable = self.protocol.amqp091().client_properties();
                WEIGHTS.with_properties(properties).with_properties(properties)
            }
        };
        let objects = self.objects.insert(Objects::new(self.shared.objects.tenant(virtual_host), weights));
        objects.admit_connection().map_err(|refusal| self.refuse_object(&refusal, connection::Open::ID)).is_ok()
    }

    pub(super) fn charge_channel(&mut self, id: ChannelId) {
        if let Some(Err(refusal)) = self.objects.as_mut().map(|objects| objects.open_channel(id)) {
            self.refuse_object(&refusal, channel::Open::ID);
        }
    }

    pub(super) fn refund_channel(&mut self, id: ChannelId) {
        self.objects.iter_mut().for_each(|objects| objects.close_channel(id));
    }

    #[inline]
    pub(super) fn charge_method(&mut self, id: ChannelId, method: &Method) {
        match (method, &mut self.objects) {
            (Method::BasicConsume(consume), Some(objects)) => {
                if let Err(refusal) = objects.add_consumer(id, consume.consumer_tag.as_bytes(), &consume.arguments) {
                    self.refuse_object(&refusal, method.id());
                }
            }
            (Method::BasicCancel(cancel), Some(objects)) => objects.remove_consumer(id, cancel.consumer_tag.as_bytes()),
            _ => {}
        }
    }

    #[inline]
    pub(super) fn charge_reply(&mut self, event: &SessionEvent) {
        match event {
            SessionEvent::Method(id, Method::BasicConsumeOk(ok)) => {
                self.objects.iter_mut().for_each(|objects| objects.name_consumer(*id, ok.consumer_tag.as_bytes()));
            }
            SessionEvent::Method(id, cancel @ Method::BasicCancel(_)) => self.charge_method(*id, cancel),
            SessionEvent::ChannelFailed(id, _) => self.refund_channel(*id),
            _ => {}
        }
    }

    /// Releases the session, so neither this request nor a later one is submitted.
    fn refuse_object(&mut self, refusal: &NoRoom, cause: MethodId) {
        let (code, text) = (ReplyCode::ResourceError, format!("{refusal}, or raise the gateway's --max-buffer-bytes"));
        tracing::warn!(peer = %self.peer, "connection closed: {text}");
        self.fail(Fault { code, text: text.clone(), cause });
        // If the client's close has already been read, `close-ok` would claim that everything before it took effect.
        self.protocol.refuse_close(code, &text);
    }
}
