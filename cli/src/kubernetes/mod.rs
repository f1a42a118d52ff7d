//! Access to the Kubernetes API, configured as kubectl is, and the selection of a BrokerCluster.

mod observed;
mod proxy;

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use kube::api::{Api, DynamicObject, ListParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::{ApiResource, GroupVersionKind, NamespaceResourceScope};
use kube::{Client, Config, Resource};

use crate::arguments::KubeOptions;
pub(crate) use observed::ObservedCluster;

pub(crate) const GROUP: &str = "understudy.dev";
pub(crate) const VERSION: &str = "v1alpha1";
pub(crate) const KIND: &str = "BrokerCluster";
const PLURAL: &str = "brokerclusters";

/// Clusters are listed only to pick the only one or to name them in an error.
const MAX_LISTED: u32 = 50;

/// A client and the selected namespace.
#[derive(Clone)]
pub(crate) struct Kubernetes {
    pub(crate) client: Client,
    pub(crate) namespace: String,
}

impl Kubernetes {
    pub(crate) async fn connect(options: &KubeOptions) -> anyhow::Result<Self> {
        let KubeOptions { namespace, context, kubeconfig } = options;
        let wanted = KubeConfigOptions { context: context.clone(), ..KubeConfigOptions::default() };
        let has_proxy_url = |read: &Kubeconfig| proxy::is_configured(read, context.as_deref());
        let has_default_proxy_url = || Kubeconfig::read().is_ok_and(|read| has_proxy_url(&read));
        let (has_proxy_url, config) = match kubeconfig {
            Some(path) => {
                let read = Kubeconfig::read_from(path)
                    .with_context(|| format!("cannot read the kubeconfig {}", path.display()))?;
                (has_proxy_url(&read), Config::from_custom_kubeconfig(read, &wanted).await?)
            }
            None if context.is_some() => (has_default_proxy_url(), Config::from_kubeconfig(&wanted).await?),
            None => {
                let remedy = "cannot load a Kubernetes configuration; set KUBECONFIG or pass --kubeconfig";
                (has_default_proxy_url(), Config::infer().await.context(remedy)?)
            }
        };
        let namespace = namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        Ok(Self { client: proxy::client(config, has_proxy_url)?, namespace })
    }

    pub(crate) fn clusters(&self) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource())
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Reads the named BrokerCluster, or else the first set of the named BrokerGroup. Without a name, it selects the
    /// namespace's only cluster or group.
    pub(crate) async fn cluster(&self, name: Option<&str>) -> anyhow::Result<ObservedCluster> {
        let Some(name) = name else { return self.only_cluster().await };
        if let Some(cluster) = self.find_cluster(name).await? {
            return Ok(cluster);
        }
        let first_set = self.find_group(name).await?.map(|(first_set, _)| first_set);
        self.existing_cluster(first_set.as_deref().unwrap_or(name)).await
    }

    async fn only_cluster(&self) -> anyhow::Result<ObservedCluster> {
        let namespace = &self.namespace;
        let listed = self.clusters().list(&ListParams::default().limit(MAX_LISTED)).await.map_err(api_error);
        let listed = listed.with_context(|| format!("cannot list {KIND}s in namespace {namespace}"))?;
        let clusters = Vec::from_iter(listed.items.into_iter().map(ObservedCluster::new));
        let names = BTreeSet::from_iter(clusters.iter().map(|cluster| cluster.group().unwrap_or(cluster.name())));
        match clusters.as_slice() {
            [] => bail!("there is no {KIND} in namespace {namespace}; select another namespace with --namespace"),
            [only] => Ok(only.clone()),
            [any, ..] if let (1, Some(first_set)) = (names.len(), any.spec("group")["catalog"].as_str()) => {
                self.existing_cluster(first_set).await
            }
            _ => {
                let names = Vec::from_iter(names).join(", ");
                bail!("there are several {KIND}s in namespace {namespace}; specify one of {names}")
            }
        }
    }

    async fn existing_cluster(&self, name: &str) -> anyhow::Result<ObservedCluster> {
        let found = self.find_cluster(name).await?;
        found.with_context(|| format!("there is no {KIND} {name} in namespace {}", self.namespace))
    }

    async fn find_cluster(&self, name: &str) -> anyhow::Result<Option<ObservedCluster>> {
        let found = self.clusters().get_opt(name).await.map_err(api_error);
        Ok(found.with_context(|| format!("cannot read {KIND} {}/{name}", self.namespace))?.map(ObservedCluster::new))
    }

    /// The sets that have joined the named BrokerGroup, starting with the first set. `None` if the name is a
    /// BrokerCluster's or unknown.
    pub(crate) async fn joined_sets(&self, name: &str) -> anyhow::Result<Option<Vec<String>>> {
        if self.find_cluster(name).await?.is_some() {
            return Ok(None);
        }
        let Some((first_set, group)) = self.find_group(name).await? else { return Ok(None) };
        let sets = group.data["status"]["sets"].as_array().into_iter().flatten();
        let joined =
            sets.filter(|set| matches!(set["state"].as_str(), Some("Active" | "Draining" | "Drained" | "Removing")));
        let others = joined.filter_map(|set| set["name"].as_str()).filter(|set| *set != first_set);
        Ok(Some([first_set.as_str()].into_iter().chain(others).map(str::to_owned).collect()))
    }

    /// The group's first set, and the group. `None` if there is no such group, or the user's Role does not cover groups.
    async fn find_group(&self, group: &str) -> anyhow::Result<Option<(String, DynamicObject)>> {
        let kind = GroupVersionKind::gvk(GROUP, VERSION, "BrokerGroup");
        let resource = ApiResource::from_gvk_with_plural(&kind, "brokergroups");
        let groups: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), &self.namespace, &resource);
        let what = format!("BrokerGroup {}/{group}", self.namespace);
        match groups.get(group).await {
            Ok(found) => match found.data["status"]["catalog"].as_str().map(str::to_owned) {
                Some(first_set) => Ok(Some((first_set, found))),
                None => bail!("the operator has not reconciled {what} yet"),
            },
            Err(kube::Error::Api(refusal)) if matches!(refusal.code, 403 | 404) => Ok(None),
            Err(error) => Err(api_error(error).context(format!("cannot read {what}"))),
        }
    }
}

