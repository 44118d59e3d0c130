//! Reads the private keys that `--identity` names.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
};

use etcd_operator_backup::PrivateKeys;

use crate::{args::backup::KeyArgs, failure::Failure, progress};

/// None without `--identity`.
pub(in crate::commands) fn read(KeyArgs { identity }: &KeyArgs) -> Result<Option<PrivateKeys>, Failure> {
    // The program that writes a key may ask for a passphrase.
    progress::stop();
    let mut keys = Vec::new();
    for path in identity {
        let read = if path.as_os_str() == "-" {
            let _ = writeln!(io::stderr(), "Reading the keys from standard input");
            io::stdin().read_to_end(&mut keys)
        } else {
            File::open(path).and_then(|mut file| file.read_to_end(&mut keys))
        };
        read.map_err(Failure::file(path))?;
        keys.push(b'\n');
    }
    let names: Vec<_> = identity.iter().map(|path| path.to_string_lossy()).collect();
    Ok((!identity.is_empty()).then(|| PrivateKeys { place: names.join(", "), text: keys }))
}
