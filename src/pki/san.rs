//! Matches the SANs of a certificate with hosts and with the name constraints of a CA, as Go does.

use std::net::IpAddr;

use x509_parser::extensions::{GeneralName, GeneralSubtree};

/// A SAN or a name constraint, of a type that Go knows.
#[derive(PartialEq, Eq)]
pub(crate) enum Name {
    Dns(String),
    /// An address. In a constraint its mask follows.
    Ip(Vec<u8>),
    Email(String),
    Uri(String),
}

/// The name constraints of a CA.
#[derive(PartialEq, Eq)]
pub(crate) struct Constraints {
    pub(crate) permitted: Vec<Name>,
    pub(crate) excluded: Vec<Name>,
}

impl Name {
    /// None for a type that Go does not know. `addresses` is 1 for a SAN and 2 for a constraint.
    pub(crate) fn of(name: &GeneralName<'_>, addresses: usize) -> Result<Option<Self>, String> {
        let ascii = |text: &str| {
            text.is_ascii().then(|| text.to_owned()).ok_or("a name is not ASCII. Use Punycode".to_owned())
        };
        Ok(Some(match name {
            GeneralName::DNSName(name) => Self::Dns(ascii(name)?),
            GeneralName::RFC822Name(name) => Self::Email(ascii(name)?),
            GeneralName::URI(name) => Self::Uri(ascii(name)?),
            GeneralName::IPAddress(ip) if [4 * addresses, 16 * addresses].contains(&ip.len()) => {
                Self::Ip(ip.to_vec())
            }
            GeneralName::IPAddress(_) => return Err("an IP address has the wrong length".to_owned()),
            GeneralName::Invalid(tag, _) if [1, 2, 6, 7].contains(&tag.0) => {
                return Err("a name is malformed".to_owned());
            }
            _ => return Ok(None),
        }))
    }

    /// The constraints of one list. An entry is None if Go does not know its type.
    pub(crate) fn subtrees(list: Option<&Vec<GeneralSubtree<'_>>>) -> Result<Vec<Option<Self>>, String> {
        list.into_iter().flatten().map(|subtree| Self::of(&subtree.base, 2)).collect()
    }

    /// Whether this SAN matches a DNS name or an IP address. A wildcard matches one label.
    pub(crate) fn covers(&self, host: &str) -> bool {
        match (self, host.parse::<IpAddr>()) {
            (Self::Ip(own), Ok(ip)) => {
                let v4 = <[u8; 4]>::try_from(own.as_slice()).map(IpAddr::from);
                let own = v4.or_else(|_| <[u8; 16]>::try_from(own.as_slice()).map(IpAddr::from));
                own.is_ok_and(|own| own.to_canonical() == ip.to_canonical())
            }
            (Self::Dns(own), Err(_)) => {
                let (own, host) = (own.to_ascii_lowercase(), host.to_ascii_lowercase());
                let relative = host.strip_suffix('.').unwrap_or(&host);
                let by_wildcard = own.strip_prefix("*.").is_some_and(|own| parent(relative) == Some(own));
                own == host || own == relative || by_wildcard
            }
            _ => false,
        }
    }

    /// The domain that constraints are compared with. None if there is no valid one.
    fn domain(&self) -> Option<&str> {
        let domain = match self {
            Self::Dns(name) => name,
            Self::Email(address) => address.rsplit_once('@')?.1,
            Self::Uri(uri) => {
                let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
                let host = authority.rsplit('@').next()?.split(':').next()?;
                Some(host).filter(|host| !host.starts_with('[') && host.parse::<IpAddr>().is_err())?
            }
            Self::Ip(_) => return None,
        };
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
        domain.split('.').all(is_label).then_some(domain)
    }

    /// Whether this SAN is within a constraint. None if their types differ.
    fn is_within(&self, constraint: &Self, excluding: bool) -> Option<bool> {
        Some(match (self, constraint) {
            (Self::Ip(ip), Self::Ip(range)) => {
                let (network, mask) = range.split_at(range.len() / 2);
                ip.len() == network.len()
                    && ip
                        .iter()
                        .zip(network)
                        .zip(mask)
                        .all(|((ip, network), mask)| (ip ^ network) & mask == 0)
            }
            (Self::Email(own), Self::Email(mailbox)) if mailbox.contains('@') => {
                let ((local, domain), wanted) = (own.rsplit_once('@')?, mailbox.rsplit_once('@')?);
                local == wanted.0 && domain.eq_ignore_ascii_case(wanted.1)
            }
            (Self::Dns(_), Self::Dns(zone))
            | (Self::Email(_), Self::Email(zone))
            | (Self::Uri(_), Self::Uri(zone)) => {
                let (own, zone) = (self.domain()?.to_ascii_lowercase(), zone.to_ascii_lowercase());
                let below = own.strip_suffix(zone.as_str()).is_some_and(|front| {
                    front.is_empty() || front.ends_with('.') || zone.is_empty() || zone.starts_with('.')
                });
                // A wildcard may match the excluded name.
                let beside =
                    own.starts_with('*') && parent(&own).is_some_and(|own| parent(&zone) == Some(own));
                below || (excluding && beside)
            }
            _ => return None,
        })
    }
}

fn parent(name: &str) -> Option<&str> {
    name.split_once('.').map(|(_, rest)| rest)
}

impl Constraints {
    /// Whether a certificate below the CA may have this SAN.
    pub(crate) fn allow(&self, name: &Name) -> bool {
        if !matches!(name, Name::Ip(_)) && name.domain().is_none() {
            return false;
        }
        let mut permitted = self.permitted.iter().filter_map(|one| name.is_within(one, false)).peekable();
        (permitted.peek().is_none() || permitted.any(|within| within))
            && !self.excluded.iter().any(|one| name.is_within(one, true) == Some(true))
    }
}
