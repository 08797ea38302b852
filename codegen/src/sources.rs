//! Finds, reads and links the files.
//!
//! A file is identified by its canonical path, not by its name as in `protoc`. A file that is imported under two names
//! is therefore read once, and two files may have the same name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use prost_types::FileDescriptorProto;
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::DescriptorPool;

use crate::editions;
use crate::error::Error;

/// Services of protoactor-go import this from its Go module, which a Rust project does not have.
const GRAIN_OPTIONS: &str = "protoc-gen-go-grain/options/options.proto";

/// The names and numbers that those services rely on.
const GRAIN_OPTIONS_STUB: &str = "syntax = 'proto3'; package options; import 'google/protobuf/descriptor.proto';
    extend google.protobuf.MethodOptions { .options.MethodOptions method_options = 50000; }
    message MethodOptions { bool reenterable = 1; bool future = 2; }";

/// The given files and their transitive imports.
pub(crate) struct Sources {
    pub(crate) pool: DescriptorPool,
    /// The names of the given files in the pool.
    pub(crate) given: Vec<String>,
    /// Every file that was read.
    pub(crate) paths: Vec<PathBuf>,
    /// A `FileDescriptorSet` with custom options, without comments.
    pub(crate) encoded: Vec<u8>,
    pub(crate) warnings: Vec<String>,
}

impl Sources {
    pub(crate) fn read(files: &[impl AsRef<Path>], includes: &[PathBuf]) -> Result<Self, Error> {
        let files: Vec<&Path> = files.iter().map(AsRef::as_ref).collect();
        let folders: BTreeSet<_> = files.iter().filter_map(|file| file.parent()).collect();
        let missing = includes
            .iter()
            .filter(|root| !root.is_dir())
            .map(|root| format!("the import root {root:?} is not a directory"));
        let link = |order| {
            Reader {
                includes,
                folders: &folders,
                order,
                files: BTreeMap::new(),
                parsed: Parsed::default(),
                warnings: missing.clone().collect(),
            }
            .link(&files)
        };
        // Files named `common.proto` in two folders may be copies, of which only one must be read, or different files.
        link(SearchOrder::GivenFirst).or_else(|_| link(SearchOrder::ImporterFirst))
    }
}

/// Which is searched first for an import: the folders of the given files, or that of the importing file.
#[derive(Clone, Copy)]
enum SearchOrder {
    GivenFirst,
    ImporterFirst,
}

struct SourceFile {
    /// Its name in the pool.
    name: String,
    /// The path by which it was found.
    path: PathBuf,
}

struct Reader<'a> {
    includes: &'a [PathBuf],
    /// The folders of the given files.
    folders: &'a BTreeSet<&'a Path>,
    order: SearchOrder,
    /// Keyed by canonical path.
    files: BTreeMap<PathBuf, SourceFile>,
    parsed: Parsed,
    warnings: Vec<String>,
}

