//! Turns an endpoint, a bucket, a region and a key, as users type them, into URLs.

use std::net::Ipv6Addr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::{Host, Url};

use crate::failure::Failure;

/// What S3 escapes in a path. A signature is valid only if the store escapes the same.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Where one object is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Address {
    /// `s3://bucket/key`, not escaped.
    pub(super) uri: String,
    /// The object's URL up to its last slash.
    pub(super) folder: String,
    /// The rest of the key, not escaped.
    pub(super) file: String,
}

/// A bucket in an object store.
pub(super) struct Target {
    pub(super) endpoint: Url,
    bucket: String,
    /// What followed the name in `bucket: name/folder`, with a slash at its end.
    folder: String,
    force_path_style: bool,
}

impl Target {
    pub(super) fn parse(endpoint: &str, bucket: &str, force_path_style: bool) -> Result<Self, Failure> {
        let typed = bucket.trim();
        let path = without_scheme(typed).unwrap_or(typed).trim_matches('/');
        let (name, folder) = path.split_once('/').unwrap_or((path, ""));
        // The colon is Ceph's, for `tenant:bucket`.
        let is_name = name.contains(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_graphic() && !"?#\\".contains(c))
            && !name.ends_with(':');
        if !is_name {
            return Err(Failure::Permanent(format!(
                "s3.bucket {bucket:?} is not the name of a bucket. Write the name alone, such as my-backups"
            )));
        }
        let folder = segments(folder)?.into_iter().map(|segment| format!("{segment}/")).collect();
        let mut endpoint = self::endpoint(endpoint, name)?;
        // The console of AWS shows URLs with the bucket in the host name.
        let host = endpoint.host_str().and_then(|host| host.strip_prefix(name)?.strip_prefix('.'));
        let host = host.filter(|host| !force_path_style && host.starts_with("s3") && is_aws(host));
        if let Some(host) = host.map(str::to_owned) {
            let _ = endpoint.set_host(Some(&host));
        }
        Ok(Self { endpoint, bucket: name.to_owned(), folder, force_path_style })
    }

    /// The region to sign for. Other stores than AWS may have names in upper case.
    pub(super) fn region(&self, typed: Option<&str>) -> String {
        let host = self.endpoint.host_str().filter(|host| is_aws(host));
        let in_host = host.and_then(|host| {
            let mut labels = host.rsplit('.').map(|label| label.trim_start_matches("s3-"));
            labels.find(|label| {
                label.matches('-').count() >= 2 && label.ends_with(|c: char| c.is_ascii_digit())
            })
        });
        match typed {
            Some(region) if host.is_some() => region.to_ascii_lowercase(),
            Some(region) => region.to_owned(),
            None => in_host.unwrap_or("us-east-1").to_owned(),
        }
    }

    /// Where `file` is stored under the prefix `key`.
    pub(super) fn destination(&self, key: &str, file: &str) -> Result<Vec<Address>, Failure> {
        let key = self.normalize(&format!("{}/{file}", key.trim_matches(char::is_control)))?;
        Ok(self.addresses(&[key]))
    }

    /// What the keys in the destination `key` begin with.
    pub(super) fn prefix(&self, key: &str) -> Result<String, Failure> {
        Ok(format!("{}{}", self.folder, self.normalize(&format!("{}/", key.trim_matches(char::is_control)))?))
    }

    /// URI and URL of the bucket, and of its name in lower case if that differs.
    pub(super) fn roots(&self) -> ((String, String), Option<(String, String)>) {
        let root = |bucket: &str| {
            let (endpoint, path) = self.root(bucket);
            (format!("s3://{bucket}"), format!("{endpoint}{}", utf8_percent_encode(&path, ESCAPED)))
        };
        let lower_case = self.bucket.to_ascii_lowercase();
        (root(&self.bucket), (lower_case != self.bucket).then(|| root(&lower_case)))
    }

    /// Where the object `key` may be. The Go operator stores under a key exactly as it was typed, so that comes first.
    pub(super) fn source(&self, key: &str) -> Result<Vec<Address>, Failure> {
        let trimmed = self.normalize(key.trim())?;
        if trimmed.is_empty() {
            return Err(Failure::Permanent(format!("s3.key {key:?} must be the exact key of an object")));
        }
        let as_stored = self.normalize(key.trim_matches(char::is_control))?;
        let mut keys = vec![key.to_owned(), as_stored, trimmed.clone()];
        keys.dedup();
        // A URL has no way to say `.`, and object_store takes no control character in a name.
        keys.retain(|key| {
            let file = key.rsplit('/').next().unwrap_or_default();
            let usable = !file.is_empty() && !file.contains(char::is_control);
            *key == trimmed || usable && key.split('/').all(|segment| segment != ".")
        });
        Ok(self.addresses(&keys))
    }

