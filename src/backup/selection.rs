//! Which keys a command is about: a prefix, patterns, or both.

use std::{borrow::Cow, fmt::Write as _};

use regex::bytes::Regex;

use crate::failure::Failure;

/// How the key begins that records the progress of a prefix restore, before the UID. It has no slash, so no prefix file has it.
pub(crate) const RECORDS: &str = "etcd-operator.prefix-restore.";

/// The keys that begin with a prefix and, if there are patterns, match one of them. The default has all keys.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    prefix: Vec<u8>,
    patterns: Vec<String>,
    regex: Option<Regex>,
}

/// A part of a pattern.
enum Token {
    Byte(u8),
    /// The regular expression of a wildcard.
    Wildcard(&'static str),
}

fn split_pattern(pattern: &str) -> Vec<Token> {
    let (mut rest, mut tokens) = (pattern.as_bytes(), Vec::new());
    while let [first, ..] = rest {
        let begins_segment = matches!(tokens.last(), None | Some(Token::Byte(b'/')));
        let (token, length) = match (rest, read_escape(rest)) {
            (_, Some(byte)) => (Token::Byte(byte), 4),
            ([b'\\', escaped @ (b'*' | b'\\'), ..], _) => (Token::Byte(*escaped), 2),
            // As in Git, `a/**/b` matches `a/b` too.
            ([b'*', b'*', b'/', ..], _) if begins_segment => (Token::Wildcard("(?:.*/)?"), 3),
            ([b'*', b'*', ..], _) => (Token::Wildcard(".*"), 2),
            ([b'*', ..], _) => (Token::Wildcard("[^/]*"), 1),
            _ => (Token::Byte(*first), 1),
        };
        tokens.push(token);
        rest = &rest[length..];
    }
    tokens
}

/// The byte of a `\xNN` with which `text` begins.
fn read_escape(text: &[u8]) -> Option<u8> {
    let [b'\\', b'x', high, low, ..] = *text else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

/// The bytes before the first wildcard.
pub fn read_literal(pattern: &str) -> Vec<u8> {
    let to_byte = |token: Token| if let Token::Byte(byte) = token { Some(byte) } else { None };
    split_pattern(pattern).into_iter().map_while(to_byte).collect()
}

fn to_regex(pattern: &str) -> String {
    let translate = |token: Token| match token {
        Token::Byte(byte) => format!(r"\x{byte:02x}"),
        Token::Wildcard(regex) => regex.to_owned(),
    };
    split_pattern(pattern).into_iter().map(translate).collect()
}

/// Text stays as it is. Control characters and other bytes become `\xNN`.
pub fn show_bytes(bytes: &[u8]) -> Cow<'_, str> {
    if bytes.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        return String::from_utf8_lossy(bytes);
    }
    let mut text = String::with_capacity(bytes.len());
    let escape =
        |text: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(text, r"\x{byte:02x}"));
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter.is_control() {
                true => escape(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes()),
                false => text.push(letter),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text.into()
}

/// The pattern that matches only this key.
pub fn to_pattern(key: &[u8]) -> String {
    let mut escaped = Vec::with_capacity(key.len());
    for byte in key {
        if matches!(byte, b'*' | b'\\') {
            escaped.push(b'\\');
        }
        escaped.push(*byte);
    }
    show_bytes(&escaped).into_owned()
}

impl Selection {
    /// In a pattern, `*` stays within one segment of the path, `**` does not, and `\xNN` is any byte.
    ///
    /// # Errors
    /// If the patterns are too large.
    pub fn new(prefix: impl Into<Vec<u8>>, patterns: &[String]) -> Result<Self, Failure> {
        let any = Vec::from_iter(patterns.iter().map(|pattern| to_regex(pattern))).join("|");
        let regex = (!patterns.is_empty()).then(|| Regex::new(&format!("(?s-u)^(?:{any})$"))).transpose();
        let regex =
            regex.map_err(|_| Failure::Permanent("the patterns are too long. Write fewer".to_owned()))?;
        Ok(Self { prefix: prefix.into(), patterns: patterns.to_vec(), regex })
    }

