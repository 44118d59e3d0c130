//! Reads a file that may be encrypted, compressed or in an archive, and streams the one snapshot in it.
//!
//! Formats are recognised by content, never by name. Nothing is written to disk. The decoders block, so they run in their
//! own thread.

mod decoders;
mod source;
mod zip_index;

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read},
    sync::Arc,
};

use bytes::Bytes;
use etcd_operator_core::time::Time;
use flate2::read::DeflateDecoder;
use futures::{StreamExt, stream};
use rawzip::{CompressionMethod, RangeReader};
use tokio::sync::mpsc;

use self::{
    decoders::{Gzip, Zstd, memory_limit},
    source::Source,
};
use crate::{
    bolt,
    failure::Failure,
    integrity::{IntegrityError, Kind, recognise},
    keys::{self, Identities, NoKey},
    location::{Chunks, Location, Metadata},
    settings::Settings,
};

/// Bytes needed to recognise a format: the first header of a tar archive.
const HEAD: usize = 512;
/// Bytes that are passed on at once.
const CHUNK: u64 = 1 << 20;
/// Maximum nesting of formats. A `.tar.gz` in a zip archive has three.
const DEPTH: usize = 4;
/// By how much a member's own file may exceed twice the size in its header. bbolt doubles the file, or adds 16 MiB.
const SLACK: u64 = 32 << 20;

/// A snapshot, or the file of a prefix. Only the end of `chunks` shows whether its packing was whole.
pub(crate) struct Content {
    /// None if it is packed.
    pub(crate) size: Option<u64>,
    pub(crate) modified: Time,
    pub(crate) chunks: Chunks,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Age,
    Gzip,
    Zstd,
    Zip,
    Tar,
}

impl Format {
    fn of(head: &[u8]) -> Option<Self> {
        match head {
            _ if recognise(head).is_ok() => None,
            _ if head.starts_with(keys::MAGIC) => Some(Self::Age),
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            // The second is a skippable frame, with which pzstd begins.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            // An entry, the end of an empty archive, and the mark of one that may be split.
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] | [b'P', b'K', 7, 8, ..] => Some(Self::Zip),
            _ if head.get(257..262) == Some(b"ustar") => Some(Self::Tar),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Age => "age",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Zip => "zip",
            Self::Tar => "tar",
        }
    }
}

/// Begins to read what is at `location`. A file that is not packed is passed on as it is.
pub(crate) async fn open(location: &Arc<dyn Location>, settings: &Settings) -> Result<Content, Failure> {
    let found = location.find().await?;
    let uri = location.uri();
    let advice = if uri.starts_with("s3:") {
        ". Check s3.key, s3.bucket, and that s3.endpoint does not repeat the bucket"
    } else {
        ""
    };
    let Metadata { size, modified, .. } =
        found.ok_or_else(|| Failure::Transient(format!("there is no snapshot at {uri}{advice}")))?;
    let (mut rest, mut head) = (location.read(0).await?.fuse(), Vec::new());
    while head.len() < HEAD
        && let Some(chunk) = rest.next().await
    {
        head.extend_from_slice(&chunk?);
    }
    let format = Format::of(&head);
    let chunks = stream::iter([Ok(Bytes::from(head))]).chain(rest).boxed();
    let Some(format) = format else { return Ok(Content { size: Some(size), modified, chunks }) };

    let source = Source::new(location.clone(), size, chunks);
    let (out, mut unpacked) = mpsc::channel(2);
    let identities = Identities::read(settings);
    let started = std::thread::Builder::new().spawn(move || {
        let mut search = Search { out, identities, found: None, skipped: Vec::new() };
        if let Err(refused) = search.run(format, &source, uri) {
            let _ = search.out.blocking_send(Err(source.failure().unwrap_or(refused)));
        }
    });
    started.map_err(|error| Failure::Transient(format!("cannot start a thread: {error}")))?;
    Ok(Content {
        size: None,
        modified,
        chunks: stream::poll_fn(move |context| unpacked.poll_recv(context)).boxed(),
    })
}

/// An error whose text is the whole reason.
fn refusal(why: String) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, why)
}

/// The error of a decoder that does not say whether its input has ended.
fn broken(input: &mut impl BufRead, why: &str) -> io::Error {
    match input.fill_buf() {
        Ok([]) => ErrorKind::UnexpectedEof.into(),
        Ok(_) => io::Error::new(ErrorKind::InvalidData, why),
        Err(error) => error,
    }
}

/// A walk through everything in a file.
struct Search {
    out: mpsc::Sender<Result<Bytes, Failure>>,
    identities: Identities,
    /// Name of the entry that was passed on.
    found: Option<String>,
    /// What else was there, and why it is no snapshot.
    skipped: Vec<String>,
}

