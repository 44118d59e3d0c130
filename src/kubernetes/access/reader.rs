//! Live reads from the API server.
//!
//! They send no resourceVersion, so the API server answers with the current state in etcd, not from its watch cache.

use std::{fmt::Debug, future::Future, sync::Arc, time::SystemTime};

use etcd_operator_api::{EtcdCluster, EtcdMember, labels, names};
use etcd_operator_core::ids::Uid;
use k8s_openapi::{
    NamespaceResourceScope, api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::ObjectMeta,
    jiff::fmt::rfc2822,
};
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{GetParams, ListParams},
    client::Body,
    core::Request,
};
use serde::de::DeserializeOwned;

use crate::{
    cache::{Stored, decoded_size},
    client::{
        decode::{Decoded, PAGE, Undecodable},
        error::{ApiFailure, Call},
        limit::CallLimiter,
        owner_refs::is_controlled_by,
    },
};

/// Maximum size of the objects of one kind that have one cluster's label. Those of 1,000 members fit.
const MAX_LIST_BYTES: usize = 16 << 20;

/// Reads from the API server. None means that the object does not exist. Every uncertain result is an error.
#[derive(Clone)]
pub struct Reader {
    client: Client,
    calls: CallLimiter,
}

opaque_debug!(Reader);

impl Reader {
    /// Each read waits for a slot in `calls`.
    pub fn new(client: Client, calls: CallLimiter) -> Self {
        Self { client, calls }
    }

    /// The client, for a watch.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The object of that name, whatever its labels. A name from a spec may be any text, and an invalid one names no object.
    ///
    /// # Errors
    /// If the API server did not answer, refused, or holds an object that does not decode or is too large.
    pub async fn get<K: Stored>(&self, namespace: &str, name: &str) -> Result<Option<K>, ApiFailure> {
        if ![namespace, name].into_iter().all(names::is_subdomain) {
            return Ok(None);
        }
        let api: Api<Decoded<K>> = Api::namespaced(self.client.clone(), namespace);
        self.call(api.get_opt(name)).await?.map(readable).transpose()
    }

    /// The API server's time, from the Date header of a GET of this EtcdCluster.
    ///
    /// # Errors
    /// See [`Reader::get`].
    pub async fn clock(&self, namespace: &str, cluster: &str) -> Result<SystemTime, ApiFailure> {
        let url = EtcdCluster::url_path(&(), Some(namespace));
        let request = Request::new(url).get(cluster, &GetParams::default());
        let request = request.map_err(|e| ApiFailure::Other(e.to_string()))?.map(Body::from);
        let answer = self.call(self.client.send(request)).await?;
        let date = answer.headers().get(http::header::DATE).and_then(|date| date.to_str().ok());
        let date = date.and_then(|date| rfc2822::parse(date).ok()).map(|date| date.timestamp().into());
        date.ok_or_else(|| ApiFailure::Other("the API server did not report its time".to_owned()))
    }

    /// Every EtcdMember of the cluster `owner`, sorted by name: one LIST by label, whatever else is in the namespace,
    /// and a GET for each of `cached` that the LIST lacks, because its label may have been taken off by hand. `cached` are
    /// those that the watch shows, which has no filter.
    ///
    /// # Errors
    /// See [`Reader::get`]. An EtcdMember of the cluster that does not decode is an error too: a list without
    /// one of the members would be a lie.
    pub async fn list_members(
        &self,
        namespace: &str,
        cluster: &str,
        owner: &Uid,
        cached: &[Arc<EtcdMember>],
    ) -> Result<Vec<EtcdMember>, ApiFailure> {
        let api: Api<Decoded<EtcdMember>> = Api::namespaced(self.client.clone(), namespace);
        let mut found = self.of_cluster(&api, cluster).await?;
        for name in cached.iter().map(|member| member.name_any()) {
            if !found.iter().any(|member| member.name_any() == name) {
                found.extend(self.call(api.get_opt(&name)).await?);
            }
        }
        let mut members = Vec::new();
        for Decoded(item) in found {
            match item {
                Ok(member) if is_controlled_by(&member.metadata, owner.as_str()) => members.push(member),
                Err(invalid) if is_controlled_by(&invalid.metadata, owner.as_str()) => {
                    return Err(unreadable::<EtcdMember>(&invalid));
                }
                Ok(_) | Err(_) => {}
            }
        }
        members.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        Ok(members)
    }

    /// The objects of a kind that have the label of this cluster.
    pub(crate) async fn list<K: Stored>(&self, namespace: &str, cluster: &str) -> Result<Vec<K>, ApiFailure> {
        let found = self.of_cluster(&Api::namespaced(self.client.clone(), namespace), cluster).await?;
        found.into_iter().map(readable).collect()
    }

