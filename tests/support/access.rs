//! Fake servers on loopback for kubeconfig tests: a proxy, an OIDC issuer, and an API server that has no clusters and records
//! its callers.
//!
//! Go never uses a proxy for 127.0.0.1 or `localhost`. It does for 0.0.0.0 and `LOCALHOST`, which reach the same listener.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex},
};

use k8s_openapi::ByteString;
use rustls::{
    DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::watch,
};
use tokio_rustls::TlsAcceptor;

use crate::certificates::{Ca, Pair};

const GROUP: &str = "etcd-operator.cozystack.io";

pub fn base64(text: &str) -> String {
    json!(ByteString(text.into())).as_str().unwrap().to_owned()
}

/// An ID token that expires at this second.
pub fn id_token(name: &str, expires: u64) -> String {
    let claims = base64(&json!({"exp": expires}).to_string());
    format!("{name}.{}.signature", claims.trim_end_matches('=').replace('+', "-").replace('/', "_"))
}

/// A kubeconfig with these fields in its cluster and its user.
pub fn kubeconfig(cluster: &str, user: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{{name: k, cluster: {{{cluster}}}}}]\n\
         users: [{{name: 'no', user: {{{user}}}}}]\ncontexts: [{{name: c, context: {{cluster: k, user: 'no', namespace: ns}}}}]\n"
    )
}

#[derive(Default)]
pub struct Log {
    /// For each request for a list of clusters: namespace and credentials.
    pub lists: Vec<String>,
    /// What the proxy was asked for, without ports.
    pub proxied: BTreeSet<String>,
    /// How often the issuer has granted tokens. It takes only the newest refresh token, `r<this number>`.
    pub refreshes: u32,
}

pub struct World {
    pub ca: Ca,
    pub log: watch::Sender<Log>,
    /// The names of client certificates, by their bytes.
    pub clients: Mutex<BTreeMap<Vec<u8>, String>>,
    home: tempfile::TempDir,
    tls: TlsAcceptor,
    port: u16,
    pub proxy_port: u16,
}

impl World {
    pub async fn new() -> Arc<Self> {
        Self::start(None, None).await
    }

    /// With a proxy that leads to this port of loopback, whatever it is asked for.
    pub async fn before(upstream: u16) -> Arc<Self> {
        Self::start(Some(upstream), None).await
    }

    /// With a server certificate that is not from [`World::ca`].
    pub async fn serving(pair: Pair) -> Arc<Self> {
        Self::start(None, Some(pair)).await
    }

