//! Authenticates requests with the credentials that kube gets, and logs in again after a 401.
//!
//! Without that, a revoked token or an expired certificate from an exec plugin would fail until the process ends.

use std::{
    env, fs,
    io::{self, IsTerminal as _},
    sync::Arc,
    time::{Duration, Instant},
};

use etcd_operator_pki as pki;
use futures::future::{self, BoxFuture, TryFutureExt as _};
use http::{HeaderValue, Request, Response, StatusCode, header::AUTHORIZATION};
use hyper::body::Incoming;
use k8s_openapi::jiff::Timestamp;
use kube::{
    Config,
    client::{AuthError, Body, ConfigExt as _, middleware::AuthLayer},
    config::{AuthInfo, ExecConfig, ExecInteractiveMode},
};
use rustls::client::ResolvesClientCert;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::sync::Mutex;
use tower::{BoxError, Layer as _, ServiceExt as _, service_fn};

use super::{
    ApiServer,
    kubeconfig::read_field,
    oidc,
    transport::{self, Pool},
};
use crate::client::error::ConfigError;

/// How long requests share an Authorization header. In the last minute of a token, kube runs the exec plugin each time that
/// it is asked for the header.
const HEADER_LIFETIME: Duration = Duration::from_secs(1);

/// The requests of one client.
pub(super) struct Session {
    server: ApiServer,
    login: Arc<Mutex<Login>>,
}

/// One set of credentials, with the connections that present its client certificate.
struct Login {
    pool: Pool,
    auth_layer: Option<AuthLayer>,
    header: Option<HeaderValue>,
    header_time: Option<Instant>,
    /// None if the login lasts until the API server refuses it.
    expires: Option<Timestamp>,
}

impl Session {
    pub(super) async fn start(server: ApiServer) -> Result<Self, ConfigError> {
        let login = Arc::new(Mutex::new(Login::new(&server).await?));
        Ok(Self { server, login })
    }

