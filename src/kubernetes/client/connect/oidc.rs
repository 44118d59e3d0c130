//! The auth-provider `oidc`: refreshes an expired ID token, and saves the new tokens to the kubeconfig.
//!
//! kube's refresher does not save them. Issuers such as Dex accept a refresh token only once, so it would log the user out
//! of kubectl. It also lacks `idp-certificate-authority`, proxies, and clients without a secret.

use std::{collections::HashMap, fs, io, time::Duration};

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Limited};
use k8s_openapi::jiff::Timestamp;
use kube::Config;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;
use tokio::sync::Mutex;
use tower::BoxError;

use super::{
    kubeconfig::{UserEntry, parse_documents, read_field},
    transport,
};
use crate::client::error::{ConfigError, chain};

/// A token is refreshed this long before it expires. client-go's margin.
const MARGIN_SECONDS: f64 = 10.0;
/// For one request to the issuer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The limit of Go's OAuth library.
const MAX_BODY: usize = 1 << 20;
/// kubectl holds a kubeconfig's lock for one write. 100 attempts, 20 ms apart, outlast that.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Keeps two clients of this process from spending the same refresh token.
static REFRESHING: Mutex<()> = Mutex::const_new(());

type Settings = HashMap<String, String>;

/// An ID token that has not expired.
pub(super) async fn id_token(settings: Settings, user: Option<&UserEntry>) -> Result<String, ConfigError> {
    let _guard = REFRESHING.lock().await;
    // kubectl may have spent the refresh token since this process started.
    let settings = user.and_then(|user| user.reread()?.auth_provider).map_or(settings, |saved| saved.config);
    if let Some(token) = settings.get("id-token")
        && refresh_time(token).is_none_or(|time| Timestamp::now() < time)
    {
        return Ok(token.clone());
    }
    let answer = refresh(&settings).await?;
    let field = |key: &str| answer[key].as_str().filter(|text| !text.is_empty());
    let new = [("id-token", field("id_token")), ("refresh-token", field("refresh_token"))];
    let new: Vec<_> = new.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    if let Some(user) = user {
        save(user, &new).await.map_err(ConfigError::of("the new tokens cannot be saved"))?;
    }
    let missing =
        || ConfigError("the issuer returned no id_token. Log in again, with the scope openid".into());
    field("id_token").map(str::to_owned).ok_or_else(missing)
}

/// None if the token has no `exp` claim. The API server then decides.
pub(super) fn refresh_time(token: &str) -> Option<Timestamp> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    Timestamp::from_second((claims["exp"].as_f64()? - MARGIN_SECONDS) as i64).ok()
}

/// The token endpoint's answer.
async fn refresh(settings: &Settings) -> Result<Value, ConfigError> {
    let get = |key: &str| settings.get(key).map(String::as_str);
    let need = |key: &str| {
        get(key).ok_or_else(|| {
            ConfigError(format!("there is no valid id-token, and no {key} to get one. Log in again"))
        })
    };
    let (refresh_token, issuer, id) = (need("refresh-token")?, need("idp-issuer-url")?, need("client-id")?);
    let ca = read_field(get("idp-certificate-authority-data"), get("idp-certificate-authority"));
    let ca = ca.map_err(ConfigError::of("idp-certificate-authority"))?;

    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let metadata = send(Request::get(&discovery), String::new(), ca.as_deref()).await?;
    let Some(endpoint) = metadata.body()["token_endpoint"].as_str() else {
        return Err(ConfigError(format!("{discovery} answered {} and no token_endpoint", metadata.status())));
    };
    let post = || Request::post(endpoint).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let (id, secret) = (escape(id), get("client-secret").map(escape));
    let grant = format!("grant_type=refresh_token&refresh_token={}", escape(refresh_token));

    // An issuer takes the client's secret in the header or in the form, and does not say which. Go tries this order.
    let basic = BASE64_STANDARD.encode(format!("{id}:{}", secret.as_deref().unwrap_or_default()));
    let with_header = post().header(header::AUTHORIZATION, format!("Basic {basic}"));
    let mut answer = send(with_header, grant.clone(), ca.as_deref()).await?;
    if !answer.status().is_success() {
        let secret = secret.map(|secret| format!("&client_secret={secret}")).unwrap_or_default();
        answer = send(post(), format!("{grant}&client_id={id}{secret}"), ca.as_deref()).await?;
    }
    if answer.status().is_success() {
        return Ok(answer.into_body());
    }
    let why = ["error", "error_description"].into_iter().filter_map(|key| answer.body()[key].as_str());
    let why: String = why.map(|text| format!(": {text}")).collect();
    Err(ConfigError(format!(
        "{endpoint} refused the refresh-token with {}{why}. Log in again",
        answer.status()
    )))
}

/// A request to the issuer. It uses the proxy variables: a cluster's `proxy-url` applies only to its API server.
async fn send(
    request: http::request::Builder,
    body: String,
    ca: Option<&[u8]>,
) -> Result<Response<Value>, ConfigError> {
    let request = request.body(body.into_bytes().into()).map_err(ConfigError::of("the issuer's URL"))?;
    let url = request.uri().clone();
    let mut config = Config::new(url.clone());
    config.root_cert =
        ca.map(|pem| CertificateDer::pem_slice_iter(pem).flatten().map(|der| der.to_vec()).collect());
    let pool = transport::pool(&config, transport::choose_proxy(&config, true)?, None)?;
    let exchange = async {
        let (head, body) = pool.request(request).await?.into_parts();
        let bytes = Limited::new(body, MAX_BODY).collect().await?.to_bytes();
        Ok::<_, BoxError>(Response::from_parts(head, serde_json::from_slice(&bytes).unwrap_or_default()))
    };
    match tokio::time::timeout(TIMEOUT, exchange).await {
        Ok(answer) => answer.map_err(|error| ConfigError(format!("{url}: {}", chain(&*error)))),
        Err(_) => Err(ConfigError(format!("{url} did not answer within {TIMEOUT:?}"))),
    }
}

/// Sets these keys of the user's auth-provider, under kubectl's lock.
async fn save(user: &UserEntry, values: &[(&str, &str)]) -> Result<(), ConfigError> {
    let lock = user.file.with_added_extension("lock");
    let mut attempts = 1;
    while let Err(error) = fs::File::create_new(&lock) {
        if error.kind() != io::ErrorKind::AlreadyExists || attempts == LOCK_ATTEMPTS {
            return Err(ConfigError(format!("{}: {error}", lock.display())));
        }
        attempts += 1;
        tokio::time::sleep(LOCK_RETRY_DELAY).await;
    }
    let written = rewrite(user, values).map_err(ConfigError::of(user.file.display()));
    fs::remove_file(&lock).map_err(ConfigError::of(lock.display()))?;
    written
}

/// In place, as kubectl does it, so that links, owner and mode stay.
fn rewrite(user: &UserEntry, values: &[(&str, &str)]) -> io::Result<()> {
    let mut documents = parse_documents(&fs::read(&user.file)?)?;
    let users = documents.iter_mut().filter_map(|document| document.get_mut("users")?.as_array_mut());
    let entry = users.flatten().find(|entry| entry["name"] == user.name.as_str());
    let config = entry.and_then(|entry| entry.pointer_mut("/user/auth-provider/config")?.as_object_mut());
    let Some(config) = config else { return Ok(()) };
    config.extend(values.iter().map(|&(key, value)| (key.to_owned(), value.into())));
    let texts: Result<Vec<_>, _> = documents.iter().map(crate::client::yaml::to_string).collect();
    fs::write(&user.file, texts.map_err(io::Error::other)?.join("---\n"))
}
