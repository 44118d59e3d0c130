//! The floors of `lib.rs`: a file uses its own floor and those below it, and no two files use each other, not even by way of
//! others. So core can be read upwards, and a change is felt above it only.

#![allow(clippy::panic, clippy::expect_used, reason = "a helper of a test fails the test")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    iter::Peekable,
    path::Path,
    str::Chars,
};

/// From the lowest up. A room is a file in one of the open floors, or a whole floor.
const FLOORS: [&[&str]; 7] = [
    &["facts"],
    &["evidence"],
    &["guard"],
    &["action"],
    &["topics"],
    &["cluster", "member", "snapshot", "prefix", "schedule", "verification", "policy", "status", "upkeep"],
    &["memory"],
];

/// Floors whose files are rooms of their own.
const OPEN: [&str; 3] = ["facts", "evidence", "topics"];

/// Every path of a use tree that follows `crate::`.
fn paths(rest: &mut Peekable<Chars<'_>>, before: &str, found: &mut Vec<String>) {
    let mut path = before.to_owned();
    while let Some(c) = rest.next_if(|c| c.is_alphanumeric() || matches!(c, '_' | ':' | '{')) {
        if c != '{' {
            path.push(c);
            continue;
        }
        while rest.peek().is_some_and(|c| *c != '}') {
            paths(rest, &path, found);
            rest.next_if(|c| matches!(c, ',' | ' ' | '\n' | '*'));
        }
        rest.next();
        return;
    }
    if path != before {
        found.push(path);
    }
}

/// The rooms, each with its floor and what it uses.
fn rooms() -> BTreeMap<String, (usize, BTreeSet<String>)> {
    let (mut texts, mut floors) = (BTreeMap::<String, String>::new(), BTreeMap::new());
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (floor, names) in FLOORS.iter().enumerate() {
        for name in *names {
            let files = fs::read_dir(root.join(name)).map_or_else(
                |_| vec![root.join(format!("{name}.rs"))],
                |files| files.map(|file| file.expect("an entry").path()).collect(),
            );
            for file in files {
                let stem = file.file_stem().expect("a name").to_string_lossy().into_owned();
                let room = if OPEN.contains(name) { stem } else { (*name).to_owned() };
                if room != "mod" {
                    let text =
                        fs::read_to_string(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
                    texts.entry(room.clone()).or_default().push_str(&text);
                    floors.insert(room, floor);
                }
            }
        }
    }
    let uses = |text: &str| {
        let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let mut found = vec![];
        for rest in code.join("\n").split("crate::").skip(1) {
            paths(&mut rest.chars().peekable(), "", &mut found);
        }
        let room = |path: &String| {
            let mut parts = path.split("::");
            let first = parts.next().unwrap_or_default();
            if OPEN.contains(&first) { parts.next().unwrap_or_default().to_owned() } else { first.to_owned() }
        };
        found.iter().map(room).collect::<BTreeSet<String>>()
    };
    texts.into_iter().map(|(room, text)| (room.clone(), (floors[&room], uses(&text)))).collect()
}

#[test]
fn every_file_uses_its_own_floor_and_those_below() {
    let rooms = rooms();
    assert!(rooms.len() > 40, "only {} rooms were found", rooms.len());
    let mut wrong = vec![];
    for (room, (floor, uses)) in &rooms {
        for used in uses {
            match rooms.get(used) {
                Some((below, _)) if below <= floor => {}
                Some(_) => wrong.push(format!("{room} uses {used}, which is above it")),
                None => wrong.push(format!("{room} uses {used}, which is on no floor")),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn no_two_files_use_each_other() {
    let mut rooms = rooms();
    // Who uses nobody that is left, or is used by nobody, is in no circle.
    loop {
        let uses = |one: &String, other: &String| one != other && rooms[one].1.contains(other);
        let in_between = |room: &&String| {
            rooms.keys().any(|other| uses(room, other)) && rooms.keys().any(|other| uses(other, room))
        };
        let Some(free) = rooms.keys().find(|room| !in_between(room)).cloned() else { break };
        rooms.remove(&free);
    }
    assert!(rooms.is_empty(), "a circle of {:?}", rooms.keys());
}
