//! Folders that have grown for a long time.

mod bucket;
mod year;
