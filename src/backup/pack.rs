//! Compresses and encrypts what is stored, in the formats of the programs zstd and age.

use std::{
    io::{self, Write},
    mem,
    sync::{Arc, Mutex, PoisonError},
};

use age::stream::StreamWriter;
use etcd_operator_task::Packing;

use crate::{failure::Failure, keys};

fn failure(error: io::Error) -> Failure {
    Failure::Transient(format!("cannot compress or encrypt: {error}"))
}

/// Packs one file in memory, piece by piece.
pub(crate) struct Packer {
    input: Compressed,
    packed: Buffer,
}

impl Packer {
    pub(crate) fn begin(packing: &Packing) -> Result<Self, Failure> {
        Self::begin_at(packing, zstd::DEFAULT_COMPRESSION_LEVEL)
    }

    pub(crate) fn begin_at(
        Packing { compressed, recipients }: &Packing,
        level: i32,
    ) -> Result<Self, Failure> {
        let packed = Buffer::default();
        let encrypted = match recipients {
            Some(recipients) => {
                Encrypted::Age(keys::encryptor(recipients)?.wrap_output(packed.clone()).map_err(failure)?)
            }
            None => Encrypted::No(packed.clone()),
        };
        let input = if *compressed {
            let mut zstd = zstd::Encoder::new(encrypted, level).map_err(failure)?;
            zstd.include_checksum(true).map_err(failure)?;
            Compressed::Zstd(zstd)
        } else {
            Compressed::No(encrypted)
        };
        Ok(Self { input, packed })
    }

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
