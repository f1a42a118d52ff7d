//! The fragments of *temporary* queues: exclusive and auto-delete ones, and those with `x-expires`. No set deletes its own. Each
//! reports how it uses them, and the first set removes a queue from all sets once it has ended (rule 15).
//!
//! Every fragment of an exclusive queue is an ordinary queue with the argument [`OWNER`]. Its value identifies a session or a
//! connection in the whole group, so ownership needs no record and survives a failover exactly if the owner does.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use sha2::{Digest, Sha256};
use understudy_protocol::FieldTable;
use understudy_protocol::extension::PERMANENT_NAME_PREFIX;
use understudy_record::{Index, SessionId, ShortStr};

use crate::arguments::{self, OWNER};
use crate::command::{Command, ConnectionId, is_pseudo_queue};
use crate::primary::Primary;
use crate::primary::connections::admission;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::features::unused::SERVER_NAMED;
use crate::queue::Queue;
use crate::spread::{FragmentUse, SpreadStep};
use crate::spread_object::SpreadObject;

impl Primary {
    /// Of the temporary queues that this set uses or has abandoned. Visits all queues of spread virtual hosts.
    pub(crate) fn fragment_uses(&self) -> Vec<(SpreadObject, FragmentUse)> {
        let spread = self.state.vhosts().iter().filter(|vhost| vhost.is_spread());
        let queues = spread.flat_map(|vhost| vhost.names.values()).filter_map(|id| self.state.queue(*id));
        let queues: Vec<_> = queues.filter(|queue| queue.is_temporary()).collect();
        if queues.is_empty() {
            return Vec::new();
        }
        let mut requested = BTreeMap::<_, bool>::new();
        for (_, connection) in self.connections.iter() {
            let Some(request) = connection.spread.current() else { continue };
            if let Some(queue) = request.queue.and_then(|name| self.state.queue_named(connection.vhost, &name)) {
                *requested.entry(queue.id).or_default() |= request.consumes;
            }
        }
        let describe =
            |queue: &Queue| Some((self.object_of(queue), self.use_of(queue, requested.get(&queue.id).copied())?));
        queues.into_iter().filter_map(describe).collect()
    }

    /// The connection that owns an exclusive fragment, if it is on this primary.
    pub(crate) fn owner_of_fragment(&self, queue: &Queue) -> Option<ConnectionId> {
        let (number, token) = owner_of(queue)?;
        let mut candidates =
            self.sessions.connection_of(SessionId(Index(number))).into_iter().chain([ConnectionId(number)]);
        candidates.find(|id| self.owner_token(*id).as_ref() == Some(&token))
    }

    /// Whether the queue is exclusive to another connection. `by` is `None` for an administrator. The group's declarations and
    /// links may use every fragment.
    pub(super) fn is_locked(&self, queue: &Queue, by: Option<Origin>) -> bool {
        if !(queue.rules.has_owner && self.state.vhost(queue.vhost).is_spread()) {
            return self.connections.is_locked(queue.id, by);
        }
        by.is_some_and(|by| {
            !by.connection.rules().reaches_private_queues && self.owner_of_fragment(queue) != Some(by.connection)
        })
    }

    /// The arguments of the fragments of this connection's exclusive queue.
    pub(super) fn with_owner(&self, table: FieldTable, owner: Origin) -> Bytes {
        arguments::encode(&table.with(OWNER, self.owner_token(owner.connection).unwrap_or_default().as_str()))
    }

    /// The step with which a command begins to use a temporary object that this set may have reported as unused.
    pub(super) fn claim_step(&self, Caller { origin, vhost }: Caller, command: &Command) -> Option<SpreadStep> {
        let here = self.state.vhost(vhost);
        let step = match command {
            Command::ExchangeDeclare { name, .. } => {
                here.exchanges.get(name).filter(|exchange| exchange.spec.auto_delete)?;
                let object = SpreadObject::Exchange { vhost: here.name().clone(), name: name.clone() };
                SpreadStep::Claim { object, is_review: true }
            }
            Command::BasicConsume { queue, .. } if is_pseudo_queue(queue) => return None,
            _ => self.claim_of(self.state.queue_named(vhost, &self.requested_queue(origin)?)?, origin, command)?,
        };
        admission::check_command(&self.connections.get(origin.connection)?.info, vhost, command, &self.state).ok()?;
        Some(step)
    }

    /// Follows every command that [concerns the group](Command::concerns_group).
    pub(super) fn end_spread_request(&mut self, Caller { origin, vhost }: Caller, has_succeeded: bool) {
        let name =
            self.connections.get(origin.connection).and_then(|it| it.spread.take()?.queue).filter(|_| has_succeeded);
        if let Some(queue) =
            name.and_then(|name| self.state.queue_named(vhost, &name)).filter(|it| it.rules.declares_expiry)
        {
            self.unused.note_claimed(queue.id);
        }
    }

