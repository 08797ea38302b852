//! The password file: lines of `host:port:database:user:password`.

use std::io;
use std::path::Path;

use gristmill_messages::{logging, text_file};

/// The password of the first line that matches the host, port, database and user.
pub(super) fn find(file: &Path, key: [&str; 4]) -> Option<Vec<u8>> {
    let content = match read(file) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            logging::warn!(file = %file.display(), %error, "the password file is ignored");
            return None;
        }
    };
    find_in(&content, key)
}

/// Like [`find`], in the content of a file.
pub(super) fn find_in(content: &[u8], key: [&str; 4]) -> Option<Vec<u8>> {
    let content = text_file::decode(content);
    let mut lines = content.split(|byte| *byte == b'\n').filter(|line| !line.starts_with(b"#"));
    let rest =
        lines.find_map(|line| key.into_iter().try_fold(line.strip_suffix(b"\r").unwrap_or(line), after_match))?;
    Some(field(rest).0).filter(|password| !password.is_empty())
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 != 0 {
        return Err(io::Error::other("other users have access to it: set its permissions to 0600"));
    }
    std::fs::read(file)
}

/// The rest of the line, if its first field matches.
fn after_match<'a>(line: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    let (value, rest) = field(line);
    // An IPv6 address matches even if its colons are not escaped.
    let verbatim = || line.strip_prefix(wanted.as_bytes())?.strip_prefix(b":").filter(|_| !wanted.contains('\\'));
    rest.filter(|_| line.starts_with(b"*:") || value == wanted.as_bytes()).or_else(verbatim)
}

/// The first field without its escapes, and what follows its colon if it has one.
fn field(line: &[u8]) -> (Vec<u8>, Option<&[u8]>) {
    let mut bytes = line.iter();
    let mut value = Vec::new();
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => return (value, Some(bytes.as_slice())),
            b'\\' => value.push(*bytes.next().unwrap_or(byte)),
            _ => value.push(*byte),
        }
    }
    (value, None)
}