impl Reader<'_> {
    fn link(mut self, files: &[&Path]) -> Result<Sources, Error> {
        let given = files.iter().map(|file| self.read_given(file)).collect::<Result<Vec<_>, _>>()?;
        let mut compiler = Compiler::with_file_resolver(self.parsed);
        compiler.include_imports(true).open_files(&given)?;
        let paths = self.files.into_values().map(|file| file.path).collect();
        Ok(Sources {
            pool: compiler.descriptor_pool(),
            given,
            paths,
            warnings: self.warnings,
            encoded: compiler.encode_file_descriptor_set(),
        })
    }

    fn read_given(&mut self, file: &Path) -> Result<String, Error> {
        let Some(path) = find(file, [Path::new("")].into_iter().chain(self.roots(None))) else {
            return Ok(built_in(&file.to_string_lossy())?.name().into());
        };
        let name = self.includes.iter().find_map(|root| path.strip_prefix(root).ok());
        let parts = name.or(path.file_name().map(Path::new)).unwrap_or(file).iter().filter(|part| *part != "..");
        self.read(&path, parts.map(|part| part.to_string_lossy()).collect::<Vec<_>>().join("/"))
    }

    /// Reads a file and its imports, and returns its name. That is `name`, unless the file already has one or `name` is
    /// taken.
    fn read(&mut self, path: &Path, name: String) -> Result<String, Error> {
        let unreadable = |error: io::Error| {
            let text = format!("{}: {error}: make the file readable", path.display());
            protox::Error::from(io::Error::new(error.kind(), text))
        };
        let canonical = path.canonicalize().map_err(unreadable)?;
        if let Some(known) = self.files.get(&canonical) {
            return Ok(known.name.clone());
        }
        let name = self.unique_name(name, &canonical);
        self.files.insert(canonical, SourceFile { name: name.clone(), path: path.into() });

        let text = decode(&fs::read(path).map_err(unreadable)?);
        if let Some(index) = text.lines().position(hides_a_line) {
            let problem = "a comment continues after a carriage return: save the file with LF or CRLF line ends";
            self.warnings.push(format!("{}:{}: {problem}", path.display(), index + 1));
        }

        let mut file = editions::parse(&name, text.trim_start_matches('\u{feff}'))?;
        for import in &mut file.dependency {
            // The compiler resolves the remaining imports from its built-in files, or reports them as missing.
            if let Some(found) = self.find_import(import, path) {
                self.warn_if_shadowed(import, path, &found);
                *import = self.read(&found, import.clone())?;
            }
        }
        self.parsed.0.insert(name.clone(), file);
        Ok(name)
    }

    /// Prepends the folders of a file to its name, until no other file has that name.
    fn unique_name(&self, mut name: String, canonical: &Path) -> String {
        let components: Vec<_> = canonical.iter().skip(1).collect();
        let mut above = components.into_iter().rev().skip(name.split('/').count());
        while self.files.values().any(|other| other.name == name) {
            let folder = above.next().map_or("_".into(), |folder| folder.to_string_lossy());
            name = format!("{folder}/{name}");
        }
        name
    }

    /// Warns if a different file with the name of an import is next to the importing one.
    fn warn_if_shadowed(&mut self, import: &str, importer: &Path, found: &Path) {
        let sibling = importer.with_file_name(import);
        if self.includes.is_empty() && fs::read(&sibling).is_ok_and(|it| fs::read(found).ok() != Some(it)) {
            let remedy = "import it by its path from a root, see `Builder::include`";
            self.warnings.push(format!("{importer:?} imports {found:?} and not {sibling:?}: {remedy}"));
        }
    }

    fn find_import(&self, import: &str, importer: &Path) -> Option<PathBuf> {
        let above = importer.ancestors().skip(1).filter(|_| !import.starts_with("google/protobuf/"));
        let nearest = match self.order {
            SearchOrder::GivenFirst => None,
            SearchOrder::ImporterFirst => importer.parent(),
        };
        find(Path::new(import), self.roots(nearest).chain(above))
    }

    fn roots<'a>(&'a self, nearest: Option<&'a Path>) -> impl Iterator<Item = &'a Path> {
        self.includes.iter().map(PathBuf::as_path).chain(nearest).chain(self.folders.iter().copied())
    }
}

#[derive(Default)]
struct Parsed(BTreeMap<String, FileDescriptorProto>);

impl FileResolver for Parsed {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        self.0.get(name).map_or_else(|| built_in(name), |file| Ok(file.clone().into()))
    }
}

fn built_in(name: &str) -> Result<File, protox::Error> {
    if name.ends_with(GRAIN_OPTIONS) {
        File::from_source(name, GRAIN_OPTIONS_STUB)
    } else {
        GoogleFileResolver::new().open_file(name)
    }
}

fn find<'a>(file: &Path, roots: impl Iterator<Item = &'a Path>) -> Option<PathBuf> {
    roots.map(|root| root.join(file)).find(|path| path.is_file())
}

/// Lossy, since `protoc` accepts comments in other encodings.
fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into(),
    };
    // Only a line feed ends a comment, so the first one would hide the rest of a file with CR line ends.
    if text.trim_end().contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Whether a `//` comment includes what an editor shows as the next line, in a file with mixed line ends.
fn hides_a_line(line: &str) -> bool {
    line.split_once("//").is_some_and(|(_, comment)| comment.trim_end().contains('\r'))
}
