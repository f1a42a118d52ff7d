//! Names an object of a spread virtual host.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use understudy_record::ShortStr;

use crate::definitions::BindingDefinition;

/// A queue, an exchange or a binding of a spread virtual host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpreadObject {
    Queue { vhost: ShortStr, name: ShortStr },
    Exchange { vhost: ShortStr, name: ShortStr },
    Binding(BindingDefinition),
}

impl SpreadObject {
    pub fn vhost(&self) -> &ShortStr {
        match self {
            Self::Queue { vhost, .. } | Self::Exchange { vhost, .. } => vhost,
            Self::Binding(binding) => &binding.vhost,
        }
    }

    /// Identifies the object in ASCII. Sets store and exchange this text, so its format must not change.
    pub fn key(&self) -> String {
        let (kind, parts): (_, Vec<&[u8]>) = match self {
            Self::Queue { name, .. } => ("queue", vec![name.as_bytes()]),
            Self::Exchange { name, .. } => ("exchange", vec![name.as_bytes()]),
            Self::Binding(it) => (
                if it.to_queue { "queue-binding" } else { "exchange-binding" },
                vec![it.source.as_bytes(), it.destination.as_bytes(), it.routing_key.as_bytes(), &it.arguments[..]],
            ),
        };
        let parts = [self.vhost().as_bytes()].into_iter().chain(parts);
        parts.fold(kind.to_owned(), |key, part| key + "." + &URL_SAFE_NO_PAD.encode(part))
    }

    /// The inverse of [`Self::key`].
    pub fn from_key(key: &str) -> Option<Self> {
        let (kind, parts) = key.split_once('.')?;
        let mut parts = parts.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).ok().map(Bytes::from));
        let mut name = || ShortStr::new(parts.next()??);
        let vhost = name()?;
        Some(match kind {
            "queue" => Self::Queue { vhost, name: name()? },
            "exchange" => Self::Exchange { vhost, name: name()? },
            "queue-binding" | "exchange-binding" => {
                let (source, destination, routing_key) = (name()?, name()?, name()?);
                let (to_queue, arguments) = (kind == "queue-binding", parts.next()??);
                Self::Binding(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments })
            }
            _ => return None,
        })
    }
}
