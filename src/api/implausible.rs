//! Quantities that Kubernetes accepts, and that cannot be meant. `512m` of memory is half a byte: such a Pod stays in
//! ContainerCreating, and its status names no cause.

use k8s_openapi::{api::core::v1::ResourceRequirements, apimachinery::pkg::api::resource::Quantity};

use crate::{EtcdCluster, StorageSpec, bytes};

/// A quantity that cannot be meant.
pub(crate) struct Implausible {
    pub(crate) field: &'static str,
    pub(crate) why: String,
    /// Whether members have it already. An earlier release has accepted it then, and the cluster stays managed.
    pub(crate) is_applied: bool,
}

type Check = fn(&Quantity) -> Option<String>;

fn too_few_bytes(size: &Quantity) -> Option<String> {
    let number = size.0.trim_end_matches(char::is_alphabetic);
    let unit = if size.0.ends_with('m') || number.len() > 2 { "Mi" } else { "Gi" };
    let why = || format!("{} is less than one mebibyte. Did you mean {number}{unit}?", size.0);
    (1..1 << 20).contains(&bytes(size)?).then(why)
}

fn too_many_cores(cpu: &Quantity) -> Option<String> {
    let why = || {
        format!("{} is a million cores or more. Write cores, such as 2, or thousandths, such as 500m", cpu.0)
    };
    (bytes(cpu)? >= 1_000_000).then(why)
}

fn quantities<'a>(
    resources: Option<&'a ResourceRequirements>,
    storage: &'a StorageSpec,
) -> [(&'static str, Option<&'a Quantity>, Check); 7] {
    let limit = |name| resources?.limits.as_ref()?.get(name);
    let request = |name| resources?.requests.as_ref()?.get(name);
    [
        ("spec.storage.size", Some(&storage.size), too_few_bytes),
        ("spec.resources.limits.memory", limit("memory"), too_few_bytes),
        ("spec.resources.requests.memory", request("memory"), too_few_bytes),
        ("spec.resources.limits.ephemeral-storage", limit("ephemeral-storage"), too_few_bytes),
        ("spec.resources.requests.ephemeral-storage", request("ephemeral-storage"), too_few_bytes),
        ("spec.resources.limits.cpu", limit("cpu"), too_many_cores),
        ("spec.resources.requests.cpu", request("cpu"), too_many_cores),
    ]
}

impl EtcdCluster {
    pub(crate) fn implausible(&self) -> impl Iterator<Item = Implausible> {
        let status = self.status.as_ref().filter(|status| status.cluster_id.is_some());
        // An edit that corrects it may be taken back.
        let last_good = status.and_then(|status| Some(&status.last_good.as_ref()?.spec));
        let applied = [status.and_then(|status| status.observed.as_ref()), last_good];
        let applied = applied.map(|spec| spec.map(|spec| quantities(spec.resources.as_ref(), &spec.storage)));
        let all = quantities(self.spec.resources.as_ref(), &self.spec.storage).into_iter().enumerate();
        all.filter_map(move |(n, (field, quantity, check))| {
            let why = check(quantity?)?;
            // No Pod has ever started with such a limit.
            let runs = field != "spec.resources.limits.memory";
            let is_applied =
                runs && applied.iter().flatten().any(|all| all[n].1.map(bytes) == quantity.map(bytes));
            Some(Implausible { field, why, is_applied })
        })
    }

    /// A warning if the members run with a quantity that cannot be meant.
    #[must_use]
    pub fn implausible_quantity(&self) -> Option<String> {
        self.implausible().find(|it| it.is_applied).map(|it| format!("{}: {}", it.field, it.why))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::EtcdCluster;

    fn cluster(mut spec: Value, is_applied: bool) -> EtcdCluster {
        (spec["version"], spec["replicas"]) = (json!("3.6.16"), json!(3));
        spec.as_object_mut().unwrap().entry("storage").or_insert(json!({"size": "1Gi"}));
        let status = is_applied.then(|| json!({"clusterID": "ab", "observed": spec}));
        serde_json::from_value(json!({"metadata": {"name": "db"}, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn a_quantity_that_cannot_be_meant_is_refused_unless_members_run_with_it() {
        for (spec, words, may_run) in [
            (json!({"resources": {"limits": {"memory": "512m"}}}), "mean 512Mi", false),
            (json!({"resources": {"requests": {"memory": "512"}}}), "mean 512Mi", true),
            (json!({"resources": {"limits": {"cpu": "500M"}}}), "such as 500m", true),
            (json!({"storage": {"size": "4096m"}}), "mean 4096Mi", true),
            (json!({"storage": {"size": 10}}), "mean 10Gi", true),
        ] {
            let (new, running) = (cluster(spec.clone(), false), cluster(spec, true));
            assert!(new.invalid()[0].why.contains(words), "{:?}", new.invalid());
            assert_eq!(
                (running.invalid().is_empty(), running.implausible_quantity().is_some()),
                (may_run, may_run)
            );
        }
        let mut taken_back = json!(cluster(json!({"resources": {"requests": {"memory": "512m"}}}), true));
        taken_back["status"]["lastGood"] = json!({"spec": taken_back["status"]["observed"]});
        taken_back["status"]["observed"]["resources"]["requests"]["memory"] = json!("512Mi");
        assert_eq!(serde_json::from_value::<EtcdCluster>(taken_back).unwrap().invalid(), []);
        let meant =
            json!({"resources": {"limits": {"memory": "512M", "cpu": 64}, "requests": {"memory": "0"}}});
        assert_eq!(cluster(meant, false).invalid(), []);
    }
}
