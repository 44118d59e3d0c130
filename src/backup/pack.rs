//! Compresses and encrypts what is stored, in the formats of the programs zstd and age.

use std::{
    io::{self, Write},
    mem,
    sync::{Arc, Mutex, PoisonError},
};

use age::stream::StreamWriter;
use etcd_operator_core::kinds::snapshot::file_name;

use crate::{failure::Failure, keys, settings::Settings};

/// How files are to be packed.
#[derive(Clone)]
pub(crate) struct Packing {
    pub(crate) compressed: bool,
    /// Public keys. None without encryption.
    pub(crate) recipients: Option<Vec<String>>,
}

impl Packing {
    pub(crate) fn read(settings: &Settings) -> Self {
        let keys = settings.optional("AGE_RECIPIENTS").unwrap_or_default();
        let encrypted = settings.optional("SNAPSHOT_DEST_KIND").is_some_and(|kind| kind.ends_with("+age"));
        Self {
            compressed: settings.optional("COMPRESSION").is_some(),
            recipients: encrypted.then(|| keys.split_whitespace().map(str::to_owned).collect()),
        }
    }

    pub(crate) fn is_plain(&self) -> bool {
        !self.compressed && self.recipients.is_none()
    }

    pub(crate) fn file_name(&self, snapshot: &str) -> String {
        file_name(snapshot, self.compressed, self.recipients.is_some())
    }

    pub(crate) fn begin(&self) -> Result<Packer, Failure> {
        self.begin_at(zstd::DEFAULT_COMPRESSION_LEVEL)
    }

    pub(crate) fn begin_at(&self, level: i32) -> Result<Packer, Failure> {
        let packed = Buffer::default();
        let encrypted = match &self.recipients {
            Some(recipients) => {
                Encrypted::Age(keys::encryptor(recipients)?.wrap_output(packed.clone()).map_err(failure)?)
            }
            None => Encrypted::No(packed.clone()),
        };
        let input = if self.compressed {
            let mut zstd = zstd::Encoder::new(encrypted, level).map_err(failure)?;
            zstd.include_checksum(true).map_err(failure)?;
            Compressed::Zstd(zstd)
        } else {
            Compressed::No(encrypted)
        };
        Ok(Packer { input, packed })
    }
}

fn failure(error: io::Error) -> Failure {
    Failure::Transient(format!("cannot compress or encrypt: {error}"))
}

/// Packs one file in memory, piece by piece.
pub(crate) struct Packer {
    input: Compressed,
    packed: Buffer,
}

impl Packer {
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let written = match &mut self.input {
            Compressed::Zstd(zstd) => zstd.write_all(bytes),
            Compressed::No(next) => next.write_all(bytes),
        };
        written.map_err(failure)
    }

    /// What has come out since it was last taken, once that has `least` bytes.
    pub(crate) fn take(&self, least: usize) -> Option<Vec<u8>> {
        let mut packed = self.packed.0.lock().unwrap_or_else(PoisonError::into_inner);
        let size = packed.len();
        (size >= least).then(|| mem::replace(&mut *packed, Vec::with_capacity(size)))
    }

    /// The rest.
    pub(crate) fn finish(self) -> Result<Vec<u8>, Failure> {
        let encrypted = match self.input {
            Compressed::Zstd(zstd) => zstd.finish().map_err(failure)?,
            Compressed::No(next) => next,
        };
        if let Encrypted::Age(age) = encrypted {
            age.finish().map_err(failure)?;
        }
        Ok(self.packed.take())
    }
}

enum Compressed {
    Zstd(zstd::Encoder<'static, Encrypted>),
    No(Encrypted),
}

enum Encrypted {
    Age(StreamWriter<Buffer>),
    No(Buffer),
}

impl Write for Encrypted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Age(age) => age.write(bytes),
            Self::No(buffer) => buffer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Shared, because age's writer does not lend its output before the end.
#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Buffer {
    fn take(&self) -> Vec<u8> {
        mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
