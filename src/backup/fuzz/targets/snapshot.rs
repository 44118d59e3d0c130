#![no_main]

#[allow(dead_code, reason = "each target uses a part")]
#[path = "../folders.rs"]
mod folders;

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(folders::snapshot(input)));
