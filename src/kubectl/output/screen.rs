//! Writes to the terminal or a pipe, and asks for confirmation.

use std::io::{self, BufRead as _, IsTerminal as _, Write};

use super::{Style, Text};
use crate::{failure::Failure, progress};

/// Where output goes.
pub struct Screen<'a> {
    out: &'a mut (dyn Write + Send),
    /// Whether `out` is a terminal that can be redrawn.
    live: bool,
    colour: bool,
    /// The columns of the terminal.
    width: Option<u16>,
    /// Whether text goes to stderr, because `out` is kept for a document.
    diverted: bool,
    /// Whether the command goes on when nothing reads its output.
    outlives_reader: bool,
}

impl<'a> Screen<'a> {
    /// Output without colours or redrawing.
    pub fn plain(out: &'a mut (dyn Write + Send)) -> Self {
        Self { out, live: false, colour: false, width: None, diverted: false, outlives_reader: false }
    }

    /// Standard output, with colours on a terminal unless NO_COLOR is set.
    pub fn standard(out: &'a mut io::Stdout) -> Self {
        let live = out.is_terminal();
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let width = console::Term::stdout().size_checked().map(|(_, columns)| columns);
        Self { live: live && !dumb, colour: live && !unwanted && !dumb, width, ..Self::plain(out) }
    }

    /// Prints a failure on stderr.
    pub fn print_error(error: &dyn std::error::Error) {
        Self::print_note(&format!("error: {error}"));
    }

    /// Prints a paragraph on stderr.
    pub(crate) fn print_note(text: &str) {
        let (mut stderr, width) =
            (io::stderr(), console::Term::stderr().size_checked().map(|(_, columns)| columns));
        // The pipe may be closed.
        let _ = Screen { width, ..Screen::plain(&mut stderr) }.say(text);
    }

    /// Sends all text to stderr, without colours, until [`Self::document`].
    pub(crate) fn divert(&mut self) {
        (self.diverted, self.colour) = (true, false);
    }

    /// Sends text to stderr, or to the output again. Returns where it went before.
    pub(crate) fn set_diverted(&mut self, diverted: bool) -> bool {
        std::mem::replace(&mut self.diverted, diverted)
    }

    /// Writes the document that the output was kept for.
    pub(crate) fn document(&mut self, text: Text) -> Result<(), Failure> {
        self.diverted = false;
        self.write(text)
    }

    /// From now on a closed pipe does not end the command, which may have to undo what it has begun.
    pub(crate) fn outlive_reader(&mut self) {
        self.outlives_reader = true;
    }

    pub(crate) fn style(&self, wide: bool) -> Style {
        Style { colour: self.colour, wide, width: self.width }
    }

    /// Whether the output goes to a terminal, which shows the live line too.
    pub(crate) fn is_live(&self) -> bool {
        self.live
    }

    pub(crate) fn write(&mut self, text: impl Into<Text>) -> Result<(), Failure> {
        let text = text.into();
        let written = progress::suspend(|| match self.diverted {
            true => io::stderr().write_all(text.as_bytes()),
            false => self.out.write_all(text.as_bytes()).and_then(|()| self.out.flush()),
        });
        match written.map_err(Failure::Output) {
            Err(failure) if self.outlives_reader && failure.is_closed_pipe() => Ok(()),
            written => written,
        }
    }

    /// Writes bytes as they are. They must not reach a terminal, which would obey their control sequences.
    pub(crate) fn write_bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        Ok(progress::suspend(|| self.out.write_all(bytes).and_then(|()| self.out.flush()))?)
    }

    pub(crate) fn println(&mut self, line: impl Into<Text>) -> Result<(), Failure> {
        self.write(line.into() + "\n")
    }

    /// Prints a paragraph, wrapped on a terminal.
    pub(crate) fn say(&mut self, text: impl AsRef<str>) -> Result<(), Failure> {
        let (style, text) = (self.style(false), text.as_ref());
        let wrap = |line: &str| if style.width.is_some() { style.wrap(line, 0) } else { line.to_owned() };
        text.lines().try_for_each(|line| self.println(wrap(line)))
    }

    /// Replaces the previous text on a terminal. In a pipe, appends the text if it has changed.
    pub(crate) fn redraw(&mut self, text: &Text, last: &Text) -> Result<(), Failure> {
        if self.live {
            return self.write(Text::styled("\x1b[H\x1b[2J".to_owned()) + text.clone());
        }
        if text == last { Ok(()) } else { self.write(text.clone()) }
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
        let line = self.style(false).wrap(&format!("{question} [y/N]"), 0);
        self.write(line + " ")?;
        let mut answer = String::new();
        progress::suspend(|| input.lock().read_line(&mut answer))?;
        if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
            Ok(())
        } else {
            Err(Failure::refused("aborted. Nothing was changed"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Cell, Color, table};

    #[test]
    fn our_colours_reach_the_terminal_and_the_same_sequences_from_an_object_do_not() {
        let mut out = Vec::new();
        let mut screen = Screen { live: true, colour: true, ..Screen::plain(&mut out) };
        let text = table(&["SERVES"], [vec![Cell::new("yes").fg(Color::Green)]], screen.style(false));
        screen.write(text + "\x1b[38;5;10mhealthy\t\x1b]0;a\x07\r\u{9b}2J\n").unwrap();
        let (ours, theirs) = str::from_utf8(&out).unwrap().split_once("\x1b[39m\n").unwrap();
        assert!(ours.contains("\x1b[38;5;10myes"), "{ours:?}");
        assert_eq!(theirs, "\\u001b[38;5;10mhealthy\t\\u001b]0;a\\u0007\\u000d\\u009b2J\n");
    }
}
