//! Keys with their values in a local file, because they may not fit into memory.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read as _, Write as _},
    path::PathBuf,
};

use prost::Message as _;

use crate::{
    failure::{Failure, failure},
    object::Pair,
};

/// Each encoded [`Pair`] follows its length.
pub(super) struct Spool {
    path: PathBuf,
    file: BufWriter<File>,
    length: u64,
}

impl Spool {
    pub(super) fn create(path: PathBuf) -> Result<Self, Failure> {
        let file = File::create(&path).map_err(|error| failure("write", &path, &error))?;
        Ok(Self { path, file: BufWriter::new(file), length: 0 })
    }

    /// Returns the offset of the pair.
    pub(super) fn add(&mut self, pair: &[u8]) -> Result<u64, Failure> {
        let (offset, length) = (self.length, (pair.len() as u64).to_be_bytes());
        self.length += (length.len() + pair.len()) as u64;
        let written = self.file.write_all(&length).and_then(|()| self.file.write_all(pair));
        written.map(|()| offset).map_err(|error| failure("write", &self.path, &error))
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.file.flush().map_err(|error| failure("write", &self.path, &error))
    }

    /// It has the pairs up to the last [`Self::flush`].
    pub(super) fn open(&self) -> Result<SpoolReader<'_>, Failure> {
        let file = File::open(&self.path).map_err(|error| failure("read", &self.path, &error))?;
        Ok(SpoolReader { spool: self, file: BufReader::new(file), position: 0 })
    }
}

/// As an iterator, it reads all pairs in the order in which they were added.
pub(super) struct SpoolReader<'a> {
    spool: &'a Spool,
    file: BufReader<File>,
    position: u64,
}

impl SpoolReader<'_> {
    pub(super) fn read(&mut self, offset: u64) -> Result<Pair, Failure> {
        let mut read = || -> io::Result<Pair> {
            self.file.seek_relative(offset.cast_signed() - self.position.cast_signed())?;
            let mut length = [0; 8];
            self.file.read_exact(&mut length)?;
            let mut pair = vec![0; u64::from_be_bytes(length) as usize];
            self.file.read_exact(&mut pair)?;
            self.position = offset + (length.len() + pair.len()) as u64;
            Pair::decode(bytes::Bytes::from(pair)).map_err(io::Error::other)
        };
        read().map_err(|error| failure("read", &self.spool.path, &error))
    }
}

impl Iterator for SpoolReader<'_> {
    type Item = Result<Pair, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.position < self.spool.length).then(|| self.read(self.position))
    }
}
