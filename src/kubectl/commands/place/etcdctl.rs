//! Reaches any etcd as etcdctl does, by its flags and its `ETCDCTL_*` variables.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use etcd_operator_core::etcd::EtcdFailure;
use etcd_operator_etcd::{Keys, Route, TlsConfig};

use crate::{args::keys::EtcdArgs, connect::quote, failure::Failure, progress};

/// An etcd that no EtcdCluster stands for.
pub(in crate::commands) struct Etcdctl {
    /// The flags, with the variables where a flag is absent.
    all: EtcdArgs,
    /// The flags for a printed command, each after a space. They have the variables too, but never the password.
    pub(super) flags: String,
}

impl EtcdArgs {
    /// Whether it says where etcd is, or how to connect to it.
    pub(in crate::commands) fn is_given(&self) -> bool {
        !self.endpoints.is_empty() || self.has_tls() || self.user.is_some()
    }

    fn has_tls(&self) -> bool {
        self.cacert.is_some()
            || self.cert.is_some()
            || self.insecure_transport == Some(false)
            || self.insecure_skip_tls_verify == Some(true)
    }
}

impl Etcdctl {
    /// None if neither a flag nor a variable is set.
    pub(super) fn find(given: &EtcdArgs) -> Option<Self> {
        let variable =
            |name: &str| env::var(format!("ETCDCTL_{name}")).ok().filter(|value| !value.is_empty());
        let file =
            |flag: &Option<PathBuf>, name: &str| flag.clone().or_else(|| variable(name).map(PathBuf::from));
        let listed = variable("ENDPOINTS").map(|all| Vec::from_iter(all.split(',').map(str::to_owned)));
        let is_true = |value: String| ["1", "t", "true"].contains(&&*value.to_lowercase());
        let all = EtcdArgs {
            endpoints: listed
                .filter(|_| given.endpoints.is_empty())
                .unwrap_or_else(|| given.endpoints.clone()),
            cacert: file(&given.cacert, "CACERT"),
            cert: file(&given.cert, "CERT"),
            key: file(&given.key, "KEY"),
            insecure_transport: given.insecure_transport.or(variable("INSECURE_TRANSPORT").map(is_true)),
            insecure_skip_tls_verify: given
                .insecure_skip_tls_verify
                .or(variable("INSECURE_SKIP_TLS_VERIFY").map(is_true)),
            user: given.user.clone().or_else(|| variable("USER")),
            password: given.password.clone().or_else(|| variable("PASSWORD")),
            ..EtcdArgs::default()
        };
        let show = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            ("endpoints", Some(all.endpoints.join(",")).filter(|all| !all.is_empty())),
            ("cacert", show(&all.cacert)),
            ("cert", show(&all.cert)),
            ("key", show(&all.key)),
            ("insecure-transport", all.insecure_transport.map(|is_set| is_set.to_string())),
            ("insecure-skip-tls-verify", all.insecure_skip_tls_verify.map(|is_set| is_set.to_string())),
            ("user", all.user.as_ref().map(|user| split_user(user, all.password.as_deref()).0.to_owned())),
        ];
        let flags =
            flags.iter().filter_map(|(flag, value)| Some(format!(" --{flag}={}", quote(value.as_ref()?))));
        all.is_given().then(|| Self { flags: flags.collect(), all })
    }

    fn list_urls(&self) -> Vec<String> {
        let listed =
            self.all.endpoints.iter().map(|endpoint| endpoint.trim()).filter(|endpoint| !endpoint.is_empty());
        let scheme = if self.all.has_tls() { "https" } else { "http" };
        let complete = |endpoint: &str| match endpoint.contains("://")
            || endpoint.starts_with("unix:")
            || endpoint.starts_with("unixs:")
        {
            true => endpoint.to_owned(),
            false => format!("{scheme}://{endpoint}"),
        };
        listed.chain(self.all.endpoints.is_empty().then_some("127.0.0.1:2379")).map(complete).collect()
    }

    pub(super) fn name(&self) -> String {
        format!("the etcd at {}", self.list_urls().join(","))
    }

    pub(in crate::commands) fn has_only_tls(&self) -> bool {
        self.list_urls().iter().all(|url| !url.starts_with("http:"))
    }

    pub(super) async fn connect(&self) -> Result<Keys, Failure> {
        let (urls, user) = (self.list_urls(), self.read_login()?);
        let tls = urls
            .iter()
            .any(|url| url.starts_with("https:") || url.starts_with("unixs:"))
            .then(|| self.read_certificates())
            .transpose()?;
        let routes = urls.iter().map(|url| Route::of_url(url, tls.as_ref())).collect::<Result<Vec<_>, _>>();
        let routes = routes.map_err(|failure| {
            let flags = [("ca.crt", "--cacert"), ("tls.crt", "--cert"), ("tls.key", "--key")];
            Failure::refused(
                flags.iter().fold(failure.to_string(), |text, (file, flag)| text.replace(file, flag)),
            )
        })?;
        progress::show(format!("connecting to {}", self.name()));
        Keys::connect(&routes, user.as_ref()).await.map_err(|failure| {
            let advice = match &failure {
                EtcdFailure::Auth(..) => ". It needs a user with the role root",
                _ if tls.is_none() => ". If it has TLS, add --cacert, --cert and --key",
                _ => "",
            };
            // Nothing was sent that etcd could have applied.
            let why = if let EtcdFailure::Ambiguous(why) = failure { why } else { failure.to_string() };
            let why = why.replace("ca.crt", "--cacert").replace("tls.crt", "the member's --cert-file");
            Failure::refused(format!("cannot use {}: {why}{advice}", self.name()))
        })
    }

    fn read_certificates(&self) -> Result<TlsConfig, Failure> {
        let read = |path: &Path| {
            fs::read(path)
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                .map_err(Failure::file(path))
        };
        let identity = match (&self.all.cert, &self.all.key) {
            (Some(certificate), Some(key)) => Some((read(certificate)?, read(key)?)),
            (None, None) => None,
            _ => return Err(Failure::refused("--cert and --key need each other")),
        };
        match &self.all.cacert {
            _ if self.all.insecure_skip_tls_verify == Some(true) => {
                Ok(TlsConfig::unverified(identity.as_ref()))
            }
            Some(ca) => Ok(TlsConfig::new(&read(ca)?, identity.as_ref())),
            None => Ok(TlsConfig::new(&read_system_cas()?, identity.as_ref())),
        }
    }

    fn read_login(&self) -> Result<Option<(String, String)>, Failure> {
        let Some(user) = &self.all.user else { return Ok(None) };
        let ((name, password), terminal) =
            (split_user(user, self.all.password.as_deref()), console::Term::stderr());
        let password = match password {
            Some(password) => password.to_owned(),
            None if terminal.is_term() => progress::suspend(|| {
                terminal.write_str("Password: ").and_then(|()| terminal.read_secure_line())
            })?,
            None => {
                return Err(Failure::refused(
                    "--user has no password. Set ETCDCTL_PASSWORD, or add --password",
                ));
            }
        };
        Ok(Some((name.to_owned(), password)))
    }
}

/// As PEM.
fn read_system_cas() -> Result<String, Failure> {
    let found = rustls_native_certs::load_native_certs().certs;
    if found.is_empty() {
        return Err(Failure::refused("this system trusts no CA. Name the file of etcd's CA with --cacert"));
    }
    Ok(found.iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", der.to_vec()))).collect())
}

/// Beside a `password`, a colon is a part of the name.
fn split_user<'a>(user: &'a str, password: Option<&'a str>) -> (&'a str, Option<&'a str>) {
    let inline = user.split_once(':').filter(|_| password.is_none());
    inline.map_or((user, password), |(name, password)| (name, Some(password)))
}
