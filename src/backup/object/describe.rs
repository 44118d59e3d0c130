//! Shows a value to a person. A Kubernetes object in protobuf is read without its schema, so most of its fields have only numbers.

use std::{
    fmt::Write as _,
    hash::{BuildHasher as _, RandomState},
    sync::LazyLock,
};

use prost::encoding::{WireType, decode_key, decode_varint};
use serde_json::Value;

use super::read_encryption_key;
use crate::selection::show_bytes;

/// Deeper messages are shown as bytes.
const DEPTH: usize = 20;

/// The fields of `ObjectMeta` that are shown.
const METADATA: [(u32, &str); 7] = [
    (5, "uid"),
    (7, "generation"),
    (9, "deletionTimestamp"),
    (11, "labels"),
    (12, "annotations"),
    (13, "ownerReferences"),
    (14, "finalizers"),
];

/// A value, for a person.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Described {
    /// Kind, namespace and name of a Kubernetes object.
    pub object: Option<String>,
    /// The manager with the latest entry in its `managedFields`, except those for its status.
    pub writer: Option<String>,
    /// That entry. While it stays the same, another client has made any change.
    pub entry: Vec<u8>,
    /// Whether it is a Secret whose data is left out.
    pub hides_data: bool,
    /// Whole lines, without control characters but tabs.
    pub text: String,
}

/// A Secret's data and annotations are left out, unless `shows_secrets`.
pub fn describe(value: &[u8], shows_secrets: bool) -> Described {
    let described = match (value.strip_prefix(b"k8s\0"), read_encryption_key(value)) {
        (Some(envelope), _) => describe_protobuf(envelope, shows_secrets),
        (_, Some(key)) => {
            let text = format!("encrypted with {} {}\n", show_bytes(key), hide(value));
            Some(Described { text, ..Described::default() })
        }
        _ => describe_json(value, shows_secrets),
    };
    described.unwrap_or_else(|| Described { text: show_lines(value, ""), ..Described::default() })
}

/// Stands in for a secret. It differs when the secret does, and is of no use outside this process.
fn hide(secret: &[u8]) -> String {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    format!("(hidden {:08x})", HASHER.hash_one(secret) as u32)
}

fn show_lines(bytes: &[u8], indent: &str) -> String {
    let show = |line: &[u8]| Vec::from_iter(line.split(|byte| *byte == b'\t').map(show_bytes)).join("\t");
    bytes.split(|byte| *byte == b'\n').map(|line| format!("{indent}{}\n", show(line))).collect()
}

fn name_object(kind: &str, namespace: &str, name: &str) -> String {
    let slash = if namespace.is_empty() { "" } else { "/" };
    show_bytes(format!("{kind} {namespace}{slash}{name}").as_bytes()).into_owned()
}

fn describe_json(value: &[u8], shows_secrets: bool) -> Option<Described> {
    let mut object: Value = value.starts_with(b"{").then(|| serde_json::from_slice(value).ok())??;
    let (kind, version) = (object["kind"].as_str()?.to_owned(), object["apiVersion"].as_str()?);
    let hides_data = (version, &*kind) == ("v1", "Secret") && !shows_secrets;
    let managers = object["metadata"].as_object_mut()?.remove("managedFields").unwrap_or_default();
    let last = managers.as_array().and_then(|all| {
        all.iter().filter(|entry| entry["subresource"] != "status").max_by_key(|entry| entry["time"].as_str())
    });
    for map in ["/data", "/stringData", "/metadata/annotations"].into_iter().filter(|_| hides_data) {
        for secret in object
            .pointer_mut(map)
            .and_then(Value::as_object_mut)
            .into_iter()
            .flat_map(|map| map.values_mut())
        {
            *secret = hide(secret.to_string().as_bytes()).into();
        }
    }
    let [namespace, name] =
        ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
    Some(Described {
        object: Some(name_object(&kind, namespace, name)),
        writer: last
            .and_then(|entry| entry["manager"].as_str())
            .map(|name| show_bytes(name.as_bytes()).into()),
        entry: last.map(Value::to_string).unwrap_or_default().into(),
        hides_data,
        text: show_lines(format!("{object:#}").as_bytes(), ""),
    })
}

