//! Hands the kubeconfig files to kube.
//!
//! kube's own file reader fails on a missing file in KUBECONFIG, on an empty field and on a repeated key. Its syntax errors
//! quote the lines around them, which may hold a token.

use std::{
    env, fs, io,
    path::{self, Path, PathBuf},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use kube::{
    Config,
    config::{AuthInfo, Kubeconfig},
};
use serde_json::{Value, json};

use super::ApiServer;
use crate::client::error::ConfigError;

/// The files that were searched, and their merged content.
pub(super) struct Kubeconfigs {
    searched: Vec<PathBuf>,
    merged: Kubeconfig,
    users: Vec<UserEntry>,
    faults: Vec<Fault>,
}

/// An entry that cannot be decoded. It matters only if it is selected.
struct Fault {
    /// `clusters`, `contexts` or `users`.
    list: &'static str,
    name: String,
    message: String,
}

/// A user, and the file that defines it.
#[derive(Clone)]
pub(super) struct UserEntry {
    pub(super) name: String,
    pub(super) file: PathBuf,
}

impl Kubeconfigs {
    /// A named file must exist. Missing files in KUBECONFIG are skipped.
    pub(super) fn load(named: Option<&Path>) -> Result<Self, ConfigError> {
        let searched = match (named, env::var_os("KUBECONFIG").filter(|list| !list.is_empty())) {
            (Some(file), _) => vec![file.to_owned()],
            (None, Some(list)) => env::split_paths(&list).filter(|p| !p.as_os_str().is_empty()).collect(),
            (None, None) => home_file().into_iter().collect(),
        };
        let (mut merged, mut users, mut faults) = (Kubeconfig::default(), Vec::new(), Vec::new());
        for file in &searched {
            let place = format!("kubeconfig {}", file.display());
            let next = match read(file, &mut faults) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && named.is_none() => continue,
                next => next.map_err(ConfigError::of(&place))?,
            };
            let names = next.auth_infos.iter().map(|user| user.name.clone());
            users.extend(names.map(|name| UserEntry { name, file: file.clone() }));
            merged = merged.merge(next).map_err(ConfigError::of(&place))?;
        }
        Ok(Self { searched, merged, users, faults })
    }

    pub(super) fn current_context(&self) -> Option<&str> {
        self.merged.current_context.as_deref()
    }

    pub(super) fn no_context_error(&self) -> ConfigError {
        ConfigError(match self.searched.iter().any(|file| file.exists()) {
            true => format!("no current-context is set in {}", self.file_names()),
            false => format!("there is no kubeconfig at {}, and this is not a Pod", self.file_names()),
        })
    }

    fn file_names(&self) -> String {
        self.searched.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
    }

    fn check(&self, list: &str, name: &str) -> Result<(), ConfigError> {
        let fault = self.faults.iter().find(|fault| fault.list == list && fault.name == name);
        fault.map_or(Ok(()), |fault| Err(ConfigError(fault.message.clone())))
    }

    pub(super) fn select(&self, name: &str) -> Result<ApiServer, ConfigError> {
        self.check("contexts", name)?;
        let context = self.merged.contexts.iter().find(|context| context.name == name);
        let Some(context) = context.and_then(|named| named.context.as_ref()) else {
            return Err(ConfigError(format!("there is no context {name:?} in {}", self.file_names())));
        };
        self.check("clusters", &context.cluster)?;
        context.user.iter().try_for_each(|user| self.check("users", user))?;
        let mut selected = Kubeconfig { current_context: Some(name.to_owned()), ..self.merged.clone() };

        // Without a proxy-url, kube parses HTTPS_PROXY, and fails on a value that Go accepts or that NO_PROXY rules out.
        let cluster = selected.clusters.iter_mut().find(|cluster| cluster.name == context.cluster);
        let unproxied = cluster.and_then(|named| named.cluster.as_mut()).filter(|it| it.proxy_url.is_none());
        let has_placeholder =
            unproxied.map(|cluster| cluster.proxy_url.insert("placeholder".into())).is_some();
        let mut config = Config::try_from(selected).map_err(ConfigError::of(format!("context {name:?}")))?;
        if has_placeholder {
            config.proxy_url = None;
            if let Some(cluster) = config.auth_info.exec.as_mut().and_then(|exec| exec.cluster.as_mut()) {
                cluster.proxy_url = None;
            }
        }
        Ok(ApiServer {
            config,
            context: Some(name.to_owned()),
            proxy_variables: true,
            namespace: context.namespace.clone(),
            user_entry: self.users.iter().find(|user| Some(&user.name) == context.user.as_ref()).cloned(),
        })
    }
}

impl UserEntry {
    /// The user as the file has it now. None if the file cannot be read again, as a pipe cannot.
    pub(super) fn reread(&self) -> Option<AuthInfo> {
        let kubeconfig = self.file.is_file().then(|| read(&self.file, &mut Vec::new()))?.ok()?;
        kubeconfig.auth_infos.into_iter().find(|user| user.name == self.name)?.auth_info
    }
}

