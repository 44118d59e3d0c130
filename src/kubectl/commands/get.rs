//! `kubectl etcd get`: prints the value that a key had.

use etcd_operator_backup::{Selection, prefix::Source, read_literal, show_bytes, to_pattern};
use etcd_operator_core::kinds::windows::Target;

use super::{
    place::Place,
    state::{States, parse_point},
};
use crate::{args::keys::GetArgs, connect::Session, failure::Failure, output::Screen, progress};

pub(super) async fn run(session: &Session, args: &GetArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (target, typed) = (parse_point(&args.at)?, args.key.as_encoded_bytes());
    if typed.is_empty() {
        return Err(Failure::refused("the key is empty"));
    }
    let place =
        Place::find(session, args.place.as_deref(), &args.etcd, args.backup.options.of.as_deref()).await?;
    let states = States::open(&place, &args.backup, &session.flags).await?;
    // A key may itself have the text `\x00`, so it is first taken as it is typed.
    let escaped = args.key.to_str().filter(|text| text.contains(r"\x"));
    let keys = Vec::from_iter(
        [typed.to_vec()].into_iter().chain(escaped.map(|text| read_literal(&text.replace('*', r"\*")))),
    );
    let value = read_first(&states, target, &keys).await?;
    progress::stop();
    let value = value.ok_or_else(|| {
        Failure::Qualified(format!("{} has no key {} at {}", place.name(), show_bytes(typed), args.at))
    })?;
    if !screen.is_live() {
        return screen.write_bytes(&value);
    }
    if str::from_utf8(&value).is_err()
        || value.iter().any(|byte| byte.is_ascii_control() && !b"\n\t".contains(byte))
    {
        Screen::print_note("The value is not text, so it is escaped. A pipe or a file gets its exact bytes");
        return screen.println(&*show_bytes(&value));
    }
    screen.println(String::from_utf8_lossy(value.strip_suffix(b"\n").unwrap_or(&value)).into_owned())
}

/// The value of the first of `keys` that exists.
async fn read_first(
    states: &States<'_>,
    target: Target,
    keys: &[Vec<u8>],
) -> Result<Option<Vec<u8>>, Failure> {
    // A scan would read all keys that begin with it.
    if let Ok(Source::Etcd(etcd, revision)) = states.find_own(target).await {
        let found = futures::future::try_join_all(keys.iter().map(|key| etcd.get_at(key, revision))).await?;
        return Ok(found.into_iter().flatten().next().map(|entry| entry.value));
    }
    let selection = Selection::new("", &Vec::from_iter(keys.iter().map(|key| to_pattern(key))))?;
    let found = states.read(target, &selection, "keys").await?.read()?.collect::<Result<Vec<_>, _>>()?;
    Ok(keys.iter().find_map(|key| found.iter().find(|pair| pair.key == *key)).map(|pair| pair.value.to_vec()))
}