    pub(super) async fn send(
        self: Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, BoxError> {
        let mut login = self.login.clone().lock_owned().await;
        if login.header_time.is_none_or(|time| time.elapsed() >= HEADER_LIFETIME) {
            // A task of its own: a request that times out must not drop tokens that the issuer has already rotated.
            let session = self.clone();
            login = tokio::spawn(async move { login.renew(&session.server).await.map(|()| login) }).await??;
        }
        let (pool, header_time) = (login.pool.clone(), login.header_time);
        request.headers_mut().extend(login.header.clone().map(|header| (AUTHORIZATION, header)));
        drop(login);

        let response = pool.request(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && let Ok(mut login) = self.login.try_lock()
            && login.header_time == header_time
        {
            login.expire();
        }
        Ok(response)
    }
}

impl Login {
    async fn new(server: &ApiServer) -> Result<Self, ConfigError> {
        let mut config = server.config.clone();
        let user = &mut config.auth_info;
        // kubectl sends no credentials without TLS.
        if server.config.cluster_url.scheme_str() != Some("https") {
            *user = AuthInfo::default();
        }
        prefer_token_file(user);
        let mut expires = None;
        if let Some(provider) = user.auth_provider.take_if(|provider| provider.name == "oidc")
            && user.token.is_none()
            && user.token_file.is_none()
        {
            let token = oidc::id_token(provider.config, server.user_entry.as_ref()).await;
            let token = token.map_err(ConfigError::of("auth-provider oidc"))?;
            expires = oidc::refresh_time(&token);
            user.token = Some(token.into());
        }
        // kube panics on a token that is no valid header, such as one that ends with a line break.
        user.token = user.token.take().map(|token| token.expose_secret().trim().into());
        if exposed(&user.token).is_some_and(|token| HeaderValue::try_from(token).is_err()) {
            return Err(ConfigError("the token has a control character".into()));
        }
        let certificate = client_certificate(user).map_err(ConfigError::of("the client certificate"))?;
        // As in kubectl, a client certificate beats the exec plugin.
        user.exec = user.exec.take().filter(|_| certificate.is_none()).map(prepare_plugin);

        let credentials = tokio::task::spawn_blocking(move || get_credentials(config)).await;
        let credentials = credentials.map_err(|_| ConfigError("the token is not a valid header".into()))?;
        let (auth_layer, from_plugin) = credentials.map_err(|error| describe(&error, &server.config))?;
        let expires = expires.or_else(|| renewal_time(from_plugin.as_ref()?));
        let proxy = transport::choose_proxy(&server.config, server.proxy_variables)?;
        let pool = transport::pool(&server.config, proxy, certificate.or(from_plugin))?;
        Ok(Self { pool, auth_layer, header: None, header_time: None, expires })
    }

    /// Makes the next request log in again.
    fn expire(&mut self) {
        (self.expires, self.header_time) = (Some(Timestamp::MIN), None);
    }

    /// Logs in again if this login has expired, and asks kube for the current header.
    async fn renew(&mut self, server: &ApiServer) -> Result<(), ConfigError> {
        if self.expires.is_some_and(|end| end <= Timestamp::now()) {
            *self = Self::new(server).await?;
        }
        if let Some(auth_layer) = &self.auth_layer {
            let answer = ask_for_header(auth_layer).await;
            if answer.is_err() {
                self.expire();
            }
            self.header = answer.map_err(|error| describe(&*error, &server.config))?;
        }
        self.header_time = Some(Instant::now());
        Ok(())
    }
}

/// The Authorization header that kube would add to a request now.
fn ask_for_header(auth_layer: &AuthLayer) -> BoxFuture<'static, Result<Option<HeaderValue>, BoxError>> {
    let read_header = service_fn(|request: Request<Body>| {
        future::ok::<_, BoxError>(Response::new(request.headers().get(AUTHORIZATION).cloned()))
    });
    Box::pin(auth_layer.layer(read_header).oneshot(Request::new(Body::empty())).map_ok(Response::into_body))
}

type ClientCertificate = Arc<dyn ResolvesClientCert>;

/// kube's source of tokens, or else the certificate of the exec plugin. Blocks while the plugin runs.
fn get_credentials(mut config: Config) -> kube::Result<(Option<AuthLayer>, Option<ClientCertificate>)> {
    let auth_layer = config.auth_layer()?;
    if auth_layer.is_some() || config.auth_info.exec.is_none() {
        return Ok((auth_layer, None));
    }
    // kube gives out the certificate only within a TLS configuration, whose CAs do not matter here.
    config.root_cert = Some(Vec::new());
    Ok((None, Some(config.rustls_client_config()?.client_auth_cert_resolver)))
}

/// Shortly before an exec plugin's certificate expires. kube never renews it, and Pinniped's lasts five minutes.
fn renewal_time(certificate: &ClientCertificate) -> Option<Timestamp> {
    let presented = certificate.resolve(&[], &[])?;
    let (_, leaf) = x509_parser::parse_x509_certificate(presented.cert.first()?).ok()?;
    Timestamp::from_second(leaf.validity().not_after.timestamp()).ok()?.checked_sub(2 * HEADER_LIFETIME).ok()
}

/// As in kubectl, `tokenFile` beats `token`. kube reloads the file, but cannot use one that ends with a line break.
fn prefer_token_file(user: &mut AuthInfo) {
    if let Some(token) = user.token_file.as_ref().and_then(|file| fs::read_to_string(file).ok()) {
        user.token = (token.trim() != token).then(|| token.into());
    }
}

/// The kubeconfig's client certificate. kube refuses X.509 v1, which `openssl x509 -req` signs.
fn client_certificate(user: &AuthInfo) -> Result<Option<ClientCertificate>, ConfigError> {
    let certificate =
        read_field(user.client_certificate_data.as_deref(), user.client_certificate.as_deref())?;
    let Some(certificate) = certificate else { return Ok(None) };
    let key = read_field(exposed(&user.client_key_data), user.client_key.as_deref())?;
    let key = key.ok_or_else(|| ConfigError("it has no client-key".into()))?;
    // Only the signer is kept, so any certificate does for the CA.
    let tls = pki::client_config(&certificate, Some((&certificate, &key))).map_err(ConfigError)?;
    Ok(Some(tls.client_auth_cert_resolver))
}

fn prepare_plugin(mut plugin: ExecConfig) -> ExecConfig {
    // kube never looks for a terminal. In the mode Never it hides stderr, where plugins print their login instructions.
    let has_terminal = io::stdin().is_terminal() || io::stderr().is_terminal();
    plugin.interactive_mode =
        Some(if has_terminal { ExecInteractiveMode::IfAvailable } else { ExecInteractiveMode::Never });
    if cfg!(windows) {
        plugin.command = plugin.command.map(|name| find_by_pathext(&name).unwrap_or(name));
    }
    plugin
}

/// Go tries each extension in PATHEXT, such as `.cmd`. Rust tries only `.exe`.
fn find_by_pathext(name: &str) -> Option<String> {
    let (path, extensions) = (env::var_os("PATH")?, env::var("PATHEXT").ok()?);
    let directories = env::split_paths(&path).filter(|directory| directory.is_absolute());
    let mut candidates = directories.flat_map(|directory| {
        extensions.split_terminator(';').map(move |extension| directory.join(format!("{name}{extension}")))
    });
    candidates.find(|file| file.is_file())?.into_os_string().into_string().ok()
}

/// kube's message, unless that quotes the exec plugin's output or environment, which hold secrets.
fn describe(error: &(dyn std::error::Error + 'static), config: &Config) -> ConfigError {
    let plugin = config.auth_info.exec.clone().unwrap_or_default();
    let name = plugin.command.unwrap_or_else(|| "of the auth-provider".to_owned());
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    let (failure, detail) = match causes.find_map(|cause| cause.downcast_ref()) {
        Some(AuthError::AuthExecStart(cause)) => {
            (format!("cannot be started: {cause}"), plugin.install_hint.unwrap_or_default())
        }
        Some(AuthError::AuthExecRun { out, .. }) => {
            (format!("failed with {}", out.status), String::from_utf8_lossy(&out.stderr).into_owned())
        }
        Some(AuthError::AuthExecParse(_)) => ("printed no ExecCredential".to_owned(), String::new()),
        _ => return ConfigError(error.to_string()),
    };
    ConfigError(match detail.trim() {
        "" => format!("exec plugin {name} {failure}"),
        detail => format!("exec plugin {name} {failure}. {detail}"),
    })
}

fn exposed(secret: &Option<SecretString>) -> Option<&str> {
    secret.as_ref().map(|secret| secret.expose_secret())
}
