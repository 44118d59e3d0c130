//! Finds running operators, old or new. Either would interfere with the migration of a cluster of the old API.

use etcd_operator_kubectl::Failure;
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Container, Pod},
};
use kube::{ResourceExt as _, api::ListParams};

use crate::{api_client::Api, args::Options};

/// Last part of the image of every operator of both APIs, whatever its registry.
const IMAGE: &str = "etcd-operator";
/// Labels of their Pods, from their charts and manifests.
const PODS: [&str; 2] = ["control-plane=controller-manager", "app.kubernetes.io/name=etcd-operator"];

/// The two Deployments that must be scaled to zero.
#[derive(Debug, Clone)]
pub(crate) struct Operators {
    /// Namespace, name, and whether the user has named the Deployment.
    deployments: Vec<(String, String, bool)>,
}

impl Operators {
    /// None with --skip-controller-check. None with --statefulset too: no old operator knows that StatefulSet, and the new
    /// EtcdCluster is paused until the last step.
    ///
    /// # Errors
    /// If a name is not of the form namespace/name.
    pub(crate) fn of(options: &Options) -> Result<Option<Self>, Failure> {
        if options.skip_controller_check || options.statefulset.is_some() {
            return Ok(None);
        }
        let defaults = ["etcd-operator-controller-manager", "etcd-operator"];
        let given = [&options.legacy_controller, &options.new_controller];
        let mut deployments = Vec::new();
        for (given, default) in given.into_iter().zip(defaults) {
            deployments.push(match given.as_deref().map(|given| given.split_once('/')) {
                None => ("etcd-operator-system".to_owned(), default.to_owned(), false),
                Some(Some((namespace, name))) => (namespace.to_owned(), name.to_owned(), true),
                Some(None) => {
                    return Err(Failure::refused("name a Deployment as NAMESPACE/NAME"));
                }
            });
        }
        Ok(Some(Self { deployments }))
    }

    /// A message for each operator that is not down.
    ///
    /// # Errors
    /// If that cannot be determined.
    pub(crate) async fn running(&self, api: &Api) -> Result<Vec<String>, Failure> {
        self.find_running(api).await.map_err(|failure| {
            Failure::Refused(format!(
                "cannot determine whether an etcd operator is running: {failure}. If you are sure that both are down, use --skip-controller-check"
            ))
        })
    }

    async fn find_running(&self, api: &Api) -> Result<Vec<String>, Failure> {
        let mut running = Vec::new();
        for (namespace, name, named) in &self.deployments {
            match api.get::<Deployment>(namespace, name).await? {
                None if *named => running.push(format!(
                    "there is no Deployment {namespace}/{name}. Name the operator's Deployment, so that its replicas can be checked"
                )),
                None => {}
                Some(deployment) => {
                    let replicas = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
                    if replicas != 0 {
                        running.push(format!(
                            "Deployment {namespace}/{name} is not scaled to zero. Run kubectl -n {namespace} scale deployment {name} --replicas=0"
                        ));
                    }
                    let selector = deployment.spec.and_then(|spec| spec.selector.match_labels).unwrap_or_default();
                    let selector = etcd_operator_api::labels::as_text(&selector);
                    let pods: Vec<Pod> = api.list(Some(namespace), &ListParams::default().labels(&selector)).await?;
                    running.extend(pods.iter().filter(|pod| runs(pod)).map(running_message));
                }
            }
        }
        // An operator's Deployment may have any name.
        for selector in PODS {
            let pods: Vec<Pod> = api.list(None, &ListParams::default().labels(selector)).await?;
            running.extend(pods.iter().filter(|pod| runs(pod) && is_operator(pod)).map(running_message));
        }
        running.sort();
        running.dedup();
        Ok(running)
    }
}

fn running_message(pod: &Pod) -> String {
    format!(
        "an etcd operator runs in Pod {}/{}. Scale its Deployment to 0 and wait until the Pod is gone",
        pod.namespace().unwrap_or_default(),
        pod.name_any()
    )
}

fn runs(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    !matches!(phase, Some("Succeeded" | "Failed"))
}

fn is_operator(pod: &Pod) -> bool {
    let name = |container: &Container| {
        let image = container.image.clone().unwrap_or_default();
        let last = image.rsplit('/').next().unwrap_or_default().to_owned();
        last.split([':', '@']).next().is_some_and(|name| name == IMAGE)
    };
    pod.spec.as_ref().is_some_and(|spec| spec.containers.iter().any(name))
}