    /// The objects of a kind that have the label of no cluster, and for which `keep` holds. The API server leaves out the objects of
    /// all clusters, so their number does not matter.
    pub(crate) async fn list_unlabelled<K: Stored>(
        &self,
        namespace: &str,
        keep: impl Fn(&ObjectMeta) -> bool,
    ) -> Result<Vec<K>, ApiFailure> {
        let api = Api::namespaced(self.client.clone(), namespace);
        let found = self.pages(&api, &format!("!{}", labels::CLUSTER), keep).await?;
        found.into_iter().map(readable).collect()
    }

    /// Every object of a kind of which a namespace has few.
    pub(crate) async fn list_all<K>(&self, namespace: &str) -> Result<Vec<K>, ApiFailure>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        Ok(self.call(api.list(&ListParams::default())).await?.items)
    }

    /// The Pod with the fields that [`Reader::get`] prunes.
    pub(crate) async fn whole_pod(&self, namespace: &str, name: &str) -> Result<Option<Pod>, ApiFailure> {
        self.call(Api::namespaced(self.client.clone(), namespace).get_opt(name)).await
    }

    async fn of_cluster<K: Stored>(
        &self,
        api: &Api<Decoded<K>>,
        cluster: &str,
    ) -> Result<Vec<Decoded<K>>, ApiFailure> {
        // An EtcdMember may have any text as the name of its cluster.
        if !labels::is_value(cluster) {
            return Ok(Vec::new());
        }
        self.pages(api, &labels::as_text(&labels::cluster_selector(cluster)), |_| true).await
    }

    async fn pages<K: Stored>(
        &self,
        api: &Api<Decoded<K>>,
        selector: &str,
        keep: impl Fn(&ObjectMeta) -> bool,
    ) -> Result<Vec<Decoded<K>>, ApiFailure> {
        let mut params = ListParams::default().labels(selector).limit(PAGE);
        let (mut found, mut size) = (Vec::new(), 0);
        loop {
            let mut page = self.call(api.list(&params)).await?;
            page.items.retain(|item| keep(item.meta()));
            for item in &page.items {
                size += item.0.as_ref().map_or_else(|bad| decoded_size(&bad.metadata), decoded_size);
            }
            if size > MAX_LIST_BYTES {
                return Err(ApiFailure::Other(format!(
                    "the {} with the label {selector} take more than {} MiB. Take the label off those that are not the cluster's",
                    K::plural(&()),
                    MAX_LIST_BYTES >> 20
                )));
            }
            found.extend(page.items);
            // The first page fixes the resourceVersion, so the pages are consistent. An expired token is an error.
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => params = params.continue_token(&token),
                None => return Ok(found),
            }
        }
    }

    async fn call<T>(&self, request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, ApiFailure> {
        self.calls.acquire().await?.run(Call::Read, request).await
    }
}

fn readable<K: Stored>(object: Decoded<K>) -> Result<K, ApiFailure> {
    object.0.map_err(|invalid| unreadable::<K>(&invalid))
}

