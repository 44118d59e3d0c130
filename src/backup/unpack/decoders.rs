//! Readers for gzip and zstd that accept what the programs of these names accept.

use std::io::{self, BufRead, ErrorKind, Read};

use flate2::bufread::GzDecoder;
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, get_error_name};

use super::refusal;

/// Any number of members. What follows the last is ignored, such as the zeros that fill a block.
pub(super) struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Gzip<R> {
    pub(super) fn new(input: R) -> Self {
        Self(Some(GzDecoder::new(input)))
    }
}

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            let more = member.get_mut().fill_buf()?.starts_with(&[0x1f]);
            self.0 = self.0.take().filter(|_| more).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// Any number of frames, skippable ones too, with any window that fits into memory.
pub(super) struct Zstd<R> {
    input: R,
    context: DCtx<'static>,
    /// Bytes that the current frame has produced. None between frames.
    decoded: Option<u64>,
    memory: u64,
}

impl<R: BufRead> Zstd<R> {
    /// `memory` is the limit of this process, in bytes.
    pub(super) fn new(input: R, memory: u64) -> Self {
        let mut context = DCtx::create();
        // The most that the format allows. Only the part of a window that data fills takes memory.
        let _ = context.set_parameter(DParameter::WindowLogMax(31));
        Self { input, context, decoded: None, memory }
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let available = self.input.fill_buf()?;
            if buffer.is_empty() || available.is_empty() && self.decoded.is_none() {
                return Ok(0);
            }
            let (mut input, mut output) = (InBuffer::around(available), OutBuffer::around(&mut *buffer));
            let step = self.context.decompress_stream(&mut output, &mut input);
            let (read, written) = (input.pos(), output.pos());
            self.input.consume(read);
            let decoded = self.decoded.unwrap_or_default() + written as u64;
            match step.map_err(get_error_name) {
                Ok(0) => self.decoded = None,
                Ok(_) if read + written == 0 => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) => self.decoded = Some(decoded),
                Err("Dictionary mismatch") => {
                    return Err(refusal(
                        "it was compressed with a zstd dictionary. Unpack it first".to_owned(),
                    ));
                }
                Err(why) => return Err(io::Error::new(ErrorKind::InvalidData, why)),
            }
            // After an OOM kill the status could not name the cause.
            if decoded.min(self.context.sizeof() as u64) > self.memory / 2 {
                return Err(refusal(format!(
                    "its zstd window does not fit into the Pod's memory limit of {} MiB. Raise the limit, or \
                     compress the file without --long and --ultra",
                    self.memory >> 20
                )));
            }
            if written > 0 {
                return Ok(written);
            }
        }
    }
}

/// The container's memory limit in bytes, by cgroup v2 or v1.
pub(super) fn memory_limit() -> u64 {
    let files = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    files.iter().find_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs the program zstd"]
    fn a_long_window_is_refused_only_if_the_data_fills_the_memory() {
        let unpack = |mib: u64, flags: &str| {
            let script = format!("head -c {mib}M /dev/zero | zstd {flags}");
            let packed = Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
            io::copy(&mut Zstd::new(packed.as_slice(), 8 << 20), &mut io::sink()).map(|bytes| bytes >> 20)
        };
        assert_eq!(unpack(3, "--long=31").unwrap(), 3);
        assert_eq!(unpack(12, "-3").unwrap(), 12);
        let refused = unpack(12, "--long=31").unwrap_err().to_string();
        assert!(refused.contains("memory limit of 8 MiB"), "{refused}");
    }
}