    async fn start(upstream: Option<u16>, pair: Option<Pair>) -> Arc<Self> {
        let ca = Ca::new("ca");
        let pair = pair.unwrap_or_else(|| ca.sign(&["localhost", "127.0.0.1", "0.0.0.0", "api.test"]));
        let chain = vec![CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
        #[expect(deprecated, reason = "the build has one crypto provider, so rustls cannot take a wrong one")]
        let tls = ServerConfig::builder().with_client_cert_verifier(Arc::new(AnyClient));
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let world = Arc::new(Self {
            ca,
            log: watch::Sender::default(),
            clients: Mutex::default(),
            home: tempfile::tempdir().unwrap(),
            tls: Arc::new(tls.with_single_cert(chain, key).unwrap()).into(),
            port: upstream.unwrap_or(server.local_addr().unwrap().port()),
            proxy_port: proxy.local_addr().unwrap().port(),
        });
        world.write("ca.crt", world.ca.pem());
        for (listener, is_proxy) in [(server, false), (proxy, true)] {
            let world = world.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(world.clone().accept(stream, is_proxy));
                }
            });
        }
        world
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Replaces $PORT, $PROXY, $CA and $HOME.
    pub fn fill(&self, text: &str) -> String {
        text.replace("$PORT", &self.port.to_string())
            .replace("$PROXY", &format!("127.0.0.1:{}", self.proxy_port))
            .replace("$CA", &base64(&self.ca.pem()))
            .replace("$HOME", self.home.path().to_str().unwrap())
    }

    pub fn write(&self, name: &str, text: impl AsRef<str>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), self.fill(text.as_ref())).unwrap();
    }

    /// The program with this home and only these variables, which are `NAME=value` with `;` between them.
    pub fn command(&self, program: impl AsRef<Path>, variables: &str) -> Command {
        let mut command = Command::new(program.as_ref());
        command.env_clear().env("HOME", self.home.path()).env("PATH", "/usr/bin:/bin");
        command.envs(self.fill(variables).split(';').filter_map(|pair| pair.split_once('=')));
        command.current_dir("/").stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Who asked for the clusters, and by which way. Empties the log.
    pub fn outcome(&self) -> String {
        let log = self.log.send_replace(Log::default());
        let who = log.lists.into_iter().next().unwrap_or_else(|| "nothing".to_owned());
        log.proxied.into_iter().fold(who, |text, way| format!("{text}, by {way}"))
    }

    async fn accept(self: Arc<Self>, stream: TcpStream, is_proxy: bool) -> io::Result<()> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        // 22 begins a TLS handshake, and 5 one of SOCKS.
        match (first, is_proxy) {
            ([22], true) => self.proxy(self.tls.accept(stream).await?, "TLS ").await,
            ([5], true) => self.socks(stream).await,
            (_, true) => self.proxy(stream, "").await,
            ([22], false) => {
                let stream = self.tls.accept(stream).await?;
                let shown = stream.get_ref().1.peer_certificates();
                let client = shown.map(|chain| self.clients.lock().unwrap()[&chain[0][..]].clone());
                self.serve(stream, client).await
            }
            (_, false) => self.serve(stream, None).await,
        }
    }

    async fn proxy(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin, tls: &str) -> io::Result<()> {
        let head = Head::read(&mut stream).await?;
        let user = head.header("proxy-authorization").map(|value| {
            let bytes: ByteString =
                serde_json::from_value(json!(value.trim_start_matches("Basic "))).unwrap();
            format!(" as {}", String::from_utf8(bytes.0).unwrap())
        });
        let (method, user) = (head.word(0), user.unwrap_or_default());
        let host = head.word(1).split(':').next().unwrap();
        self.log.send_modify(|log| _ = log.proxied.insert(format!("{tls}{method} {host}{user}")));
        if user.contains("wrong") {
            return stream
                .write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
                .await;
        }
        let mut upstream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut stream, &mut upstream).await.map(drop)
    }

    /// RFC 1928 and 1929.
    async fn socks(&self, mut stream: TcpStream) -> io::Result<()> {
        async fn counted(stream: &mut TcpStream) -> io::Result<String> {
            let mut bytes = vec![0; stream.read_u8().await?.into()];
            stream.read_exact(&mut bytes).await?;
            Ok(String::from_utf8(bytes).unwrap())
        }
        stream.read_u8().await?;
        let mut user = String::new();
        if counted(&mut stream).await?.contains('\u{2}') {
            stream.write_all(&[5, 2]).await?;
            stream.read_u8().await?;
            user = format!(" as {}:{}", counted(&mut stream).await?, counted(&mut stream).await?);
            stream.write_all(&[1, 0]).await?;
        } else {
            stream.write_all(&[5, 0]).await?;
        }
        let host = match stream.read_u32().await?.to_be_bytes() {
            [.., 3] => counted(&mut stream).await?,
            _ => std::net::Ipv4Addr::from(stream.read_u32().await?).to_string(),
        };
        assert_eq!(stream.read_u16().await?, self.port);
        self.log.send_modify(|log| _ = log.proxied.insert(format!("SOCKS {host}{user}")));
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
        let mut upstream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        tokio::io::copy_bidirectional(&mut stream, &mut upstream).await.map(drop)
    }

    async fn serve(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        client: Option<String>,
    ) -> io::Result<()> {
        loop {
            let head = Head::read(&mut stream).await?;
            let mut body = vec![0; head.header("content-length").map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).await?;
            let (code, answer) = self.answer(&head, &String::from_utf8_lossy(&body), client.as_deref());
            let answer = answer.to_string();
            let head = format!(
                "HTTP/1.1 {code} Answer\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
                answer.len()
            );
            stream.write_all((head + &answer).as_bytes()).await?;
            stream.flush().await?;
        }
    }

    fn answer(&self, head: &Head, body: &str, client: Option<&str>) -> (u16, Value) {
        let path = head.word(1).split('?').next().unwrap();
        let version = json!({"groupVersion": format!("{GROUP}/v1alpha2"), "version": "v1alpha2"});
        let status = |code: u16| {
            (code, json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code}))
        };
        if let Some(scope) = path.strip_suffix("/etcdclusters") {
            let namespace = scope.split_once("/namespaces/").map_or("all", |(_, name)| name);
            let prefix =
                scope.split_once("/apis/").map(|(prefix, _)| prefix).filter(|prefix| !prefix.is_empty());
            let words = [
                prefix,
                Some(namespace),
                head.header("authorization"),
                client,
                head.header("impersonate-user"),
            ];
            self.log
                .send_modify(|log| log.lists.push(words.into_iter().flatten().collect::<Vec<_>>().join(" ")));
            if head.header("authorization") == Some("Bearer revoked") {
                return status(401);
            }
            return (
                200,
                json!({"apiVersion": version["groupVersion"], "kind": "EtcdClusterList", "metadata": {}, "items": []}),
            );
        }
        let found = match path.trim_start_matches("/k8s/c-1") {
            "/api" => json!({"kind": "APIVersions", "versions": []}),
            "/apis" => {
                json!({"kind": "APIGroupList", "groups": [{"name": GROUP, "versions": [version], "preferredVersion": version}]})
            }
            "/apis/etcd-operator.cozystack.io/v1alpha2" => {
                json!({"kind": "APIResourceList", "groupVersion": version["groupVersion"],
                "resources": [{"name": "etcdclusters", "kind": "EtcdCluster", "namespaced": true, "verbs": ["list"]}]})
            }
            "/issuer/.well-known/openid-configuration" => {
                json!({"token_endpoint": format!("https://{}/issuer/token", head.header("host").unwrap())})
            }
            "/issuer/token" => return self.grant(head, body),
            _ => return status(404),
        };
        (200, found)
    }

    /// The client `header` must send its secret in the header, and `form` in the form. `public` has none.
    fn grant(&self, head: &Head, body: &str) -> (u16, Value) {
        let has = |pair: &str| body.split('&').any(|field| field == pair);
        let known = head.header("authorization") == Some(&format!("Basic {}", base64("header:s%2B%2F")))
            || has("client_id=form") && has("client_secret=s%2B%2F")
            || has("client_id=public");
        let n = self.log.borrow().refreshes + 1;
        if !known {
            return (401, json!({"error": "invalid_client"}));
        }
        if !has("grant_type=refresh_token") || !has(&format!("refresh_token=r{}", n - 1)) {
            return (400, json!({"error": "invalid_grant", "error_description": "the session has ended"}));
        }
        self.log.send_modify(|log| log.refreshes = n);
        (
            200,
            json!({"access_token": "a", "refresh_token": format!("r{n}"), "id_token": id_token("new", 4_000_000_000)}),
        )
    }
}

struct Head(String);

impl Head {
    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await?);
        }
        Ok(Self(String::from_utf8(head).unwrap()))
    }

    fn word(&self, index: usize) -> &str {
        self.0.split(' ').nth(index).unwrap()
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.0.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
}

/// Asks for a certificate and takes any: rustls cannot verify one of X.509 v1.
#[derive(Debug)]
struct AnyClient;

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256, SignatureScheme::RSA_PSS_SHA256]
    }
}
