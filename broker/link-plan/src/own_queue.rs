//! The stored record of a link's *own queue*: the queue that the link declares at its source.
//!
//! The record is committed before the queue is declared, and deleted after the queue. It holds the link's definition,
//! so that any primary can drain and delete the queue after the shovel, upstream or policy is gone.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use understudy_core::{AdminCommand, DEFAULT_VHOST};
use understudy_definitions::links::{Shovel, Upstream};
use understudy_link::{Binding, LinkId, LinkKind, Tap};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::plan::{Setup, incoming};
use crate::{fingerprint, value_of};

/// The component of the internal parameters that hold the records.
pub(crate) const COMPONENT: &str = "understudy.link-queue";

/// A record is the link's definition plus this field. Version 0.1.1 lists it as a parameter, and so redacts its URIs.
const FIELD: &str = "link";

#[derive(Clone, Debug, PartialEq)]
pub struct OwnQueue {
    id: LinkId,
    /// The parameter's name, which identifies the queue and the addresses of its source.
    key: ShortStr,
    value: String,
}

/// The facts that the shovel's or upstream's definition lacks. Names are bytes, because they need not be UTF-8.
#[derive(Deserialize, Serialize)]
struct Details {
    vhost: Vec<u8>,
    name: Vec<u8>,
    upstream: Option<(Vec<u8>, Vec<u8>)>,
    queue: Vec<u8>,
    bridge: Option<i64>,
}

impl OwnQueue {
    /// `None` if the link has no queue to delete. `definition` is the value of its shovel or upstream.
    pub(crate) fn of(id: &LinkId, setup: &Setup, mut definition: Value) -> Option<Self> {
        let queue = setup.own_queue().filter(|_| setup.cleans_up)?;
        let bytes = |name: &ShortStr| name.as_bytes().to_vec();
        let details = Details {
            vhost: bytes(&id.vhost),
            name: bytes(&id.name),
            upstream: id.upstream.as_ref().map(|(upstream, remote)| (bytes(upstream), bytes(remote))),
            queue: bytes(queue),
            bridge: setup.bridge,
        };
        definition.as_object_mut()?.insert(FIELD.to_owned(), serde_json::to_value(details).ok()?);
        let sources = setup.uris[0].iter().map(|uri| format!(" {uri}")).collect::<String>();
        let key = format!("{:016x}", fingerprint(&[queue.as_bytes(), sources.as_bytes()].concat()));
        Some(Self { id: id.clone(), key: key.as_str().try_into().ok()?, value: definition.to_string() })
    }

    /// `None` if the parameter is malformed.
    pub(crate) fn read(parameter: &ParameterSpec) -> Option<Self> {
        let details = Details::deserialize(value_of(parameter).get(FIELD)?).ok()?;
        Some(Self { id: details.id()?, key: parameter.name.clone(), value: parameter.value.clone() })
    }

    pub(crate) fn id(&self) -> &LinkId {
        &self.id
    }

    pub fn key(&self) -> &ShortStr {
        &self.key
    }

    /// Reconstructs the link, with its bindings if it is a shovel. `None` if the definition is invalid.
    pub(crate) fn link(&self) -> Option<(Setup, Vec<Binding>)> {
        let mut definition: Value = serde_json::from_str(&self.value).ok()?;
        let details = Details::deserialize(definition.as_object_mut()?.remove(FIELD)?).ok()?;
        let (queue, bridge) = (name_of(&details.queue)?, details.bridge);
        let Some((_, remote)) = &self.id.upstream else {
            let (shovel, _) = Shovel::parse(&definition, &self.id.name.to_text(), queue).ok()?;
            let spec = shovel.link.map_err(str::to_owned);
            let setup = Setup { uris: [shovel.source, shovel.destination], spec, cleans_up: true, bridge, run: 0 };
            return Some((setup, shovel.binding.into_iter().collect()));
        };
        let (upstream, _) = Upstream::parse(&definition).ok()?;
        // A link that is being removed does not declare the exchange, so it needs no type.
        let tap = Tap { exchange: remote.clone(), exchange_type: None, uses_own_exchange: bridge.is_none() };
        let spec = upstream.exchange_link(tap, queue, self.id.name.clone());
        Some((Setup { bridge, ..incoming(upstream, spec) }, Vec::new()))
    }

    /// Stores the record with `log`, this cluster's log ID, as its owner. A restored or promoted copy leaves the queue.
    pub(crate) fn store(&self, log: LogId) -> AdminCommand {
        set(self.key.clone(), self.value.clone(), log)
    }
}

pub fn delete(key: ShortStr) -> AdminCommand {
    set(key, String::new(), LogId(0))
}

fn set(name: ShortStr, value: String, owner: LogId) -> AdminCommand {
    let parameter = ParameterSpec { component: ShortStr::from_static(COMPONENT), name, value, owner, origin: owner };
    AdminCommand::SetParameter { vhost: ShortStr::from_static(DEFAULT_VHOST), parameter }
}

impl Details {
    fn id(&self) -> Option<LinkId> {
        let (kind, upstream) = match &self.upstream {
            None => (LinkKind::Shovel, None),
            Some((upstream, remote)) => {
                let kind = if self.bridge.is_some() { LinkKind::Bridge } else { LinkKind::Exchange };
                (kind, Some((name_of(upstream)?, name_of(remote)?)))
            }
        };
        Some(LinkId { vhost: name_of(&self.vhost)?, kind, name: name_of(&self.name)?, upstream })
    }
}

fn name_of(bytes: &[u8]) -> Option<ShortStr> {
    ShortStr::new(bytes.to_vec().into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// This text is a stored format, which later releases must read.
    #[test]
    fn a_stored_record_names_its_link_and_is_written_again_unchanged() {
        let value = r#"{"link":{"bridge":null,"name":[120],"queue":[113],"upstream":[[117],[114]],"vhost":[47]},"uri":"amqp://u:p@h"}"#;
        let name = ShortStr::from_static("k");
        let parameter = ParameterSpec {
            component: ShortStr::from_static(COMPONENT),
            name,
            value: value.into(),
            owner: LogId(7),
            origin: LogId(7),
        };
        let record = OwnQueue::read(&parameter).unwrap();
        let [vhost, name, upstream, remote, queue] = ["/", "x", "u", "r", "q"].map(ShortStr::from_static);
        assert_eq!(record.id, LinkId { vhost, kind: LinkKind::Exchange, name, upstream: Some((upstream, remote)) });
        let (setup, _) = record.link().unwrap();
        assert_eq!(setup.own_queue(), Some(&queue));
        let again = OwnQueue::of(&record.id, &setup, json!({"uri": "amqp://u:p@h"})).unwrap();
        assert_eq!(value_of(&ParameterSpec { value: again.value, ..parameter.clone() }), value_of(&parameter));
        for malformed in ["", "[]", r#"{"link":7}"#, r#"{"link":{"name":"x"}}"#] {
            assert_eq!(OwnQueue::read(&ParameterSpec { value: malformed.into(), ..parameter.clone() }), None);
        }
    }
}
