//! The CAs of a run with mTLS. Each cluster alternates between the two CAs of the test. Clients trust both and keep their
//! first certificate, which the members go on accepting as that of a former CA.

use etcd_operator_api::names::Scheme;

use crate::faults::Outcome;
use crate::report::say;
use crate::support::certificates::Ca;
use crate::support::{Scene, tls};

/// None in a run without TLS.
fn ca(new: bool) -> Option<&'static Ca> {
    (tls::scheme() == Scheme::Https).then(tls::on).map(|tls| if new { &tls.new } else { &tls.old })
}

/// Replaces all three Secrets of a cluster in one step.
pub(crate) async fn rotate(scene: &Scene, cluster: &str, new: bool) -> Outcome {
    let Some(ca) = ca(new) else { return Outcome::Nothing };
    say(&format!("certificates of {cluster} replaced by those of another CA"));
    tls::issue(scene, cluster, ca).await;
    Outcome::Done
}

/// Checks that no rotation is under way: the members trust only this CA on the peer port.
///
/// # Errors
/// A member trusts another CA.
pub(crate) async fn check(scene: &Scene, cluster: &str, new: bool) -> Result<(), String> {
    let Some(ca) = ca(new) else { return Ok(()) };
    for member in scene.members().await.into_iter().filter(|m| m.spec.cluster_name == cluster) {
        let copy = member.spec.tls.and_then(|tls| tls.peer_secret_ref).ok_or("a member has no peer TLS")?;
        let (_, trusts) = tls::read(scene, &copy.name).await;
        // By lines: their ends differ.
        if !trusts.lines().eq(ca.pem().lines()) {
            return Err(format!("Secret {} trusts another CA", copy.name));
        }
    }
    Ok(())
}

/// The flags that give a cluster's checker a certificate.
pub(crate) fn checker_flags(scene: &Scene, cluster: &str) -> Vec<String> {
    let Some((old, new)) = ca(false).zip(ca(true)) else { return Vec::new() };
    let folder = scene.testbed.folder(&format!("checker-of-{cluster}")).unwrap();
    let pair = old.sign_for("root", &[]);
    for (name, text) in
        [("tls.crt", pair.certificate), ("tls.key", pair.key), ("ca.crt", old.pem() + &new.pem())]
    {
        std::fs::write(folder.join(name), text).unwrap();
    }
    // Only this cluster's members have the name, so a reused Pod IP cannot lead to another cluster.
    let name = format!("any.{cluster}.{}.svc", scene.namespace.name());
    vec![format!("--tls={}", folder.display()), format!("--server-name={name}")]
}