    /// The progress of prefix restores is left out, unless the prefix asks for it.
    pub fn contains(&self, key: &[u8]) -> bool {
        let is_hidden = self.prefix.is_empty() && key.starts_with(RECORDS.as_bytes());
        key.starts_with(&self.prefix)
            && !is_hidden
            && self.regex.as_ref().is_none_or(|regex| regex.is_match(key))
    }

    /// Whether a restore may write this key.
    pub(crate) fn allows(&self, key: &[u8]) -> bool {
        self.contains(key) && !key.starts_with(RECORDS.as_bytes())
    }

    /// Patterns that match all its keys. Empty if it has every key.
    pub fn to_patterns(&self) -> Vec<String> {
        match (&self.patterns[..], &self.prefix[..]) {
            ([], [_, ..]) => vec![to_pattern(&self.prefix) + "**"],
            _ => self.patterns.clone(),
        }
    }

    /// Prefixes that have all its keys, in order and each key once.
    pub(crate) fn list_stems(&self) -> Vec<String> {
        let literals = self.patterns.iter().map(|pattern| read_literal(pattern));
        let within =
            literals.map(|head| if head.starts_with(&self.prefix) { head } else { self.prefix.clone() });
        let all = within.chain(self.patterns.is_empty().then(|| self.prefix.clone()));
        let to_text =
            |bytes: Vec<u8>| bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned();
        let mut stems = Vec::from_iter(all.map(to_text));
        stems.sort();
        stems.dedup_by(|later, earlier| later.starts_with(&**earlier));
        stems
    }

    /// The text that all its keys begin with.
    pub(crate) fn find_stem(&self) -> String {
        let shorten = |one: String, other: String| {
            one.chars().zip(other.chars()).map_while(|(a, b)| (a == b).then_some(a)).collect()
        };
        self.list_stems().into_iter().reduce(shorten).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(patterns: &str) -> Selection {
        Selection::new("", &Vec::from_iter(patterns.split(' ').map(str::to_owned))).unwrap()
    }

    #[test]
    fn one_star_stays_within_a_segment_and_two_do_not() {
        for (pattern, key, is_match) in [
            ("/a/*", "/a/b", true),
            ("/a/*", "/a/b/c", false),
            ("/a/**", "/a/b/c", true),
            ("/a/**", "/ab", false),
            ("/a", "/ab", false),
            ("/r/*/**/shop/*", "/r/pods/shop/x", true),
            ("/r/*/**/shop/*", "/r/services/specs/shop/x", true),
            ("/r/*/**/shop/*", "/r/shop/other/x", false),
            ("**/shop", "/r/workshop", false),
            ("/b /a/*", "/a/\n", true),
            ("/[a]?.ü", "/[a]?.ü", true),
            (r"\*", "a", false),
            (r"C:\dir", r"C:\dir", true),
        ] {
            assert_eq!(select(pattern).contains(key.as_bytes()), is_match, "{pattern} {key}");
        }
    }

    #[test]
    fn the_stems_have_each_key_once() {
        let selection = select(r"/a/b/* /a/** /ab\xff* /ac");
        assert_eq!(
            (selection.list_stems(), selection.find_stem()),
            (vec!["/a/".into(), "/ab".into(), "/ac".to_owned()], "/a".into())
        );
        assert_eq!(Selection::default().list_stems(), [""]);
    }

    proptest::proptest! {
        #[test]
        fn any_key_can_be_named(key in proptest::collection::vec(proptest::sample::select(&b"\\*x0a/\0\xc2\x85\xff"[..]), 1..8)) {
            let pattern = to_pattern(&key);
            assert!(select(&pattern).contains(&key) && read_literal(&pattern) == key, "{pattern}");
            assert!(!select(&pattern).contains(&[&key[..], b"a"].concat()), "{pattern}");
        }
    }
}
