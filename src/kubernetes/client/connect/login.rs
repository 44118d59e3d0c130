//! Authenticates requests, and logs in again when the credentials expire or get a 401.

mod exec;

use std::{fs, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use etcd_operator_pki as pki;
use http::{HeaderValue, Request, Response, StatusCode, header::AUTHORIZATION};
use hyper::body::Incoming;
use k8s_openapi::jiff::Timestamp;
use kube::{client::Body, config::AuthInfo};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::sync::Mutex;
use tower::BoxError;

use super::{
    ApiServer,
    kubeconfig::read_field,
    oidc,
    transport::{self, Pool},
};
use crate::client::error::ConfigError;

/// How often the files with a token or a certificate are read again. client-go's period for tokens.
const REREAD: Duration = Duration::from_secs(60);

/// A client certificate and its key, in PEM.
type KeyPair = (Vec<u8>, Vec<u8>);

#[derive(Clone, Default)]
pub(super) struct Credentials {
    pub(super) header: Option<HeaderValue>,
    pub(super) certificate: Option<KeyPair>,
    /// None if they last until the API server refuses them.
    pub(super) expires: Option<Timestamp>,
}

/// The requests of one client.
pub(super) struct Session {
    server: ApiServer,
    /// The credentials, and the connections that present their certificate.
    login: Arc<Mutex<(Credentials, Pool)>>,
}

impl Session {
    pub(super) async fn start(server: ApiServer) -> Result<Self, ConfigError> {
        let credentials = log_in(&server, None).await?;
        let pool = open_pool(&server, &credentials)?;
        Ok(Self { server, login: Arc::new(Mutex::new((credentials, pool))) })
    }

    pub(super) async fn send(
        self: Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, BoxError> {
        let mut login = self.login.clone().lock_owned().await;
        if login.0.expires.is_some_and(|end| end <= Timestamp::now()) {
            // A task of its own: a request that times out must not drop tokens that the issuer has already rotated.
            let session = self.clone();
            login = tokio::spawn(async move { session.renew(&mut login).await.map(|()| login) }).await??;
        }
        let (header, pool) = (login.0.header.clone(), login.1.clone());
        drop(login);
        request.headers_mut().extend(header.clone().map(|header| (AUTHORIZATION, header)));

        let response = pool.request(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && let Ok(mut login) = self.login.try_lock()
            && login.0.header == header
        {
            login.0.expires = Some(Timestamp::MIN);
        }
        Ok(response)
    }

    async fn renew(&self, (credentials, pool): &mut (Credentials, Pool)) -> Result<(), ConfigError> {
        let renewed = log_in(&self.server, Some(credentials)).await?;
        if renewed.certificate != credentials.certificate {
            *pool = open_pool(&self.server, &renewed)?;
        }
        *credentials = renewed;
        Ok(())
    }
}

/// kube refuses a client certificate in X.509 v1, which `openssl x509 -req` signs.
fn open_pool(server: &ApiServer, credentials: &Credentials) -> Result<Pool, ConfigError> {
    // Only the signer is kept, so any certificate does for the CA.
    let tls =
        credentials.certificate.as_ref().map(|(chain, key)| pki::client_config(chain, Some((chain, key))));
    let tls = tls.transpose().map_err(|why| ConfigError(format!("the client certificate: {why}")))?;
    let proxy = transport::choose_proxy(&server.config, server.proxy_variables)?;
    transport::pool(&server.config, proxy, tls.map(|tls| tls.client_auth_cert_resolver))
}

/// As in kubectl, a token or password beats the auth-provider, and those or a certificate beat the exec plugin. No credentials
/// are sent without TLS.
async fn log_in(server: &ApiServer, previous: Option<&Credentials>) -> Result<Credentials, ConfigError> {
    if server.config.cluster_url.scheme_str() != Some("https") {
        return Ok(Credentials::default());
    }
    let user = &server.config.auth_info;
    // A file that is being replaced may be missing for a moment.
    let mut credentials = read_credentials(user).or_else(|error| previous.cloned().ok_or(error))?;
    credentials.expires = Some(Timestamp::now() + REREAD);
    match (&user.auth_provider, &user.exec) {
        _ if credentials.header.is_some() => {}
        (Some(provider), _) if provider.name == "oidc" => {
            let token = oidc::id_token(provider.config.clone(), server.user_entry.as_ref()).await;
            let token = token.map_err(ConfigError::of("auth-provider oidc"))?;
            (credentials.header, credentials.expires) = (Some(bearer(&token)?), oidc::refresh_time(&token));
        }
        (None, Some(plugin)) if credentials.certificate.is_none() => return exec::run(plugin).await,
        _ => {}
    }
    Ok(credentials)
}

/// The credentials in the kubeconfig, and in the files that it names.
fn read_credentials(user: &AuthInfo) -> Result<Credentials, ConfigError> {
    let from_file = user.token_file.as_ref().map(|file| match fs::read_to_string(file) {
        Ok(token) if token.trim().is_empty() => Err(ConfigError(format!("tokenFile {file} is empty"))),
        read => read.map_err(ConfigError::of(format!("tokenFile {file}"))),
    });
    let header = match (from_file, exposed(&user.token), &user.username) {
        (Some(Ok(token)), ..) => Some(bearer(&token)?),
        (_, Some(token), _) => Some(bearer(token)?),
        (Some(Err(error)), ..) => return Err(error),
        (None, None, Some(name)) => {
            let pair = format!("{name}:{}", exposed(&user.password).unwrap_or_default());
            Some(authorization("Basic", &BASE64_STANDARD.encode(pair))?)
        }
        (None, None, None) => None,
    };
    let certificate = read_certificate(user).map_err(ConfigError::of("the client certificate"))?;
    Ok(Credentials { header, certificate, expires: None })
}

fn read_certificate(user: &AuthInfo) -> Result<Option<KeyPair>, ConfigError> {
    let chain = read_field(user.client_certificate_data.as_deref(), user.client_certificate.as_deref())?;
    let Some(chain) = chain else { return Ok(None) };
    let key = read_field(exposed(&user.client_key_data), user.client_key.as_deref())?;
    Ok(Some((chain, key.ok_or_else(|| ConfigError("it has no client-key".into()))?)))
}

pub(super) fn bearer(token: &str) -> Result<HeaderValue, ConfigError> {
    authorization("Bearer", token.trim())
}

fn authorization(scheme: &str, secret: &str) -> Result<HeaderValue, ConfigError> {
    let header = HeaderValue::try_from(format!("{scheme} {secret}"));
    let mut header = header.map_err(|_| ConfigError("the token has a control character".into()))?;
    header.set_sensitive(true);
    Ok(header)
}

fn exposed(secret: &Option<SecretString>) -> Option<&str> {
    secret.as_ref().map(|secret| secret.expose_secret())
}
