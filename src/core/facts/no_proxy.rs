//! Translates `NO_PROXY` from Go's syntax to that of hyper-util's matcher, which chooses the proxy for the API server and
//! for object stores.

/// The entries that apply to a server on this port. The matcher knows neither ports nor `*.`, and its `*` misses IP addresses.
///
/// ```
/// # use etcd_operator_core::no_proxy::for_port;
/// assert_eq!(for_port("*.corp, a:443, b:80, [fd00::1]:443, fd00::2", 443), ".corp,a,fd00::1,fd00::2");
/// assert_eq!(for_port("*", 443), "*,0.0.0.0/0,::/0");
/// ```
#[must_use]
pub fn for_port(list: &str, port: u16) -> String {
    let entries = list.split([',', ' ', '\t', '\r', '\n']).filter(|entry| !entry.is_empty());
    let hosts = entries.filter_map(|entry| match entry.rsplit_once(':') {
        // An IPv6 address has a port only if it is in brackets.
        Some((host, only)) if host.ends_with(']') || !host.contains(':') => {
            (only.parse() == Ok(port)).then_some(host)
        }
        _ => Some(entry),
    });
    let patterns = hosts.map(|host| match host {
        "*" => "*,0.0.0.0/0,::/0",
        _ if host.starts_with("*.") => host.trim_start_matches('*'),
        _ => host.trim_matches(['[', ']']),
    });
    patterns.collect::<Vec<_>>().join(",")
}
