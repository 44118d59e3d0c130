//! The patterns of the specs, each with the sentence that a user gets beside the API server's regular expression.

use serde_json::{Map, Value, json};

use crate::values::{DURATION, RETENTION, VERSION};

/// What the API server itself accepts as a quantity, as controller-gen writes it.
pub(crate) const QUANTITY: &str = r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$";
/// The shape of a cron schedule. Its fields are validated when it is parsed.
pub(crate) const SCHEDULE: &str = r"^\s*((CRON_)?TZ=\S*\s+)?(@(yearly|annually|monthly|weekly|daily|midnight|hourly|every\s+\S+)|[^\s@]+(\s+[^\s@]+){4})\s*$";
pub(crate) const SUBDOMAIN: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$";
pub(crate) const AGE_RECIPIENT: &str = r"^\s*age1[a-z0-9]+\s*$";
pub(crate) const ASCII: &str = "^[ -~]+$";
pub(crate) const ASCII_OR_EMPTY: &str = "^[ -~]*$";
pub(crate) const CLUSTER_ID: &str = "^[0-9a-f]{1,16}$";
pub(crate) const DNS_NAME: &str = r"^(\*\.)?[-\w]+(\.[-\w]+)*$";
/// CEL can parse an address only from Kubernetes 1.31 on. This lets some malformed IPv6 addresses through.
pub(crate) const IP_ADDRESS: &str = r"^(((25[0-5]|(2[0-4]|1\d|[1-9]?)\d)\.){3}(25[0-5]|(2[0-4]|1\d|[1-9]?)\d)|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F.]*)$";
pub(crate) const IP_FAMILY: &str = "^IPv[46]$";
pub(crate) const PERCENTAGE: &str = "^([1-9][0-9]?|100)%$";
pub(crate) const PRINTABLE: &str = r"^[^\x00-\x1f\x7f]*$";
pub(crate) const REVISIONS: &str = "^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$";
pub(crate) const SIGN_METHOD: &str = "^((RS|PS|ES|HS)(256|384|512)|EdDSA)$";

const WRITE_QUANTITY: &str = "write a quantity without B and without a space, such as 512Mi or 4Gi";
const WRITE_SCHEDULE: &str = "write a schedule of five fields as in a CronJob, or @daily, or @every 12h";

const SENTENCES: [(&str, &str); 16] = [
    (VERSION, "write a version of three numbers, such as 3.6.18"),
    (DURATION, "write a duration in h, m, s or ms, such as 5s. There is no unit for days"),
    (RETENTION, "write a whole number, or a duration in h, m or s, such as 30m. For a day, write 24h"),
    (SCHEDULE, WRITE_SCHEDULE),
    (SUBDOMAIN, "write the name of an object: lower-case letters, digits, - and ."),
    (AGE_RECIPIENT, "write a public key of age, which begins with age1"),
    (ASCII, "write one or more printable ASCII characters"),
    (ASCII_OR_EMPTY, "write only printable ASCII characters"),
    (CLUSTER_ID, "write the value of status.clusterID: up to 16 hex digits, in lower case and in quotes"),
    (DNS_NAME, "write a DNS name without a scheme or a port, such as etcd.example.com"),
    (IP_ADDRESS, "write an IP address without a prefix length or a port, such as 192.0.2.1"),
    (IP_FAMILY, "write IPv4 or IPv6"),
    (PERCENTAGE, "write a whole percentage from 1% to 100%"),
    (PRINTABLE, "write text without control characters"),
    (REVISIONS, "write a revision, or a range such as 8125-8127"),
    (SIGN_METHOD, "write EdDSA, or RS, PS, ES or HS with 256, 384 or 512, such as ES256"),
];

/// [`SCHEDULE`] with its sentence, for a schema without a type, which can have no rule. A group that is repeated zero times
/// changes no match.
pub(crate) fn explained_schedule() -> String {
    format!("(?:{WRITE_SCHEDULE}){{0}}{SCHEDULE}")
}

/// Adds the rule that explains the pattern of this schema. It refuses nothing that the pattern accepts.
pub(crate) fn explain(node: &mut Map<String, Value>) {
    let pattern = node.get("pattern").and_then(Value::as_str);
    if let Some((pattern, message)) = SENTENCES.iter().find(|(known, _)| Some(*known) == pattern) {
        add_rule(node, &format!("self.matches({})", json!(pattern)), message);
    }
}

/// The same for the quantities among the properties of this schema, and for those in its requests and limits. A rule on
/// every value of a map would cost more than the API server allows.
pub(crate) fn explain_quantities(node: &mut Map<String, Value>) {
    let properties = node.get_mut("properties").and_then(Value::as_object_mut);
    for property in properties.into_iter().flat_map(Map::values_mut) {
        let rule = if property["pattern"] == QUANTITY {
            "isQuantity(string(self))"
        } else if property["additionalProperties"]["pattern"] == QUANTITY {
            "['cpu', 'memory', 'ephemeral-storage'].all(k, !(k in self) || isQuantity(string(self[k])))"
        } else {
            continue;
        };
        property.as_object_mut().into_iter().for_each(|property| add_rule(property, rule, WRITE_QUANTITY));
    }
}

fn add_rule(node: &mut Map<String, Value>, rule: &str, message: &str) {
    if let Value::Array(rules) = node.entry("x-kubernetes-validations").or_insert(json!([])) {
        rules.push(json!({ "rule": rule, "message": message }));
    }
}
