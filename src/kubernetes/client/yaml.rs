//! The YAML that every program prints. kubectl reads YAML 1.1, in which `on`, `no` and `1_000` are not strings unless quoted.

use serde::{Serialize, de::DeserializeOwned};

/// One document. No line is folded, so that a command or a token stays on one line for grep.
///
/// # Errors
/// If `value` has no form in YAML.
pub fn to_string(value: &impl Serialize) -> Result<String, String> {
    let write = |prefer_block_scalars: bool| {
        let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX, prefer_block_scalars: prefer_block_scalars };
        serde_saphyr::to_string_with_options(value, options).map_err(|error| error.to_string())
    };
    let text = write(true)?;
    // kubectl rejects a block scalar that begins with a tab.
    let has_tab = text.lines().any(|line| line.trim_start_matches(' ').starts_with('\t'));
    if has_tab { write(false) } else { Ok(text) }
}

/// Reads one document.
///
/// # Errors
/// If `text` is not YAML, or not a `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_saphyr::from_str(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_string_that_yaml_1_1_reads_as_something_else_is_quoted_as_a_key_and_as_a_value() {
        for word in "on Off no yes y N ~ null 1_000 0777 0x1f 0b1 0o7 1e3 .5 .inf 2027-01-01 <<".split(' ') {
            let object = json!({ word: word });
            let text = to_string(&object).unwrap();
            assert_eq!(text.replace('\'', "\""), format!("\"{word}\": \"{word}\"\n"));
            assert_eq!(from_str::<Value>(&text).unwrap(), object);
        }
    }

    #[test]
    fn a_long_command_stays_on_one_line_and_any_text_comes_back_as_it_was() {
        let command = "kubectl etcd restore db --prefix /orders/ --at 4 ".repeat(5) + "--only-missing";
        assert_eq!(to_string(&json!({ "undo": command })).unwrap().lines().count(), 1);
        let texts = json!([
            "a\nb\n",
            " a\n b",
            "a\r\n\n",
            "\n",
            "k8s\0\n",
            "\ta\n\u{2028}",
            "\tx\ny\n",
            "\n\tx",
            " a",
            "a: b",
            "a #b",
            "k8s\0\u{1b}",
            "",
            "\u{85}\u{2028}"
        ]);
        let nested = json!([{ "values": texts }]);
        let text = to_string(&nested).unwrap();
        assert_eq!(from_str::<Value>(&text).unwrap(), nested);
        assert!(!text.contains('\t'), "kubectl rejects a block scalar that begins with a tab: {text}");
    }
}
