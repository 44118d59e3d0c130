//! Server-side apply of whole YAML texts, kinds found out from the API server.

use std::time::Duration;

use kube::api::{DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client, ResourceExt};

use crate::error::{Context, Result};
use crate::eventually::eventually;

/// A definition whose kind is not served after this long has a fault.
const SERVED_LIMIT: Duration = Duration::from_secs(30);

pub(crate) async fn apply(client: &Client, yaml: &str) -> Result<()> {
    for value in serde_saphyr::from_multiple::<serde_json::Value>(yaml).context("reading YAML")? {
        if value.is_null() {
            continue;
        }
        let text = |field: &str| value[field].as_str().unwrap_or_default().to_owned();
        let (version, kind) = (text("apiVersion"), text("kind"));
        let object: DynamicObject = serde_json::from_value(value).context("reading an object")?;
        let name = object.name_any();
        let doing = format!("applying {kind} {name}");
        let (group, version) = version.split_once('/').unwrap_or(("", &version));
        let kind = GroupVersionKind::gvk(group, version, &kind);
        let (resource, capabilities) = pinned_kind(client, &kind).await.context(&doing)?;
        let api: Api<DynamicObject> = match (capabilities.scope, object.namespace()) {
            (Scope::Cluster, _) => Api::all_with(client.clone(), &resource),
            (Scope::Namespaced, namespace) => {
                Api::namespaced_with(client.clone(), namespace.as_deref().unwrap_or("default"), &resource)
            }
        };
        let params = PatchParams::apply("testbed").force();
        api.patch(&name, &params, &Patch::Apply(&object)).await.context(&doing)?;
        if kind.kind == "CustomResourceDefinition" {
            served(client, &object).await?;
        }
    }
    Ok(())
}

/// Discovery lists a kind only some time after its definition is established.
async fn served(client: &Client, crd: &DynamicObject) -> Result<()> {
    let spec = &crd.data["spec"];
    let [group, version, kind] = [&spec["group"], &spec["versions"][0]["name"], &spec["names"]["kind"]]
        .map(|field| field.as_str().unwrap_or_default());
    let kind = GroupVersionKind::gvk(group, version, kind);
    let what = format!("CustomResourceDefinition {} served", crd.name_any());
    eventually(&what, SERVED_LIMIT, async || {
        pinned_kind(client, &kind).await.map(drop).map_err(|e| e.to_string())
    })
    .await
}
