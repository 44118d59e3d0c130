//! Writes to the terminal or a pipe, and asks for confirmation.

use std::io::{self, BufRead as _, IsTerminal as _, Write};

use etcd_operator_api::printable;

use super::tables::Style;
use crate::failure::Failure;

/// The control sequences that reach a terminal, without their ESC: `doctor`'s reset, red, yellow and cyan, and the tables'
/// reset, red, green and yellow.
const COLOURS: [&str; 8] =
    ["[0m", "[1;31m", "[1;33m", "[1;36m", "[39m", "[38;5;9m", "[38;5;10m", "[38;5;11m"];

/// Where output goes.
pub struct Screen<'a> {
    out: &'a mut (dyn Write + Send),
    /// Whether `out` is a terminal that can be redrawn.
    live: bool,
    colour: bool,
    /// Whether text goes to stderr, because `out` is kept for a document.
    diverted: bool,
    /// Whether the command goes on when nothing reads its output.
    outlives_reader: bool,
}

impl<'a> Screen<'a> {
    /// Output without colours or redrawing.
    pub fn plain(out: &'a mut (dyn Write + Send)) -> Self {
        Self { out, live: false, colour: false, diverted: false, outlives_reader: false }
    }

    /// Standard output, with colours on a terminal unless NO_COLOR is set.
    pub fn standard(out: &'a mut io::Stdout) -> Self {
        let live = out.is_terminal();
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self { live: live && !dumb, colour: live && !unwanted && !dumb, ..Self::plain(out) }
    }

    /// Sends all text to stderr, without colours, until [`Self::document`].
    pub(crate) fn divert(&mut self) {
        (self.diverted, self.colour) = (true, false);
    }

    /// Writes the document that the output was kept for.
    pub(crate) fn document(&mut self, text: &str) -> Result<(), Failure> {
        self.diverted = false;
        self.write(text)
    }

    /// From now on a closed pipe does not end the command, which may have to undo what it has begun.
    pub(crate) fn outlive_reader(&mut self) {
        self.outlives_reader = true;
    }

    pub(crate) fn style(&self, wide: bool) -> Style {
        Style { colour: self.colour, wide }
    }

    /// The text may quote what tenants wrote, so every control sequence except our colours is escaped.
    pub(crate) fn write(&mut self, text: &str) -> Result<(), Failure> {
        let mut text = printable(text, &['\n', '\t']);
        for colour in COLOURS.into_iter().filter(|_| self.colour) {
            text = text.replace(&format!("\\u001b{colour}"), &format!("\x1b{colour}"));
        }
        let written = match self.diverted {
            true => io::stderr().write_all(text.as_bytes()),
            false => self.out.write_all(text.as_bytes()).and_then(|()| self.out.flush()),
        };
        match written.map_err(Failure::Output) {
            Err(failure) if self.outlives_reader && failure.is_closed_pipe() => Ok(()),
            written => written,
        }
    }

    pub(crate) fn println(&mut self, line: impl AsRef<str>) -> Result<(), Failure> {
        self.write(&format!("{}\n", line.as_ref()))
    }

    /// Replaces the previous text on a terminal. In a pipe, appends the text if it has changed.
    pub(crate) fn redraw(&mut self, text: &str, last: &str) -> Result<(), Failure> {
        if self.live {
            self.out.write_all(b"\x1b[H\x1b[2J")?;
            return self.write(text);
        }
        if text == last { Ok(()) } else { self.write(text) }
    }

    /// Whether a user is there to answer a question.
    pub(crate) fn can_ask(&self) -> bool {
        self.live && io::stdin().is_terminal()
    }

    /// Asks a yes/no question. Fails on "no", and if stdin is not a terminal.
    pub(crate) fn confirm(&mut self, question: &str) -> Result<(), Failure> {
        let input = io::stdin();
        if !input.is_terminal() {
            return Err(Failure::refused(format!("{question}\nNothing was changed. Confirm with --yes")));
        }
        self.write(&format!("{question} [y/N] "))?;
        let mut answer = String::new();
        input.lock().read_line(&mut answer)?;
        if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
            Ok(())
        } else {
            Err(Failure::refused("aborted. Nothing was changed"))
        }
    }
}

#[cfg(test)]
mod tests {
    use comfy_table::{Cell, Color};

    use super::*;
    use crate::output::tables::table;

    #[test]
    fn the_colours_of_a_table_reach_the_terminal_as_colours() {
        let mut out = Vec::new();
        let mut screen = Screen { live: true, colour: true, ..Screen::plain(&mut out) };
        let rows = [Color::Red, Color::Green, Color::Yellow].map(|colour| vec![Cell::new("yes").fg(colour)]);
        let text = table(&["SERVES"], rows, screen.style(false));
        screen.write(&text).unwrap();
        assert!(text.contains('\x1b'), "{text}");
        assert_eq!(String::from_utf8(out).unwrap(), text);
    }

    #[test]
    fn no_control_sequence_from_an_object_reaches_the_terminal() {
        let mut out = Vec::new();
        let mut screen = Screen { live: true, colour: true, ..Screen::plain(&mut out) };
        screen.redraw("\x1b[1;31mOUTAGE\x1b[0m\tSecret \x1b]0;a\x07\r\u{9b}2J\n", "").unwrap();
        let wanted = "\x1b[H\x1b[2J\x1b[1;31mOUTAGE\x1b[0m\tSecret \\u001b]0;a\\u0007\\u000d\\u009b2J\n";
        assert_eq!(String::from_utf8(out).unwrap(), wanted);
    }
}