#[derive(Clone, Copy)]
enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a protobuf message, each with its number.
#[derive(Default)]
struct Message<'a>(Vec<(u32, Field<'a>)>);

impl<'a> Message<'a> {
    /// None if the bytes are no message. Kubernetes has no fields of a fixed size.
    fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            let ((tag, kind), number) = (decode_key(&mut bytes).ok()?, decode_varint(&mut bytes).ok()?);
            fields.push(match kind {
                WireType::Varint => (tag, Field::Number(number)),
                WireType::LengthDelimited => {
                    (tag, Field::Bytes(bytes.split_off(..usize::try_from(number).ok()?)?))
                }
                _ => return None,
            });
        }
        Some(Self(fields))
    }

    fn all(&self, tag: u32) -> impl Iterator<Item = Field<'a>> {
        self.0.iter().filter(move |(own, _)| *own == tag).map(|(_, field)| *field)
    }

    fn bytes(&self, tag: u32) -> &'a [u8] {
        if let Some(Field::Bytes(bytes)) = self.all(tag).next() { bytes } else { &[] }
    }

    fn text(&self, tag: u32) -> String {
        show_bytes(self.bytes(tag)).into_owned()
    }

    fn child(&self, tag: u32) -> Self {
        Self::parse(self.bytes(tag)).unwrap_or_default()
    }

    fn children(&self, tag: u32) -> impl Iterator<Item = Self> {
        self.all(tag)
            .filter_map(|field| if let Field::Bytes(bytes) = field { Self::parse(bytes) } else { None })
    }
}

fn describe_protobuf(envelope: &[u8], shows_secrets: bool) -> Option<Described> {
    let envelope = Message::parse(envelope)?;
    let (kind, object) = (envelope.child(1).text(2), Message::parse(envelope.bytes(2))?);
    let (metadata, hides_data, mut text) =
        (object.child(1), kind == "Secret" && !shows_secrets, String::new());
    for (tag, name) in METADATA {
        match name {
            "labels" => write_map(&mut text, name, metadata.children(tag), false),
            // kubectl apply keeps the whole manifest in one.
            "annotations" => write_map(&mut text, name, metadata.children(tag), hides_data),
            _ => metadata.all(tag).for_each(|field| write_field(&mut text, name, field, 0)),
        }
    }
    let maps: &[(u32, &str)] = match &*kind {
        "ConfigMap" => &[(2, "data"), (3, "binaryData")],
        "Secret" => &[(2, "data"), (4, "stringData")],
        _ => &[],
    };
    maps.iter().for_each(|(tag, name)| write_map(&mut text, name, object.children(*tag), hides_data));
    for (tag, field) in object.0.iter().filter(|(tag, _)| *tag > 1 && maps.iter().all(|(map, _)| map != tag))
    {
        write_field(&mut text, &tag.to_string(), *field, 0);
    }
    let seconds = |entry: &Message<'_>| {
        entry
            .child(4)
            .all(1)
            .find_map(|field| if let Field::Number(number) = field { Some(number) } else { None })
    };
    let last = metadata.children(17).filter(|entry| entry.bytes(8) != b"status").max_by_key(seconds);
    Some(Described {
        object: Some(name_object(&kind, &metadata.text(3), &metadata.text(1))),
        writer: last.as_ref().map(|entry| entry.text(1)),
        entry: last.map(|entry| [1, 4, 7].map(|tag| entry.bytes(tag)).concat()).unwrap_or_default(),
        hides_data,
        text,
    })
}

fn write_map<'a>(text: &mut String, name: &str, entries: impl Iterator<Item = Message<'a>>, is_hidden: bool) {
    for (n, entry) in entries.enumerate() {
        if n == 0 {
            let _ = writeln!(text, "{name}:");
        }
        let hidden = is_hidden.then(|| hide(entry.bytes(2)));
        write_text(text, "  ", &entry.text(1), hidden.as_ref().map_or(entry.bytes(2), String::as_bytes));
    }
}

