//! Retained volumes when the CRDs are deleted, which would break every other test.

use etcd_operator_api::{EtcdMember, crds};
use etcd_operator_testbed::eventually;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::DeleteParams;
use kube::{Api, ResourceExt as _};

use crate::disasters::Site;
use crate::support::{LIMIT, install_crds};

#[tokio::test]
async fn retained_volumes_and_secrets_outlive_the_crds_while_the_operator_is_down() {
    let mut site = Site::new("retain", true, None).await;
    site.scene.stop().await;

    let api = Api::<CustomResourceDefinition>::all(site.scene.testbed.client());
    let gone = async |members_too: bool| {
        for name in crds().unwrap().iter().map(|crd| crd.name_any()) {
            let is_gone = async || api.get_opt(&name).await.unwrap().map_or(Ok(()), |_| Err(name.clone()));
            if members_too == name.starts_with("etcdmembers") {
                eventually("the CRD gone", LIMIT, is_gone).await.unwrap();
            }
        }
    };
    for crd in crds().unwrap() {
        api.delete(&crd.name_any(), &DeleteParams::default()).await.unwrap();
    }
    // That of EtcdMembers waits for the operator, which needs the others to start.
    gone(false).await;
    install_crds(&site.scene.testbed).await;
    site.scene.start(&[]).await;
    gone(true).await;
    install_crds(&site.scene.testbed).await;
    // A kind that was just defined answers 429 until the API server's cache of it is filled.
    let listed =
        async || site.scene.api::<EtcdMember>().list(&Default::default()).await.map_err(|e| e.to_string());
    eventually("EtcdMembers can be listed", LIMIT, listed).await.unwrap();
    site.has([0, 0, 3]).await;

    site.survives("the CRDs deleted", site.apply()).await;
    site.finish().await;
}
