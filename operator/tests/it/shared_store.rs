//! The volume for `spec.mode: SharedStore`.

use serde_json::json;
use understudy_crds::ValidatedCluster;
use understudy_operator::build::Mode;
use understudy_operator::dereference::dereference;
use understudy_testkit::FakeApi;

use crate::management::object;
use crate::objects::built;

#[tokio::test]
async fn only_a_read_write_once_pod_claim_gets_a_broker() {
    let spec = json!({"mode": "SharedStore", "replicas": 1});
    let cluster = json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"}, "spec": spec,
    });
    let cluster = ValidatedCluster::parse(&serde_json::from_value(cluster).unwrap()).unwrap();
    for (access_mode, expected) in
        [("ReadWriteOncePod", Mode::Apply), ("ReadWriteMany", Mode::Leave), ("ReadWriteOnce", Mode::Leave)]
    {
        let api = FakeApi::default();
        api.put(
            "/api/v1/namespaces/shop/persistentvolumeclaims/data-orders-0",
            json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"name": "data-orders-0", "namespace": "shop"}, "spec": {"accessModes": [access_mode]},
            }),
        );
        let observed = dereference(&api.client(), &cluster).await.unwrap();
        let built = built(spec.clone(), &observed);
        let set = built.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap();
        assert_eq!(set.mode, expected, "{access_mode}: {:?}", observed.missing);
        let template = &object(&built, "StatefulSet", "orders")["spec"]["volumeClaimTemplates"][0];
        assert_eq!(template["spec"]["accessModes"], json!(["ReadWriteOncePod"]));
    }
}
