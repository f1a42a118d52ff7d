//! The addresses of the sets for a connection of the library: those among its own hosts, or else a template.

use super::SetAddresses;
use crate::locator::{Locator, LocatorConfig};

pub(crate) const SET_PLACEHOLDER: &str = "{set}";

pub(super) struct Discovered {
    pub(super) locator: Locator,
    /// `HOST:PORT` with [`SET_PLACEHOLDER`].
    pub(super) template: Option<String>,
}

impl SetAddresses for Discovered {
    fn names(&self) -> Vec<String> {
        self.locator.other_sets().addresses.into_keys().collect()
    }

    fn locate(&self, set: &str) -> Result<LocatorConfig, String> {
        // The name comes from a broker, and must not add a port or a path.
        let is_label =
            !set.is_empty() && set.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let by_template = || Some(vec![self.template.as_ref().filter(|_| is_label)?.replace(SET_PLACEHOLDER, set)]);
        let addresses = self.locator.other_sets().addresses.remove(set).or_else(by_template).ok_or_else(|| {
            format!(
                "the connection has no address for set '{set}'; add one of its brokers to the hosts, or use \
                 ConnectionBuilder::set_address"
            )
        })?;
        Ok(LocatorConfig { addresses, tls: self.locator.tls().cloned() })
    }

    fn is_searching(&self) -> bool {
        self.locator.other_sets().is_incomplete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_template_locates_any_set_with_a_plain_name() {
        let template = Some("{set}-nodes.shop.svc:5672".to_owned());
        let sets = Discovered { locator: Locator::start(LocatorConfig::default()), template };
        assert_eq!(sets.locate("shop-1").unwrap().addresses, ["shop-1-nodes.shop.svc:5672"]);
        assert!(sets.locate("other:1/").unwrap_err().contains("add one of its brokers"));
    }
}
