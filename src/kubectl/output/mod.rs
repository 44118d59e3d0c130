//! Output for terminals and scripts.

pub(crate) mod go_plugin;
mod layout;
mod screen;
pub(crate) mod tables;
mod text;
pub(crate) mod units;

pub(crate) use layout::{Cell, Color, Style, table};
pub use screen::Screen;
pub(crate) use text::Text;