fn write_text(text: &mut String, indent: &str, name: &str, value: &[u8]) {
    let _ = match value.contains(&b'\n') {
        true => write!(text, "{indent}{name}: |\n{}", show_lines(value, &format!("{indent}  "))),
        false => write!(text, "{indent}{name}: {}", show_lines(value, "")),
    };
}

/// Kubernetes writes empty fields too. They are left out.
fn write_field(text: &mut String, name: &str, field: Field<'_>, depth: usize) {
    let indent = "  ".repeat(depth);
    let bytes = match field {
        Field::Number(0) | Field::Bytes([]) => return,
        Field::Number(number) => {
            return write_text(text, &indent, name, number.cast_signed().to_string().as_bytes());
        }
        Field::Bytes(bytes) => bytes,
    };
    // Some texts are valid messages too. A message mostly begins with its field 1, whose key is a line feed.
    let is_text =
        bytes[0] != b'\n' && bytes.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    match Message::parse(bytes).filter(|_| !is_text && depth < DEPTH) {
        Some(Message(fields)) => {
            let _ = writeln!(text, "{indent}{name}:");
            fields.into_iter().for_each(|(tag, field)| write_field(text, &tag.to_string(), field, depth + 1));
        }
        None => write_text(text, &indent, name, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(fields: &[(u32, &[u8])]) -> Vec<u8> {
        let mut message = Vec::new();
        fields
            .iter()
            .for_each(|(tag, bytes)| prost::encoding::bytes::encode(*tag, &bytes.to_vec(), &mut message));
        message
    }

    fn store(kind: &str, data: &str) -> Vec<u8> {
        let manager = |name: &[u8], seconds: u8| encode(&[(1, name), (4, &[8, seconds])]);
        let entry = encode(&[(1, b"app.yaml"), (2, data.as_bytes())]);
        let metadata = encode(&[
            (1, b"app"),
            (3, b"shop"),
            (12, &entry),
            (17, &manager(b"helm", 9)),
            (17, &manager(b"kubectl", 5)),
            (17, &[manager(b"controller", 20), encode(&[(8, b"status")])].concat()),
        ]);
        let envelope = encode(&[
            (1, &encode(&[(1, b"v1"), (2, kind.as_bytes())])),
            (2, &encode(&[(1, &metadata), (2, &entry)])),
        ]);
        [b"k8s\0".to_vec(), envelope].concat()
    }

    #[test]
    fn a_config_map_shows_its_name_its_last_writer_and_each_line() {
        let Described { object, writer, text, .. } = describe(&store("ConfigMap", "a: 1\nb: \x1b"), false);
        assert_eq!((object.unwrap(), writer.unwrap()), ("ConfigMap shop/app".to_owned(), "helm".to_owned()));
        assert!(text.ends_with("data:\n  app.yaml: |\n    a: 1\n    b: \\x1b\n"), "{text}");
    }

    #[test]
    fn a_secret_shows_that_its_data_differs_and_the_data_only_if_asked() {
        let in_json = |data: &str| {
            format!(r#"{{"apiVersion":"v1","kind":"Secret","metadata":{{"annotations":{{"a":"{data}"}}}},"data":{{"a":"{data}"}}}}"#).into_bytes()
        };
        for [one, other] in
            [["s3cret", "s4cret"].map(|data| store("Secret", data)), ["s3cret", "s4cret"].map(in_json)]
        {
            let hidden = describe(&one, false);
            assert!(hidden.hides_data && !hidden.text.contains("cret\n") && !hidden.text.contains("s3cret"));
            assert_ne!(hidden.text, describe(&other, false).text);
            assert!(describe(&one, true).text.contains("s3cret"));
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_shown_without_control_characters(bytes: Vec<u8>) {
            for value in [bytes.clone(), [b"k8s\0", &encode(&[(2, &encode(&[(2, &bytes)]))])[..]].concat()] {
                assert!(describe(&value, false).text.chars().all(|c| !c.is_control() || "\n\t".contains(c)));
            }
        }
    }
}