    /// The key without `s3://bucket/`, and without the empty segments that many stores refuse.
    fn normalize(&self, key: &str) -> Result<String, Failure> {
        let Some(rest) = without_scheme(key) else { return Ok(segments(key)?.join("/")) };
        match rest.split_once('/').unwrap_or((rest, "")) {
            (bucket, path) if bucket.eq_ignore_ascii_case(&self.bucket) => {
                Ok(segments(path.strip_prefix(&self.folder).unwrap_or(path))?.join("/"))
            }
            (bucket, _) => Err(Failure::Permanent(format!(
                "s3.key names the bucket {bucket:?}, but s3.bucket is {:?}. Correct one of them",
                self.bucket
            ))),
        }
    }

    /// Only old buckets have upper case in their names, so the same name in lower case is tried next.
    fn addresses(&self, keys: &[String]) -> Vec<Address> {
        let mut buckets = vec![self.bucket.clone(), self.bucket.to_ascii_lowercase()];
        buckets.dedup();
        buckets.iter().flat_map(|bucket| keys.iter().map(move |key| self.address(bucket, key))).collect()
    }

    /// The URL of a bucket, and the rest of its path, which is not escaped.
    fn root(&self, bucket: &str) -> (String, String) {
        let endpoint = self.endpoint.as_str().trim_end_matches('/');
        if self.is_virtual_host(bucket) {
            (endpoint.replacen("://", &format!("://{bucket}."), 1), String::new())
        } else {
            (endpoint.to_owned(), format!("/{bucket}"))
        }
    }

    fn address(&self, bucket: &str, key: &str) -> Address {
        let (endpoint, root) = self.root(bucket);
        let key = format!("{}{key}", self.folder);
        let path = format!("{root}/{key}");
        let (folder, file) = path.rsplit_once('/').unwrap_or_default();
        Address {
            uri: format!("s3://{bucket}/{key}"),
            folder: format!("{endpoint}{}", utf8_percent_encode(folder, ESCAPED)),
            file: file.to_owned(),
        }
    }

    /// Whether the bucket goes into the host name. The rules of the AWS SDKs, and no name is put before `localhost` or
    /// the name of a Service, where DNS has none.
    fn is_virtual_host(&self, bucket: &str) -> bool {
        let Some(Host::Domain(host)) = self.endpoint.host() else { return false };
        let is_label = |label: &str| {
            label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
                && !label.is_empty()
                && label.trim_matches('-') == label
        };
        !self.force_path_style
            && host.contains('.')
            && host.split('.').nth(2) != Some("svc")
            && (3..=63).contains(&bucket.len())
            && bucket.split('.').all(is_label)
            // A wildcard certificate covers one label.
            && (self.endpoint.scheme() == "http" || !bucket.contains('.'))
            && Host::parse(&format!("{bucket}.{host}")).is_ok()
    }
}

fn is_aws(host: &str) -> bool {
    host.ends_with(".amazonaws.com") || host.ends_with(".amazonaws.com.cn")
}

fn without_scheme(text: &str) -> Option<&str> {
    text.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("s3")).map(|(_, rest)| rest)
}

fn segments(path: &str) -> Result<Vec<&str>, Failure> {
    let all: Vec<&str> = path.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    if all.contains(&"..") {
        return Err(Failure::Permanent(format!("the S3 key {path:?} must not have \"..\" between slashes")));
    }
    Ok(all)
}

