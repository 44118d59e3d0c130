//! Lays out tables and paragraphs for the width of the terminal.

pub(crate) use comfy_table::Color;
use comfy_table::{ColumnConstraint, ContentArrangement, Table, presets::NOTHING};

use super::Text;

/// The width of a paragraph in a pipe, and at most on a terminal.
const PARAGRAPH: usize = 100;
/// The last column of a table is not wrapped to fewer characters.
const NARROWEST_COLUMN: usize = 30;
const PADDING: u16 = 2;

/// How output is drawn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Style {
    pub(crate) colour: bool,
    /// `-o wide`.
    pub(crate) wide: bool,
    /// The columns of the terminal. None for a pipe.
    pub(crate) width: Option<u16>,
}

impl Style {
    pub(crate) fn is_narrower_than(self, columns: u16) -> bool {
        self.width.is_some_and(|width| width < columns)
    }

    pub(crate) fn emphasize(self, word: &str, colour: console::Color) -> Text {
        let style = console::Style::new().bold().fg(colour).force_styling(self.colour);
        Text::styled(style.apply_to(&*Text::from(word)).to_string())
    }

    /// Wraps the text, and indents every line but the first. A command stays on one line, to be copied.
    pub(crate) fn wrap(self, text: &str, indent: usize) -> String {
        let width = self.width.map_or(PARAGRAPH, |width| usize::from(width).min(PARAGRAPH));
        let mut lines = vec![String::new()];
        for word in unbroken(&Text::from(text)) {
            match lines.last_mut() {
                Some(line) if line.is_empty() => line.push_str(&word),
                Some(line) if indent + line.chars().count() + 1 + word.chars().count() <= width => {
                    line.push(' ');
                    line.push_str(&word);
                }
                _ => lines.push(word),
            }
        }
        lines.join(&format!("\n{}", " ".repeat(indent)))
    }
}

/// The words of a text. A command counts as one: all between backticks, or from `kubectl` to the end of its clause.
fn unbroken(text: &str) -> Vec<String> {
    let (mut all, mut is_quoted, mut is_command) = (Vec::<String>::new(), false, false);
    for word in text.split_whitespace() {
        match all.last_mut() {
            Some(last) if is_quoted || is_command => *last += &format!(" {word}"),
            _ => all.push(word.to_owned()),
        }
        is_quoted ^= word.matches('`').count() % 2 == 1;
        is_command = !is_quoted && (is_command || word == "kubectl") && !word.ends_with(['.', ',']);
    }
    all
}

/// A cell of a table, with escaped content.
pub(crate) struct Cell(comfy_table::Cell);

impl Cell {
    pub(crate) fn new(content: impl ToString) -> Self {
        Self(comfy_table::Cell::new(&*Text::from(content.to_string())))
    }

    pub(crate) fn or_dash(value: Option<impl ToString>) -> Self {
        value.map_or_else(|| Self::new("-"), Self::new)
    }

    pub(crate) fn fg(self, colour: Color) -> Self {
        Self(self.0.fg(colour))
    }
}

/// A table without borders, with as many cells of each row as `head` has. On a terminal, a long last column is wrapped.
pub(crate) fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<Cell>>, style: Style) -> Text {
    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled).set_header(head.to_vec());
    table.add_rows(rows.into_iter().map(|row| row.into_iter().take(head.len()).map(|cell| cell.0)));
    if style.colour {
        table.enforce_styling()
    } else {
        table.force_no_tty()
    };
    for column in table.column_iter_mut() {
        column.set_padding((0, PADDING));
    }
    if let (Some(width), [others @ .., last]) = (style.width, &table.column_max_content_widths()[..]) {
        let room =
            others.iter().fold(width, |room, column| room.saturating_sub(column.saturating_add(PADDING)));
        let wraps = *last > room && usize::from(room) >= NARROWEST_COLUMN;
        if let Some(column) = table.column_iter_mut().last() {
            // A coloured cell is padded within its colour, where trimming does not reach.
            column.set_padding((0, 0));
            if wraps {
                column.set_constraint(ColumnConstraint::Absolute(comfy_table::Width::Fixed(room)));
            }
        }
    }
    Text::styled(table.trim_fmt() + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMINAL: Style = Style { colour: true, wide: false, width: Some(40) };

    #[test]
    fn a_cell_is_escaped_before_it_is_measured_and_coloured() {
        let rows = [vec![Cell::new("\x1b[39m\x1b[2J").fg(Color::Red), Cell::new("a")]];
        let text = table(&["NAME", "NEXT"], rows, TERMINAL);
        assert!(text.contains("\x1b[38;5;9m\\u001b[39m\\u001b[2J"), "{text:?}");
        let lines = console::strip_ansi_codes(&text).into_owned();
        assert_eq!(lines, "NAME                 NEXT\n\\u001b[39m\\u001b[2J  a\n");
    }

    #[test]
    fn a_paragraph_is_never_broken_within_a_command() {
        let text = "It is paused, so first run kubectl etcd -n shop resume db. Then see `kubectl etcd -n shop status db` again";
        let lines = [
            "It is paused, so first run",
            "kubectl etcd -n shop resume db. Then see",
            "`kubectl etcd -n shop status db` again",
        ];
        assert_eq!(TERMINAL.wrap(text, 0), lines.join("\n"));
    }

    #[test]
    fn a_long_last_column_is_wrapped_only_on_a_terminal() {
        let draw =
            |style| table(&["ID", "WHY"], [vec![Cell::new("a"), Cell::new("word ".repeat(20))]], style);
        assert_eq!(draw(Style::default()).lines().count(), 2);
        let wrapped = draw(TERMINAL);
        assert!(wrapped.lines().all(|line| line.len() <= 40), "{wrapped:?}");
        assert_eq!(wrapped.matches("word").count(), 20);
    }
}
