//! The libraries' readers for gzip and zstd, each with one correction.

use std::io::{self, BufRead, ErrorKind, Read};

use flate2::bufread::GzDecoder;

use super::refusal;

/// Any number of members. flate2's `MultiGzDecoder` refuses zeros after the last one, which the tar of macOS and BSD writes
/// to a pipe.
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

/// Any number of frames. A window that does not fit into half of the memory is refused: after an OOM kill, the status could
/// not name the cause.
pub(super) struct Zstd<R> {
    decoder: zstd::Decoder<'static, R>,
    memory: u64,
}

impl<R: BufRead> Zstd<R> {
    /// `memory` is the limit of this process, in bytes.
    pub(super) fn new(input: R, memory: u64) -> io::Result<Self> {
        let mut decoder = zstd::Decoder::with_buffer(input)?;
        // The format allows windows from 1 KiB to 2 GiB.
        decoder.window_log_max((memory / 2).clamp(1 << 10, 1 << 31).ilog2())?;
        Ok(Self { decoder, memory })
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The library's errors have only a message.
        self.decoder.read(buffer).map_err(|error| match error.to_string().as_str() {
            "Frame requires too much memory for decoding" => refusal(format!(
                "its zstd window does not fit into the Pod's memory limit of {} MiB. Raise the limit, or \
                 compress the file without --long and --ultra",
                self.memory >> 20
            )),
            "Dictionary mismatch" => {
                refusal("it was compressed with a zstd dictionary. Unpack it first".to_owned())
            }
            // Within an archive, the kind Other means a bad tar header.
            why if error.kind() == ErrorKind::Other => io::Error::new(ErrorKind::InvalidData, why),
            _ => error,
        })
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
    fn a_window_that_does_not_fit_into_half_of_the_memory_is_refused() {
        let unpack = |mib: u64, flags: &str| {
            let script = format!("head -c {mib}M /dev/zero | zstd {flags}");
            let packed = Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
            io::copy(&mut Zstd::new(packed.as_slice(), 8 << 20)?, &mut io::sink()).map(|bytes| bytes >> 20)
        };
        assert_eq!(unpack(12, "--long=22").unwrap(), 12);
        assert_eq!(unpack(12, "-3").unwrap(), 12);
        let refused = unpack(12, "--long=23").unwrap_err().to_string();
        assert!(refused.contains("memory limit of 8 MiB"), "{refused}");
    }
}
