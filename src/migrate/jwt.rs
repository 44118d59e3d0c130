//! Translates `--auth-token` into `spec.options.jwt`, so that old and new Pods accept each other's tokens.

use std::path::Path;

use etcd_operator_api::{Jwt, go_duration};
use k8s_openapi::api::core::v1::{Container, LocalObjectReference, PodSpec};

/// None for simple tokens. The error is a refusal.
pub(crate) fn translate(flag: &str, pod: &PodSpec, container: &Container) -> Result<Option<Jwt>, String> {
    // Members accept each other's tokens whatever their lifetime, so an unknown one becomes the default.
    let is_known = |pair: &str| pair.starts_with("ttl=") || !pair.contains("$(");
    match flag.split(',').next() {
        Some("" | "simple") => return Ok(None),
        Some("jwt") if flag.split(',').all(is_known) => {}
        _ => {
            return Err("the value of --auth-token is not in the Pod template. Write it out first".to_owned());
        }
    }
    let setting = |name: &str| flag.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let name = setting("priv-key").and_then(|file| secret_of(Path::new(file), pod, container)).ok_or(format!(
        "the priv-key of --auth-token is not the key {} of a mounted Secret. Mount it under that name first",
        Jwt::KEY
    ))?;
    let ttl = setting("ttl").and_then(go_duration);
    Ok(Some(Jwt {
        secret_ref: LocalObjectReference { name },
        sign_method: setting("sign-method").unwrap_or_default().to_owned(),
        ttl_seconds: ttl.map(|ttl| i32::try_from(ttl.as_secs()).unwrap_or(i32::MAX).max(10)),
    }))
}

/// The Secret whose [`Jwt::KEY`] is this file.
fn secret_of(file: &Path, pod: &PodSpec, container: &Container) -> Option<String> {
    container.volume_mounts.iter().flatten().find_map(|mount| {
        let path = Path::new(mount.sub_path.as_deref().unwrap_or_default())
            .join(file.strip_prefix(&mount.mount_path).ok()?);
        let secret =
            pod.volumes.iter().flatten().find(|volume| volume.name == mount.name)?.secret.as_ref()?;
        let item = secret.items.iter().flatten().find(|item| Path::new(&item.path) == path);
        let key = item.map_or(&*path, |item| Path::new(&item.key));
        secret.secret_name.clone().filter(|_| key == Path::new(Jwt::KEY))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_key_is_found_however_it_is_mounted_and_another_key_is_refused() {
        let item = |key: &str, path: &str| json!([{"key": key, "path": path}]);
        for (file, mount, sub_path, items, is_found) in [
            ("/t/jwt-token.pem", "/t/", "", json!(null), true),
            ("/t/key", "/t/key", Jwt::KEY, json!(null), true),
            ("/t/key", "/t", "", item(Jwt::KEY, "key"), true),
            ("/t/jwt-token.pem", "/t", "", item("other", Jwt::KEY), false),
            ("/t/key", "/t", "", json!(null), false),
            ("/tt/jwt-token.pem", "/t", "", json!(null), false),
        ] {
            let pod = json!({"volumes": [{"name": "v", "secret": {"secretName": "s", "items": items}}],
                "containers": [{"name": "etcd", "volumeMounts": [{"name": "v", "mountPath": mount, "subPath": sub_path}]}]});
            let pod: PodSpec = from_value(pod).unwrap();
            let found = translate(
                &format!("jwt,priv-key={file},sign-method=RS256,ttl=10m"),
                &pod,
                &pod.containers[0],
            );
            let wanted = json!({"secretRef": {"name": "s"}, "signMethod": "RS256", "ttlSeconds": 600});
            assert_eq!(found.ok().map(|jwt| json!(jwt)), is_found.then_some(wanted), "{file} in {mount}");
        }
    }

    #[test]
    fn only_the_lifetime_may_be_a_variable() {
        let pod = json!({"volumes": [{"name": "v", "secret": {"secretName": "s"}}],
            "containers": [{"name": "etcd", "volumeMounts": [{"name": "v", "mountPath": "/t"}]}]});
        let pod: PodSpec = from_value(pod).unwrap();
        let with = |rest: &str| {
            translate(&format!("jwt,priv-key=/t/jwt-token.pem,{rest}"), &pod, &pod.containers[0])
        };
        assert_eq!(with("sign-method=RS256,ttl=$(TTL)").unwrap().unwrap().ttl_seconds, None);
        assert!(with("sign-method=$(METHOD)").is_err() && with("sign-method=RS256,$(MORE)").is_err());
    }
}
