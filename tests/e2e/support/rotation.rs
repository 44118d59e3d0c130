//! Progress of a certificate rotation in the cluster `db`: what the members present in a handshake, and which CAs they trust.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use etcd_operator_testbed::eventually;
use kube::ResourceExt as _;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::converged::{converged, message};
use super::{LIMIT, Scene, certificates::Ca, tls};

/// The certificate that a server presents, verified. With TLS 1.3 that comes before the server misses the client's.
fn handshake(address: SocketAddr, host: String, trusts: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(trusts.as_bytes()) {
        roots.add(authority?)?;
    }
    let config = ClientConfig::builder_with_provider(etcd_operator_pki::PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut connection = ClientConnection::new(Arc::new(config), ServerName::try_from(host)?)?;
    let mut socket = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    while connection.is_handshaking() {
        while connection.wants_write() {
            connection.write_tls(&mut socket)?;
        }
        if connection.read_tls(&mut socket)? == 0 {
            return Err("the server has hung up".into());
        }
        connection.process_new_packets()?;
    }
    Ok(connection.peer_certificates().and_then(|chain| chain.first()).ok_or("no certificate")?.to_vec())
}

/// What each member presents on this port now, verified by the authorities in `trusts`.
pub async fn presented(scene: &Scene, port: u16, trusts: &str) -> BTreeMap<String, Result<Vec<u8>, String>> {
    let mut all = BTreeMap::new();
    for pod in scene.pods().await {
        let name = pod.name_any();
        let Some(ip) = pod.status.and_then(|status| status.pod_ip) else { continue };
        let address = SocketAddr::new(ip.parse().unwrap(), port);
        let (host, trusts) = (format!("{name}.db.{}.svc", scene.namespace.name()), trusts.to_owned());
        let shake = move || handshake(address, host, &trusts).map_err(|e| format!("{e:?}"));
        all.insert(name, tokio::task::spawn_blocking(shake).await.unwrap());
    }
    all
}

/// Waits until each of three members has presented the certificate of this Secret.
pub async fn reaches(scene: &Scene, secret: &str, port: u16) {
    let (pair, trusts) = tls::read(scene, secret).await;
    let wanted = CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap().to_vec();
    let mut reached = BTreeSet::new();
    eventually(&format!("Secret {secret} on every member"), LIMIT * 2, async || {
        let all = presented(scene, port, &trusts).await.into_iter();
        reached.extend(all.filter(|(_, has)| has.as_ref() == Ok(&wanted)).map(|(name, _)| name));
        if reached.len() == 3 {
            Ok(())
        } else {
            Err(format!("{reached:?}; {}", message(&scene.get("db").await)))
        }
    })
    .await
    .unwrap();
}

/// Waits for the end of a change of authority: three members run, and trust only this one on the peer port.
pub async fn only_trusted(scene: &Scene, ca: &Ca) {
    eventually("the new authority alone", LIMIT * 2, async || {
        for member in scene.members().await {
            let copy = member.spec.tls.and_then(|tls| tls.peer_secret_ref).expect("peers speak TLS").name;
            let (_, trusts) = tls::read(scene, &copy).await;
            // By lines: their ends differ.
            if !trusts.lines().eq(ca.pem().lines()) {
                return Err(format!("{copy} trusts another; {}", message(&scene.get("db").await)));
            }
        }
        Ok(())
    })
    .await
    .unwrap();
    converged(scene, "db", 3, LIMIT).await;
}
