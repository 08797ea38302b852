//! `gristmill-build`.

use crate::type_of;

const _: () = {
    use gristmill_build::Builder;
    fn new() {
        type_of(&Builder::new()).is::<Builder>();
    }
    fn include(this: Builder, root: impl AsRef<std::path::Path>) {
        type_of(&Builder::include(this, root)).is::<Builder>();
    }
    fn kind(this: Builder, service: &str, kind: impl Into<String>) {
        type_of(&Builder::kind(this, service, kind)).is::<Builder>();
    }
    fn turn(this: Builder, name: &str) {
        type_of(&Builder::turn(this, name)).is::<Builder>();
    }
    fn stream(this: Builder, name: &str) {
        type_of(&Builder::stream(this, name)).is::<Builder>();
    }
    fn prost(
        this: Builder,
        configure: impl FnOnce(&mut gristmill_build::prost_build::Config) -> &mut gristmill_build::prost_build::Config,
    ) {
        type_of(&Builder::prost(this, configure)).is::<Builder>();
    }
    fn out_dir(this: Builder, folder: impl AsRef<std::path::Path>) {
        type_of(&Builder::out_dir(this, folder)).is::<Builder>();
    }
    fn compile(this: Builder, files: &[impl AsRef<std::path::Path>]) {
        type_of(&Builder::compile(this, files)).is::<Result<(), gristmill_build::Error>>();
    }
};

const _: () = {
    fn compile(files: &[impl AsRef<std::path::Path>]) {
        type_of(&gristmill_build::compile(files)).is::<Result<(), gristmill_build::Error>>();
    }
};

const _: () = {
    use gristmill_build::Error;
    fn public_fields(this: &Error) {
        if let Error::Malformed(field_0) = this {
            type_of(field_0).is::<protox::Error>();
        }
        if let Error::Streams { service, method, .. } = this {
            type_of(service).is::<String>();
            type_of(method).is::<String>();
        }
        if let Error::Unsupported { problem, remedy, .. } = this {
            type_of(problem).is::<String>();
            type_of(remedy).is::<&'static str>();
        }
        if let Error::Unknown { name, known, .. } = this {
            type_of(name).is::<String>();
            type_of(known).is::<Vec<String>>();
        }
        if let Error::NotWritten(field_0) = this {
            type_of(field_0).is::<std::io::Error>();
        }
    }
};
