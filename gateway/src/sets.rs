//! The addresses and certificate names of a group's sets, from `--set`, `--set-address` and `--broker-server-name`.

use std::collections::BTreeMap;

use understudy_client::{LocatorConfig, SetAddresses, Tls};

use crate::config::{ConfigError, host_of};

const PLACEHOLDER: &str = "{set}";

#[derive(Default)]
pub(crate) struct Sets {
    named: BTreeMap<String, Vec<String>>,
    templates: Vec<String>,
    /// May contain the placeholder. Without it, each set's certificates must contain the set's first host.
    server_name: Option<String>,
    tls: Option<Tls>,
}

impl Sets {
    /// `entries` have the form `NAME=HOST:PORT`, or `NAME` for a set that a template locates.
    pub(crate) fn parse(
        entries: &[String],
        templates: &[String],
        server_name: Option<String>,
    ) -> Result<Self, ConfigError> {
        let templates = templates.iter().map(|template| template.trim().to_owned()).collect();
        let mut sets = Self { templates, server_name, ..Self::default() };
        for entry in entries {
            if !sets.templates.is_empty() && is_host_name(entry.trim()) {
                sets.named.entry(entry.trim().to_owned()).or_default();
                continue;
            }
            let parts = entry.trim().split_once('=').filter(|(name, at)| !name.is_empty() && host_of(at).is_some());
            let (name, address) = parts.ok_or_else(|| ConfigError::Set(entry.clone()))?;
            sets.add(name, address.to_owned());
        }
        match sets.templates.iter().find(|template| !template.contains(PLACEHOLDER) || host_of(template).is_none()) {
            Some(template) => Err(ConfigError::SetAddress(template.clone())),
            None => Ok(sets),
        }
    }

    pub(crate) fn add(&mut self, name: &str, address: String) {
        self.named.entry(name.to_owned()).or_default().push(address);
    }

    pub(crate) fn with_tls(self, tls: Option<Tls>) -> Self {
        Self { tls, ..self }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.named.is_empty() && self.templates.is_empty()
    }

    /// The name that the certificates of the first set, which has this address, must contain. The set's name is needed
    /// before any broker can report it, so it is found by its address.
    pub(crate) fn first_server_name(&self, address: &str) -> Result<String, ConfigError> {
        let needs_name = self.server_name.as_ref().is_some_and(|name| name.contains(PLACEHOLDER));
        match self.name_at(address) {
            None if needs_name => Err(ConfigError::FirstSetName(address.to_owned())),
            name => Ok(self.server_name(name.unwrap_or_default(), address)),
        }
    }

    fn name_at<'a>(&'a self, address: &'a str) -> Option<&'a str> {
        let named = self.named.iter().find(|(_, addresses)| addresses.iter().any(|known| known == address));
        let by_template = |template: &String| {
            let rest = address.get(template.find(PLACEHOLDER)?..)?;
            (1..=rest.len())
                .filter_map(|end| rest.get(..end))
                .find(|name| template.replace(PLACEHOLDER, name) == address)
        };
        named.map(|(name, _)| name.as_str()).or_else(|| self.templates.iter().find_map(by_template))
    }

    fn server_name(&self, set: &str, address: &str) -> String {
        match &self.server_name {
            Some(name) => name.replace(PLACEHOLDER, set),
            None => host_of(address).unwrap_or_default().to_owned(),
        }
    }
}

impl SetAddresses for Sets {
    fn names(&self) -> Vec<String> {
        self.named.keys().cloned().collect()
    }

    fn locate(&self, set: &str) -> Result<LocatorConfig, String> {
        let addresses = match self.named.get(set).filter(|addresses| !addresses.is_empty()) {
            Some(addresses) => addresses.clone(),
            None if !self.templates.is_empty() && is_host_name(set) => {
                self.templates.iter().map(|template| template.replace(PLACEHOLDER, set)).collect()
            }
            None => {
                return Err(format!("the gateway has no address for set '{set}'; add it with --set or --set-address"));
            }
        };
        let server_name = self.server_name(set, addresses.first().map_or("", String::as_str));
        let tls = self.tls.as_ref().map(|tls| tls.with_server_name(&server_name)).transpose();
        Ok(LocatorConfig { addresses, tls: tls.map_err(|error| format!("cannot verify set '{set}': {error}"))? })
    }
}

fn is_host_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sets(entries: &[&str], template: Option<&str>, server_name: Option<&str>) -> Result<Sets, String> {
        let entries = Vec::from_iter(entries.iter().map(ToString::to_string));
        let templates = Vec::from_iter(template.into_iter().flat_map(|list| list.split(',')).map(String::from));
        Sets::parse(&entries, &templates, server_name.map(Into::into)).map_err(|error| error.to_string())
    }

    #[test]
    fn a_named_set_overrides_the_template() {
        let sets = sets(&["a=h1:1", "a=[::1]:2", "shop-1"], Some("{set}-nodes.shop:5672,{set}-any:1"), None).unwrap();
        assert_eq!(sets.names(), ["a", "shop-1"]);
        assert_eq!(sets.locate("a").unwrap().addresses, ["h1:1", "[::1]:2"]);
        assert_eq!(sets.locate("shop-1").unwrap().addresses, ["shop-1-nodes.shop:5672", "shop-1-any:1"]);
        assert!(sets.locate("a.b:1").unwrap_err().contains("no address for set 'a.b:1'"));
    }

    #[test]
    fn malformed_flags_are_refused() {
        for entry in ["a", "=h:1", "a=h", "a=h:0"] {
            assert!(sets(&[entry], None, None).err().unwrap().contains("NAME=HOST:PORT"), "{entry}");
        }
        for template in ["nodes:5672", "{set}-nodes", "nodes:{set}"] {
            assert!(sets(&[], Some(template), None).err().unwrap().starts_with("--set-address"), "{template}");
        }
    }

    #[test]
    fn the_first_sets_certificate_name_follows_from_its_address() {
        let templated = sets(&["old=h:1"], Some("{set}.{set}-nodes:5671"), Some("{set}.shop.svc")).unwrap();
        assert_eq!(templated.first_server_name("shop-0.shop-0-nodes:5671").unwrap(), "shop-0.shop.svc");
        assert_eq!(templated.first_server_name("h:1").unwrap(), "old.shop.svc");
        assert!(matches!(templated.first_server_name("other:1"), Err(ConfigError::FirstSetName(_))));
        assert_eq!(sets(&[], None, Some("fixed")).unwrap().first_server_name("h:1").unwrap(), "fixed");
        assert_eq!(sets(&[], None, None).unwrap().first_server_name("[::1]:1").unwrap(), "::1");
    }
}