/// `~/.kube/config`. On Windows kubectl takes the first of three homes that has the file.
fn home_file() -> Option<PathBuf> {
    let file = |home: PathBuf| home.join(".kube").join("config");
    let text = |name| env::var(name).unwrap_or_default();
    let windows = [text("HOME"), text("HOMEDRIVE") + &text("HOMEPATH")];
    let preferred = windows.into_iter().filter(|home| cfg!(windows) && !home.is_empty());
    preferred.map(|home| file(home.into())).find(|file| file.exists()).or_else(|| env::home_dir().map(file))
}

fn read(file: &Path, faults: &mut Vec<Fault>) -> io::Result<Kubeconfig> {
    let absolute = path::absolute(file)?;
    let mut merged = Kubeconfig::default();
    for mut document in parse_documents(&fs::read(file)?)?.into_iter().filter(|document| !document.is_null())
    {
        normalise(&mut document, absolute.parent().unwrap_or(&absolute));
        for list in ["clusters", "contexts", "users"] {
            let Some(entries) = document.get_mut(list).and_then(Value::as_array_mut) else { continue };
            entries.retain(|entry| {
                let Err(error) = decode(json!({list: [entry]})) else { return true };
                let name = entry["name"].as_str().unwrap_or_default().to_owned();
                let message = format!("kubeconfig {}: {name:?} in {list}: {error}", file.display());
                faults.push(Fault { list, name, message });
                false
            });
        }
        merged = merged.merge(decode(document)?).map_err(io::Error::other)?;
    }
    Ok(merged)
}

fn decode(document: Value) -> io::Result<Kubeconfig> {
    serde_json::from_value(document).map_err(|error| match error.to_string().rsplit_once(", expected ") {
        // The first part quotes the value, which may be a token.
        Some((_, expected)) => io::Error::other(format!("a field has the wrong type: expected {expected}")),
        None => io::Error::other(error),
    })
}

/// The YAML or JSON documents in a text. It may be UTF-16, which PowerShell's `>` writes.
pub(super) fn parse_documents(bytes: &[u8]) -> io::Result<Vec<Value>> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    };
    if let Ok(json) = serde_json::from_str(&text) {
        return Ok(vec![json]);
    }
    let options = serde_saphyr::options! {
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        with_snippet: false,
        // The default refuses a kubeconfig with 12,000 contexts. The limits on aliases stay.
        budget: serde_saphyr::budget! { max_nodes: usize::MAX, max_events: usize::MAX },
    };
    serde_saphyr::from_multiple_with_options(&text, options)
        .map_err(|error| io::Error::other(error.to_string()))
}

/// Rewrites what kubectl accepts into what kube accepts. Relative paths start at `directory`.
fn normalise(value: &mut Value, directory: &Path) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| normalise(item, directory)),
        // No field is a number.
        Value::Number(number) => *value = Value::String(number.to_string()),
        Value::Object(fields) => {
            // To Go, null and "" are the same as an absent field. kube needs every `name` and `value`.
            fields.retain(|key, value| !value.is_null() && (value != "" || key == "name" || key == "value"));
            for (key, value) in fields {
                match (key.as_str(), value) {
                    (key, Value::String(text)) => normalise_text(key, text, directory),
                    // Only an exec plugin reads an extension, and gets it as it was written.
                    ("extensions", Value::Array(all)) => {
                        all.retain(|one| one["name"].is_string() && !one["extension"].is_null());
                    }
                    (key, value) => {
                        normalise(value, directory);
                        // `kubectl config set-context` can leave a context without a cluster.
                        if let ("context", Value::Object(context)) = (key, value) {
                            context.entry("cluster").or_insert("".into());
                        }
                    }
                }
            }
        }
        _ => {}
    }
}

fn normalise_text(key: &str, text: &mut String, directory: &Path) {
    let resolved = || directory.join(&*text).to_string_lossy().into_owned();
    match key {
        "certificate-authority" | "client-certificate" | "client-key" | "tokenFile" => *text = resolved(),
        // A bare name is looked up in PATH.
        "command" if text.contains(path::is_separator) => *text = resolved(),
        "server" if !text.contains("://") => text.insert_str(0, "http://"),
        // Base64 may have line breaks.
        _ if key.ends_with("-data") => text.retain(|c| !c.is_whitespace()),
        _ => {}
    }
}

/// The content of a field that is given as base64 or as a file.
pub(super) fn read_field(data: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>, ConfigError> {
    match (data, file) {
        (Some(data), _) => {
            BASE64_STANDARD.decode(data).map(Some).map_err(|_| ConfigError("it is not base64".into()))
        }
        (None, Some(file)) => fs::read(file).map(Some).map_err(ConfigError::of(file)),
        (None, None) => Ok(None),
    }
}
