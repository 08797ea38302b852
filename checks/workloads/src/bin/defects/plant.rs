//! Copies the source, and plants the defects in the copy.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use crate::table::{DEFECTS, Defect};
use crate::{atomic, explorations, liveness};

/// The environment variable that names the defect to switch on.
pub(crate) const SWITCH: &str = "GRISTMILL_DEFECT";

pub(crate) fn all_defects() -> impl Iterator<Item = &'static Defect> {
    DEFECTS.iter().chain(atomic::DEFECTS).chain(liveness::DEFECTS).chain(explorations::DEFECTS)
}

pub(crate) fn copy_with_defects(folder: &Path) -> io::Result<()> {
    for file in source_files()? {
        let content = with_defects(&file)?;
        let copy = folder.join(&file);
        // A new modification time would make Cargo compile it again.
        if fs::read(&copy).is_ok_and(|old| old == content) {
            continue;
        }
        fs::create_dir_all(copy.parent().unwrap_or(folder))?;
        fs::write(copy, content)?;
    }
    Ok(())
}

fn source_files() -> io::Result<Vec<String>> {
    let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let listed = Command::new("git").args(arguments).current_dir(root()).stderr(Stdio::inherit()).output()?;
    if !listed.status.success() {
        return Err(io::Error::other("git cannot list the source files"));
    }
    let files = String::from_utf8_lossy(&listed.stdout);
    Ok(files.split('\0').filter(|file| root().join(file).is_file()).map(String::from).collect())
}

fn with_defects(file: &str) -> io::Result<Vec<u8>> {
    let mut content = fs::read(root().join(file))?;
    for defect in all_defects().filter(|defect| defect.file == file) {
        content = plant(defect, &String::from_utf8_lossy(&content))?.into_bytes();
    }
    Ok(content)
}

fn plant(Defect { name, file, text, replacement, .. }: &Defect, source: &str) -> io::Result<String> {
    let matches = source.matches(text).count();
    if matches != 1 {
        return Err(io::Error::other(format!("the defect {name} needs `{text}` once in {file}, not {matches} times")));
    }
    // The expression is self-contained, so that it also works in a crate without std.
    let switch = format!(
        "bool::from({{ extern crate std; use std::sync::LazyLock; static ON: LazyLock<bool> = \
         LazyLock::new(|| std::env::var({SWITCH:?}).is_ok_and(|name| name == {name:?})); *ON }})"
    );
    Ok(source.replace(text, &replacement.replace("$0", text).replace("$ON", &switch)))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_each_defect_occurs_once() -> io::Result<()> {
        all_defects().try_for_each(|defect| with_defects(defect.file).map(drop))
    }
}