/// Without a scheme it is HTTPS, except on port 80: data never goes unencrypted on a guess.
fn endpoint(typed: &str, bucket: &str) -> Result<Url, Failure> {
    let typed = typed.trim();
    let bad = |why: &str| {
        // What comes before an @ is a password.
        let shown = typed.rsplit('@').next().unwrap_or_default();
        Failure::Permanent(format!(
            "s3.endpoint {shown:?} {why}. Write the URL of the object store, such as https://s3.example.com"
        ))
    };
    let (scheme, rest) = typed.split_once("://").unwrap_or(("", typed.trim_start_matches('/')));
    let authority = rest.split('/').next().unwrap_or_default();
    let scheme = match scheme.to_ascii_lowercase().as_str() {
        "s3" if authority == bucket => return Err(bad("names the bucket")),
        "http" => "http",
        "" | "s3" if authority.ends_with(":80") => "http",
        "" | "s3" | "https" => "https",
        _ => return Err(bad("has another scheme than http and https")),
    };
    let rest = match authority.parse::<Ipv6Addr>() {
        Ok(_) => rest.replacen(authority, &format!("[{authority}]"), 1),
        Err(_) => rest.to_owned(),
    };
    let mut url =
        Url::parse(&format!("{scheme}://{rest}")).map_err(|e| bad(&format!("is not a URL ({e})")))?;
    // Requests are signed, so a login has no use.
    let _ = (url.set_username(""), url.set_password(None));
    if url.query().is_some() || url.fragment().is_some() {
        return Err(bad("has a query or a fragment"));
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(all: Result<Vec<Address>, Failure>) -> Vec<String> {
        all.unwrap().into_iter().map(|address| format!("{}/{}", address.folder, address.file)).collect()
    }

    #[test]
    fn the_bucket_goes_into_the_host_name_only_where_dns_and_certificates_allow_it() {
        for (endpoint, bucket, url) in [
            ("https://s3.example.com", "backups", "https://backups.s3.example.com"),
            (" HTTPS://S3.Example.com:443/ \n", " backups\r\n", "https://backups.s3.example.com"),
            ("s3.example.com", "s3://backups/", "https://backups.s3.example.com"),
            ("s3://s3.example.com:9000", "backups", "https://backups.s3.example.com:9000"),
            ("s3.example.com:80", "backups", "http://backups.s3.example.com"),
            ("https://me:pw@example.com/s3/", "backups", "https://backups.example.com/s3"),
            ("https://backups.s3.amazonaws.com", "backups", "https://backups.s3.amazonaws.com"),
            ("https://backups.example.com", "backups", "https://backups.backups.example.com"),
            ("https://s3.example.com", "backups/a b", "https://backups.s3.example.com/a%20b"),
            ("https://s3.example.com", "backups.example.com", "https://s3.example.com/backups.example.com"),
            ("http://s3.example.com", "my.backups", "http://my.backups.s3.example.com"),
            ("https://s3.example.com", "my_backups", "https://s3.example.com/my_backups"),
            ("https://s3.example.com", "tenant:backups", "https://s3.example.com/tenant%3Abackups"),
            ("https://s3.example.com", "xn--a", "https://s3.example.com/xn--a"),
            ("http://127.0.0.1:9000/s3", "backups", "http://127.0.0.1:9000/s3/backups"),
            ("http://[fd00::1]:9000", "backups", "http://[fd00::1]:9000/backups"),
            ("fd00::1", "backups", "https://[fd00::1]/backups"),
            ("localhost:9000", "backups", "https://localhost:9000/backups"),
            ("http://minio.store.svc:9000", "backups", "http://minio.store.svc:9000/backups"),
        ] {
            let target = Target::parse(endpoint, bucket, false).unwrap();
            assert_eq!(urls(target.destination("", "x.db")), [format!("{url}/x.db")], "{endpoint} {bucket}");
        }
        let forced = Target::parse("https://s3.example.com", "backups", true).unwrap();
        assert_eq!(urls(forced.destination("", "x.db")), ["https://s3.example.com/backups/x.db"]);
        let upper = Target::parse("https://s3.example.com", "Backups", false).unwrap();
        let both = ["https://s3.example.com/Backups/x.db", "https://backups.s3.example.com/x.db"];
        assert_eq!(urls(upper.destination("", "x.db")), both);
    }

    #[test]
    fn a_source_is_looked_for_as_typed_and_then_where_a_snapshot_with_that_key_is_stored() {
        let target = Target::parse("http://minio", "b", false).unwrap();
        for (key, paths) in [
            ("prod/x.db", &["prod/x.db"][..]),
            ("/x.db", &["/x.db", "x.db"]),
            ("/a//b/x.db", &["/a//b/x.db", "a/b/x.db"]),
            ("./prod/x.db/", &["prod/x.db"]),
            ("prod/x.db\n", &["prod/x.db"]),
            (" prod/x.db", &["%20prod/x.db", "prod/x.db"]),
            ("s3://b/prod/x.db", &["s3%3A//b/prod/x.db", "prod/x.db"]),
        ] {
            let wanted: Vec<String> = paths.iter().map(|path| format!("http://minio/b/{path}")).collect();
            assert_eq!(urls(target.source(key)), wanted, "{key:?}");
        }
    }

    #[test]
    fn the_region_of_aws_is_in_lower_case_and_defaults_to_that_of_the_endpoint() {
        for (endpoint, typed, region) in [
            ("s3.eu-central-1.amazonaws.com", None, "eu-central-1"),
            ("s3-us-west-2.amazonaws.com", None, "us-west-2"),
            ("s3-external-1.amazonaws.com", None, "us-east-1"),
            ("s3.amazonaws.com", Some("EU-West-1"), "eu-west-1"),
            ("s3.eu-central-1.example.com", None, "us-east-1"),
            ("s3.example.com", Some("GRA"), "GRA"),
        ] {
            assert_eq!(Target::parse(endpoint, "b", false).unwrap().region(typed), region);
        }
    }
}
