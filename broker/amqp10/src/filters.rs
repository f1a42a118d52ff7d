//! The filters of a source: a JMS selector and no-local, under Apache's registered descriptors.

use fe2o3_amqp_types::messaging::FilterSet;
use fe2o3_amqp_types::primitives::Value;
use serde_amqp::described::Described;
use serde_amqp::descriptor::Descriptor;
use sha2::{Digest, Sha256};
use understudy_protocol::FieldTable;
use understudy_selector::{Filter, NO_LOCAL_ARGUMENT, SELECTOR_ARGUMENT};

use crate::error::{Error, invalid, unsupported};
use crate::stream_filters::is_stream_filter;

const NO_LOCAL: (u64, &str) = (0x468c_0000_0003, "apache.org:no-local-filter:list");
const SELECTOR: (u64, &str) = (0x468c_0000_0004, "apache.org:selector-filter:string");

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Filters {
    /// Empty if there is none.
    pub(crate) selector: String,
    pub(crate) no_local: bool,
}

impl Filters {
    /// Ignoring an unknown filter would give the client the wrong messages. Stream filters are parsed separately.
    pub(crate) fn parse(set: Option<&FilterSet>) -> Result<Self, Error> {
        let mut filters = Self::default();
        for (key, filter) in set.into_iter().flat_map(FilterSet::iter).filter(|(_, filter)| **filter != Value::Null) {
            match (content(filter, SELECTOR), content(filter, NO_LOCAL)) {
                (Some(Value::String(text)), _) if filters.selector.is_empty() => {
                    filters.selector = text.trim().to_owned()
                }
                (Some(_), _) => return Err(invalid("a source may have one selector, which must be a string")),
                (_, Some(_)) => filters.no_local = true,
                _ if is_stream_filter(key, filter) => {}
                _ => return Err(unsupported("filters other than JMS selectors, no-local and those of streams")),
            }
        }
        Filter::parse(&filters.selector).map_err(|cause| invalid(cause.to_string()))?;
        Ok(filters)
    }

    pub(crate) fn check_for_binding(&self) -> Result<(), Error> {
        Filter::of_binding(&self.to_arguments(0)).map(drop).map_err(|cause| invalid(cause.to_string()))
    }

    pub(crate) fn to_set(&self) -> FilterSet {
        let selector =
            (!self.selector.is_empty()).then(|| ("jms-selector", SELECTOR, Value::String(self.selector.clone())));
        let no_local = self.no_local.then(|| ("no-local", NO_LOCAL, Value::List(Vec::new())));
        let describe =
            |code, value| Value::Described(Box::new(Described { descriptor: Descriptor::Code(code), value }));
        selector
            .into_iter()
            .chain(no_local)
            .map(|(key, (code, _), value)| (key.into(), describe(code, value)))
            .collect()
    }

    /// For a binding or a consumer of the client with this origin.
    pub(crate) fn to_arguments(&self, origin: u64) -> FieldTable {
        let mut arguments = FieldTable::new();
        if self.no_local {
            arguments = arguments.with(NO_LOCAL_ARGUMENT, format!("{origin:x}").as_str());
        }
        if self.selector.is_empty() { arguments } else { arguments.with(SELECTOR_ARGUMENT, self.selector.as_str()) }
    }
}

/// Messages and bindings store the result, so it must never change.
pub(crate) fn origin_of(container_id: &str) -> u64 {
    Sha256::digest(container_id).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

fn content<'a>(filter: &'a Value, (code, name): (u64, &str)) -> Option<&'a Value> {
    let Value::Described(described) = filter else { return None };
    [Descriptor::Code(code), Descriptor::Name(name.into())].contains(&described.descriptor).then_some(&described.value)
}
