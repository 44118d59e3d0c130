//! `kubectl etcd man`.

use clap::CommandFactory as _;

use super::{Arguments, Failure, Screen};

pub(super) fn run(screen: &mut Screen<'_>) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_mangen::Man::new(Arguments::command().flatten_help(true)).render(&mut text)?;
    screen.write(&*String::from_utf8_lossy(&text))
}