    fn claim_of(&self, queue: &Queue, origin: Origin, command: &Command) -> Option<SpreadStep> {
        let declares = matches!(command, Command::QueueDeclare { .. });
        let may_expire = queue.rules.declares_expiry && !self.unused.is_claimed(queue.id);
        let claim = |is_review| SpreadStep::Claim { object: self.object_of(queue), is_review };
        if !queue.is_temporary() || queue.is_for_replies() {
            None
        } else if self.is_locked(queue, Some(origin)) {
            (declares && self.use_of(queue, None).is_none()).then(|| claim(true))
        } else if self.consumers.count(queue.id) > 0 || queue.rules.has_owner && self.use_of(queue, None).is_some() {
            None
        } else if queue.is_auto_delete() && declares && !may_expire && !queue.rules.has_owner {
            Some(SpreadStep::Probe(self.object_of(queue)))
        } else if queue.is_auto_delete() && !matches!(command, Command::BasicGet { .. }) {
            Some(claim(declares))
        } else {
            may_expire.then(|| claim(false))
        }
    }

    /// `requested` is set while a command for the queue waits for the group, and says whether that consumes.
    fn use_of(&self, queue: &Queue, requested: Option<bool>) -> Option<FragmentUse> {
        let is_active = self.consumers.count(queue.id) > 0 || queue.is_held() || requested == Some(true);
        let has_lapsed = self.unused.has_lapsed(queue.id);
        let is_abandoned = queue.had_consumer && (has_lapsed || self.unused.has_left(queue.id));
        let has_expired = queue.rules.declares_expiry && has_lapsed && requested.is_none();
        if queue.rules.has_owner {
            let is_wanted = is_active || !(queue.is_for_replies() || is_abandoned || has_expired);
            (is_wanted && self.has_living_owner(queue)).then_some(FragmentUse::Busy)
        } else if is_active || queue.had_consumer && !is_abandoned || self.must_keep(queue) {
            Some(FragmentUse::Busy)
        } else if is_abandoned {
            Some(FragmentUse::Abandoned)
        } else {
            (queue.rules.declares_expiry && !has_expired).then_some(FragmentUse::Recent)
        }
    }

    /// A session counts until its end is logged, also while it has no connection.
    fn has_living_owner(&self, queue: &Queue) -> bool {
        let is_session = |(number, token)| self.session_token(SessionId(Index(number))) == Some(token);
        let is_open = |id| self.connections.get(id).is_some_and(|connection| !connection.failed);
        owner_of(queue).is_some_and(is_session) || self.owner_of_fragment(queue).is_some_and(is_open)
    }

    fn object_of(&self, queue: &Queue) -> SpreadObject {
        SpreadObject::Queue { vhost: self.state.vhost(queue.vhost).name().clone(), name: queue.spec.name.clone() }
    }

    /// The value of [`OWNER`]: the number of the session or connection, and a text that no other set has for that number.
    fn owner_token(&self, id: ConnectionId) -> Option<String> {
        let connection = self.connections.get(id)?;
        match &connection.attachment {
            Some(attachment) => self.session_token(attachment.session),
            None => Some(format!("{}.{:x}", id.0, connection.spread.nonce())),
        }
    }

    fn session_token(&self, session: SessionId) -> Option<String> {
        let hash = Sha256::digest(self.state.session_table().get(session)?.key.0);
        Some(format!("{}.{}", session.0.0, URL_SAFE_NO_PAD.encode(&hash[..16])))
    }
}

/// The start of a server-named queue's name. `is_lasting`: it is durable, and neither exclusive nor auto-delete.
pub(super) fn generated_prefix(is_lasting: bool, encoded_arguments: &Bytes) -> &'static str {
    let expires = || arguments::decode(encoded_arguments).is_some_and(|table| table.contains(arguments::EXPIRES));
    if is_lasting && !expires() { PERMANENT_NAME_PREFIX } else { SERVER_NAMED }
}

/// `prefix` and 128 bits that derive from `random`. They reveal neither it nor the names with other prefixes.
pub(super) fn generated_name(prefix: &str, random: u128) -> ShortStr {
    let hash = Sha256::new().chain_update(prefix).chain_update(random.to_be_bytes()).finalize();
    let name = format!("{prefix}{}", URL_SAFE_NO_PAD.encode(&hash[..16]));
    ShortStr::try_from(name.as_str()).expect("a prefix and 22 characters are below 255 bytes")
}

/// The number in the queue's [`OWNER`], and the whole value.
fn owner_of(queue: &Queue) -> Option<(u64, String)> {
    let table = queue.rules.has_owner.then(|| arguments::decode(&queue.spec.arguments))??;
    let token = table.get(OWNER)?.as_str()?;
    Some((token.split_once('.')?.0.parse().ok()?, token.to_owned()))
}