/// Reduces an API error to the server's message and status code.
pub(crate) fn api_error(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(refusal) => anyhow::anyhow!("{} ({})", refusal.message, refusal.code),
        other => other.into(),
    }
}

pub(crate) fn resource() -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(GROUP, VERSION, KIND), PLURAL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_api::{FakeApi, cluster_path};

    #[tokio::test]
    async fn context_and_namespace_are_selected_as_in_kubectl() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let config = r#"{"apiVersion": "v1", "kind": "Config", "current-context": "a", "users": [{"name": "u", "user": {}}],
            "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:1"}}],
            "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u", "namespace": "of-a"}},
                         {"name": "b", "context": {"cluster": "c", "user": "u"}}]}"#;
        std::fs::write(&path, config).unwrap();
        let connect = async |context: Option<&str>, namespace: Option<&str>| {
            let (context, namespace) = (context.map(str::to_owned), namespace.map(str::to_owned));
            let options = KubeOptions { namespace, context, kubeconfig: Some(path.clone()) };
            Kubernetes::connect(&options).await.map(|reached| reached.namespace).map_err(|error| format!("{error:#}"))
        };
        assert_eq!(connect(None, None).await, Ok("of-a".into()));
        assert_eq!(connect(Some("b"), None).await, Ok("default".into()));
        assert_eq!(connect(Some("b"), Some("shop")).await, Ok("shop".into()));
        assert!(connect(Some("c"), None).await.is_err());
        let absent = KubeOptions { kubeconfig: Some(dir.path().join("absent")), ..KubeOptions::default() };
        let error = Kubernetes::connect(&absent).await.err().map(|error| format!("{error:#}")).unwrap();
        assert!(error.contains("cannot read the kubeconfig"), "{error}");
    }

    #[tokio::test]
    async fn a_group_stands_for_its_first_set() {
        let api = FakeApi::default();
        let kubernetes = api.kubernetes();
        for name in ["big-1", "orders"] {
            let mut set = crate::fake_api::cluster(name);
            set["spec"]["group"] = serde_json::json!({"name": "big", "catalog": "orders"});
            api.put(&cluster_path(name), set);
        }
        let sets = [("orders", "Active"), ("big-1", "Draining"), ("big-2", "Joining")];
        let sets = sets.map(|(name, state)| serde_json::json!({"name": name, "state": state}));
        let group = serde_json::json!({"apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerGroup",
                                       "metadata": {"name": "big"}, "status": {"catalog": "orders", "sets": sets}});
        api.put(&cluster_path("big").replace(PLURAL, "brokergroups"), group);
        for (name, found) in [(None, "orders"), (Some("big"), "orders"), (Some("big-1"), "big-1")] {
            assert_eq!(kubernetes.cluster(name).await.unwrap().name(), found);
        }
        assert_eq!(kubernetes.joined_sets("big").await.unwrap().unwrap(), ["orders", "big-1"]);
        assert_eq!(kubernetes.joined_sets("orders").await.unwrap(), None);
        assert_eq!(api.first_not_granted(), None);
        api.put(&cluster_path("payments"), crate::fake_api::cluster("payments"));
        assert!(kubernetes.cluster(None).await.unwrap_err().to_string().ends_with("specify one of big, payments"));
    }

    #[tokio::test]
    async fn the_name_is_optional_with_only_one_cluster() {
        let api = FakeApi::default();
        let kubernetes = api.kubernetes();
        let error = async |name| kubernetes.cluster(name).await.err().map(|error| format!("{error:#}")).unwrap();
        assert!(error(None).await.contains("no BrokerCluster in namespace shop"));
        api.put(&cluster_path("orders"), crate::fake_api::cluster("orders"));
        assert_eq!(kubernetes.cluster(None).await.unwrap().name(), "orders");
        assert_eq!(kubernetes.cluster(Some("orders")).await.unwrap().name(), "orders");
        assert!(error(Some("other")).await.contains("no BrokerCluster other in namespace shop"));
        api.put(&cluster_path("payments"), crate::fake_api::cluster("payments"));
        assert!(error(None).await.contains("specify one of orders, payments"));
    }
}