fn unreadable<K: Stored>(Undecodable { metadata, error }: &Undecodable) -> ApiFailure {
    let [namespace, name] =
        [&metadata.namespace, &metadata.name].map(|part| part.as_deref().unwrap_or_default());
    let kind = K::kind(&());
    ApiFailure::Other(format!(
        "{kind} {namespace}/{name} cannot be read as this version of the API: {error}. Correct it"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fake_api::{FakeApi, Fault};

    const MEMBERS: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdmembers";

    fn member(name: &str, cluster: &str, owner: &str) -> serde_json::Value {
        json!({
            "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
            "metadata": {"namespace": "ns", "name": name, "uid": name, "labels": labels::for_member(cluster, name),
                "ownerReferences": [
                    {"apiVersion": "x", "kind": "EtcdCluster", "name": cluster, "uid": owner, "controller": true}]},
            "spec": {"clusterName": cluster, "version": "3.6.16", "storage": {}, "initialCluster": "",
                "clusterToken": "t"},
        })
    }

    fn cached(member: serde_json::Value) -> Arc<EtcdMember> {
        Arc::new(serde_json::from_value(member).unwrap())
    }

    fn reader(api: &FakeApi) -> Reader {
        Reader::new(api.client(), CallLimiter::new(1, || {}))
    }

    fn names(members: &[EtcdMember]) -> Vec<String> {
        members.iter().map(ResourceExt::name_any).collect()
    }

    #[tokio::test]
    async fn members_are_listed_by_owner_uid_from_the_api_server_itself() {
        let api = FakeApi::default();
        for (name, owner) in [("b", "now"), ("a", "now"), ("x", "a former cluster of this name")] {
            api.put(&format!("{MEMBERS}/{name}"), member(name, "c", owner));
        }
        let members = reader(&api).list_members("ns", "c", &"now".into(), &[]).await.unwrap();
        assert_eq!(names(&members), ["a", "b"]);
        assert!(!api.take_log()[0].query.contains("resourceVersion"), "that would be a cached read");
    }

    #[tokio::test]
    async fn a_decision_reads_its_own_members_however_many_others_the_namespace_has() {
        let api = FakeApi::default();
        for n in 0..1_000 {
            let (name, cluster) = (format!("m{n}"), format!("c{}", n / 3));
            api.put(&format!("{MEMBERS}/{name}"), member(&name, &cluster, &cluster));
        }
        let known: Vec<_> = ["m21", "m22", "m23"].map(|name| cached(member(name, "c7", "c7"))).into();
        let reader = reader(&api);
        let members = reader.list_members("ns", "c7", &"c7".into(), &known).await.unwrap();
        assert_eq!(names(&members), ["m21", "m22", "m23"]);
        assert_eq!((api.take_log().len(), api.take_read()), (1, 3));

        // Something took the label off one, and another one is gone.
        let mut stripped = member("m22", "c7", "c7");
        stripped["metadata"]["labels"] = json!({});
        api.put(&format!("{MEMBERS}/m22"), stripped);
        api.with(|objects| objects.remove(&format!("{MEMBERS}/m23")));
        let members = reader.list_members("ns", "c7", &"c7".into(), &known).await.unwrap();
        assert_eq!(names(&members), ["m21", "m22"]);
        assert_eq!((api.take_log().len(), api.take_read()), (3, 2));
    }

    #[tokio::test]
    async fn a_member_that_does_not_decode_is_an_error_for_its_cluster_and_for_no_other() {
        let api = FakeApi::default();
        api.put(&format!("{MEMBERS}/a"), member("a", "c", "one"));
        let mut bad = member("b", "c", "two");
        bad["spec"]["replicas"] = json!("many");
        api.put(&format!("{MEMBERS}/b"), bad.clone());
        let reader = reader(&api);
        assert_eq!(reader.list_members("ns", "c", &"one".into(), &[]).await.unwrap().len(), 1);
        let refused = reader.list_members("ns", "c", &"two".into(), &[]).await.unwrap_err();
        assert!(refused.to_string().contains("ns/b"), "{refused}");
        // Without its label too.
        bad["metadata"]["labels"] = json!({});
        api.put(&format!("{MEMBERS}/b"), bad);
        let known = [cached(member("b", "c", "two"))];
        assert!(reader.list_members("ns", "c", &"two".into(), &known).await.is_err());
    }

    #[tokio::test]
    async fn text_that_is_no_name_enters_no_url_and_no_selector() {
        let api = FakeApi::default();
        let (reader, long) = (reader(&api), "a".repeat(254));
        for bad in [
            "?",
            "a?watch=1",
            "a#b",
            "a/status",
            "../secrets/a",
            "..",
            "%61",
            "a b",
            "a\n",
            "a,b",
            "-a",
            "ä",
            &long,
        ] {
            assert_eq!(reader.get::<EtcdCluster>("ns", bad).await, Ok(None), "{bad:?}");
            assert_eq!(reader.get::<Pod>(bad, "a").await, Ok(None), "{bad:?}");
            assert_eq!(reader.list_members("ns", bad, &"u".into(), &[]).await, Ok(Vec::new()), "{bad:?}");
        }
        assert_eq!(reader.get::<EtcdCluster>("ns", "").await, Ok(None));
        assert_eq!(api.take_log().len(), 0);
        for good in ["a", "0", "a--b.c-d", &"a".repeat(253)] {
            assert_eq!(reader.get::<Pod>("ns", good).await, Ok(None));
            assert_eq!(api.take_log().len(), 1, "{good}");
        }
    }

    #[tokio::test]
    async fn an_object_or_a_list_that_is_too_large_is_an_error_and_no_absence() {
        let api = FakeApi::default();
        let put = |name: &str, bytes: usize| {
            let mut large = member(name, "c", "one");
            large["metadata"]["annotations"] = json!({"a": "x".repeat(bytes)});
            api.put(&format!("{MEMBERS}/{name}"), large);
        };
        put("m0", 256 << 10);
        let refused = reader(&api).get::<EtcdMember>("ns", "m0").await.unwrap_err();
        assert!(refused.to_string().contains("larger than 256 KiB"), "{refused}");
        (0..70).for_each(|n| put(&format!("m{n}"), 240 << 10));
        let refused = reader(&api).list::<EtcdMember>("ns", "c").await.unwrap_err();
        assert!(refused.to_string().contains("more than 16 MiB"), "{refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_read_is_never_taken_for_absence() {
        let api = FakeApi::default();
        let reader = reader(&api);
        assert_eq!(reader.get::<Pod>("ns", "p").await, Ok(None));
        for fault in [Fault::Hang, Fault::Refuse(500), Fault::Refuse(403), Fault::Refuse(429)] {
            api.faults(move |_| fault);
            assert!(reader.get::<Pod>("ns", "p").await.is_err(), "{fault:?}");
        }
    }
}