impl Search {
    fn run(&mut self, format: Format, source: &Source, uri: String) -> Result<(), Failure> {
        let walked = match format {
            Format::Zip => self.zip(source),
            _ => self.file("its content", &mut RangeReader::new(source, 0..source.size), 0),
        };
        let format = format.name();
        let why = match walked {
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<NoKey>()) => {
                return Err(Failure::NoKey { uri, why: error.to_string() });
            }
            Err(error) => match error.kind() {
                ErrorKind::Unsupported => error.to_string(),
                ErrorKind::UnexpectedEof => format!("it was cut short: its {format} data ends too early"),
                _ => format!("its {format} data is damaged: {error}"),
            },
            Ok(()) if self.found.is_some() => return Ok(()),
            Ok(()) if self.skipped.is_empty() => format!("its {format} data is empty"),
            Ok(()) => format!("its {format} data holds no snapshot ({})", self.skipped.join("; ")),
        };
        Err(Failure::Permanent(format!("{uri} cannot be restored: {why}")))
    }

    /// Only a few entries are named, and those with a special reason first.
    fn skip(&mut self, name: &str, why: &IntegrityError) {
        let at = match why {
            IntegrityError::Empty => return,
            IntegrityError::Foreign => self.skipped.len(),
            _ => 0,
        };
        self.skipped.insert(at, format!("{name}: {why}"));
        self.skipped.truncate(3);
    }

    fn file(&mut self, name: &str, reader: &mut dyn Read, depth: usize) -> io::Result<()> {
        let mut head = Vec::new();
        reader.take(HEAD as u64).read_to_end(&mut head)?;
        let mut all = BufReader::with_capacity(64 << 10, head.as_slice().chain(reader));
        match (Format::of(&head).filter(|_| depth < DEPTH), recognise(&head)) {
            (Some(Format::Age), _) => return self.file(name, &mut self.identities.decrypt(all)?, depth + 1),
            (Some(Format::Gzip), _) => return self.file(name, &mut Gzip::new(all), depth + 1),
            (Some(Format::Zstd), _) => {
                return self.file(name, &mut Zstd::new(all, memory_limit())?, depth + 1);
            }
            (Some(Format::Tar), _) => return self.tar(&mut all, depth + 1),
            (None, Ok(kind)) => return self.stream_snapshot(name, &kind, &mut all),
            // Its index is at its end, which a stream cannot jump to.
            (Some(Format::Zip), _) => self.skip(name, &IntegrityError::Packed("zip within another format")),
            (None, Err(why)) => self.skip(name, &why),
        }
        Ok(())
    }

    fn stream_snapshot(&mut self, name: &str, kind: &Kind, reader: &mut dyn Read) -> io::Result<()> {
        if let Some(first) = self.found.replace(name.to_owned()) {
            return Err(refusal(format!(
                "it holds more than one snapshot: {first} and {name}. Unpack it, and name one of them"
            )));
        }
        let (mut size, mut known) = (0, None);
        loop {
            let mut chunk = Vec::with_capacity(CHUNK as usize);
            if reader.take(CHUNK).read_to_end(&mut chunk)? == 0 {
                return Ok(());
            }
            size += chunk.len() as u64;
            let known = *known.get_or_insert_with(|| bolt::size(&chunk).unwrap_or_default());
            // The reader of a prefix file stops by itself after the last key.
            if *kind == Kind::Database && size > known.saturating_mul(2).saturating_add(SLACK) {
                return Err(refusal(format!(
                    "it unpacks to far more than the {known} bytes that its database has, so it was damaged"
                )));
            }
            self.out.blocking_send(Ok(chunk.into())).map_err(|_| ErrorKind::BrokenPipe)?;
        }
    }

    fn tar(&mut self, reader: &mut impl BufRead, depth: usize) -> io::Result<()> {
        let walked = tar::Archive::new(&mut *reader).entries().and_then(|mut entries| {
            entries.try_for_each(|entry| {
                let mut entry = entry?;
                let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
                // The library would take the map of its holes for content.
                if name.contains("GNUSparseFile.") {
                    self.skip(&name, &IntegrityError::Packed("tar's sparse pax format"));
                    return Ok(());
                }
                self.file(&name, &mut entry, depth)
            })
        });
        match walked {
            // The library's own errors quote what it took for a header, which may be stored values.
            Err(error) if error.kind() == ErrorKind::Other => {
                Err(broken(reader, "a tar header is not valid"))
            }
            Err(error) => Err(error),
            // The checksum of the compression comes after the end of the archive.
            Ok(()) => io::copy(reader, &mut io::sink()).map(drop),
        }
    }

    /// Goes by the index at the end. An entry that was written to a pipe has no size in its own header.
    fn zip(&mut self, source: &Source) -> io::Result<()> {
        let invalid = |error: rawzip::Error| io::Error::new(ErrorKind::InvalidData, error);
        let mut buffer = vec![0; rawzip::MAX_CENTRAL_DIRECTORY_RECORD_SIZE];
        let archive = zip_index::locate(source, &mut buffer)?;
        let mut index = archive.entries(&mut buffer);
        while let Some(entry) = index.next_entry().map_err(invalid)? {
            if entry.is_dir() {
                continue;
            }
            let name = String::from_utf8_lossy(entry.file_path().as_bytes()).into_owned();
            if entry.flags().is_encrypted() {
                self.skip(&name, &IntegrityError::Encrypted);
                continue;
            }
            let data = archive.get_entry(entry.wayfinder()).map_err(invalid)?;
            let unpacked: Box<dyn Read + '_> = match entry.compression_method() {
                CompressionMethod::STORE => Box::new(data.reader()),
                CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(data.reader())),
                other => {
                    self.skip(&name, &IntegrityError::Packed(other.name().unwrap_or("an unknown method")));
                    continue;
                }
            };
            self.file(&name, &mut data.verifying_reader(unpacked), 1)?;
        }
        Ok(())
    }
}
