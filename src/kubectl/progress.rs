//! Says on stderr what a command is waiting for, once it has been silent for a moment. A terminal gets one live line, and a pipe
//! one plain line for each step.
//!
//! There is one stderr, so the state is global. A thread draws it, because a command may block the runtime.

#![allow(clippy::disallowed_methods, reason = "the thread is outside the runtime, and may sleep")]

use std::{
    io::{self, Write as _},
    sync::{LazyLock, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use etcd_operator_api::printable;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// A step that ends sooner is not shown.
const SILENCE: Duration = Duration::from_millis(700);
const TICK: Duration = Duration::from_millis(100);

const SPINNER: &str = "{spinner} {elapsed:>3}  {wide_msg}";
const BAR: &str = "{spinner} {elapsed:>3}  {msg} {wide_bar} {decimal_bytes} of {decimal_total_bytes}";

static LINE: LazyLock<Mutex<Line>> = LazyLock::new(|| {
    let now = Instant::now();
    Mutex::new(Line { began: now, last_output: now, step: None, drawn: None })
});

struct Line {
    began: Instant,
    last_output: Instant,
    step: Option<Step>,
    drawn: Option<ProgressBar>,
}

struct Step {
    text: String,
    /// Done, and in all.
    bytes: Option<(u64, u64)>,
    /// Whether a pipe has it already.
    is_printed: bool,
}

impl Line {
    fn draw(&mut self, is_live: bool) {
        let Some(step) = self.step.as_mut().filter(|_| self.last_output.elapsed() >= SILENCE) else { return };
        if !is_live {
            if !std::mem::replace(&mut step.is_printed, true) {
                let _ = writeln!(io::stderr(), "{:>3}s  {}", self.began.elapsed().as_secs(), step.text);
                self.last_output = Instant::now();
            }
            return;
        }
        let line = self.drawn.get_or_insert_with(|| ProgressBar::new(0).with_elapsed(self.began.elapsed()));
        if let Ok(style) = ProgressStyle::with_template(if step.bytes.is_some() { BAR } else { SPINNER }) {
            line.set_style(style);
        }
        let (done, total) = step.bytes.unwrap_or_default();
        line.update(|state| {
            state.set_len(total);
            state.set_pos(done);
        });
        line.set_message(step.text.clone());
    }

    fn erase(&mut self) {
        self.drawn.take().inspect(ProgressBar::finish_and_clear);
    }
}

fn lock() -> MutexGuard<'static, Line> {
    LINE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn set(text: &str, is_printed: bool) {
    lock().step = Some(Step { text: printable(text, &[]), bytes: None, is_printed });
}

/// Begins to draw. Without this call, nothing is shown.
pub fn start() {
    let is_live = !ProgressDrawTarget::stderr().is_hidden();
    thread::spawn(move || {
        loop {
            lock().draw(is_live);
            thread::sleep(TICK);
        }
    });
}

/// Names the step that begins now.
pub(crate) fn show(text: impl AsRef<str>) {
    set(text.as_ref(), false);
}

/// The same for a step that the command itself prints to a pipe.
pub(crate) fn show_on_terminal(text: &str) {
    set(text, true);
}

/// Gives the current step a bar.
pub(crate) fn advance(done: u64, total: u64) {
    if let Some(step) = &mut lock().step {
        step.bytes = Some((done, total));
    }
}

/// Shows nothing until the next step.
pub fn stop() {
    let mut line = lock();
    line.step = None;
    line.erase();
}

/// Erases the live line while `write` uses the terminal.
pub(crate) fn suspend<T>(write: impl FnOnce() -> T) -> T {
    let mut line = lock();
    line.erase();
    let written = write();
    line.last_output = Instant::now();
    written
}
