//! Reads a file with `edition = "…";` as proto3, since neither protox nor prost knows editions.
//!
//! A field with explicit presence, the default of editions, becomes `optional`. Features that do not change what a
//! peer can decode are dropped. Features that proto3 cannot express are rejected.

use prost_types::field_descriptor_proto::Label;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, OneofDescriptorProto, UninterpretedOption,
};
use protox::file::File;

use crate::error::Error;

/// Parses a file of any syntax.
pub(crate) fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, Error> {
    let code = after_comments(text);
    let Some((edition, rest)) = code.strip_prefix("edition").and_then(|code| code.split_once(';')) else {
        return Ok(File::from_source(name, text)?.into());
    };
    let refuse = |problem| Error::Unsupported {
        problem,
        remedy: "editions 2023 and 2024 are supported only where proto3 can express them; write this file as proto2",
    };
    if !edition.contains("2023") && !edition.contains("2024") {
        return Err(refuse(format!("{name} has edition{edition}")));
    }
    let text = format!("{}syntax = 'proto3';{rest}", text.strip_suffix(code).unwrap_or_default());
    let mut file = File::from_source(name, &text).map_err(|error| refuse(format!("{error:?}")))?.into();
    lower_file(&mut file).map_err(|feature| refuse(format!("{name} uses {feature}")))?;
    Ok(file)
}

fn after_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let line = text.strip_prefix("//").and_then(|rest| rest.split_once('\n'));
        match line.or_else(|| text.strip_prefix("/*")?.split_once("*/")) {
            Some((_, rest)) => text = rest,
            None => return text,
        }
    }
}

/// The feature `field_presence`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Explicit,
    Implicit,
}

fn lower_file(file: &mut FileDescriptorProto) -> Result<(), String> {
    let options = file.options.as_mut().map(|options| &mut options.uninterpreted_option);
    let presence = take_features(options, Presence::Explicit)?;
    file.enum_type.iter_mut().try_for_each(lower_enum)?;
    file.message_type.iter_mut().try_for_each(|message| lower_message(message, presence))
}

fn lower_enum(of: &mut EnumDescriptorProto) -> Result<(), String> {
    take_features(of.options.as_mut().map(|options| &mut options.uninterpreted_option), Presence::Explicit)?;
    Ok(())
}

fn lower_message(message: &mut DescriptorProto, presence: Presence) -> Result<(), String> {
    if message.options.as_ref().is_some_and(|options| options.map_entry()) {
        return Ok(());
    }
    take_features(message.options.as_mut().map(|options| &mut options.uninterpreted_option), presence)?;
    for field in &mut message.field {
        let options = field.options.as_mut().map(|options| &mut options.uninterpreted_option);
        let field_presence = take_features(options, presence)?;
        if field_presence == Presence::Explicit && field.label() != Label::Repeated && field.oneof_index.is_none() {
            field.proto3_optional = Some(true);
            field.oneof_index = i32::try_from(message.oneof_decl.len()).ok();
            message.oneof_decl.push(OneofDescriptorProto { name: Some(format!("_{}", field.name())), options: None });
        }
    }
    message.enum_type.iter_mut().try_for_each(lower_enum)?;
    message.nested_type.iter_mut().try_for_each(|nested| lower_message(nested, presence))
}

/// Removes the features, and returns the presence that results from them, or the feature that is not supported.
fn take_features(options: Option<&mut Vec<UninterpretedOption>>, mut presence: Presence) -> Result<Presence, String> {
    let Some(options) = options else { return Ok(presence) };
    let is_feature = |option: &mut UninterpretedOption| {
        option.name.first().is_some_and(|part| part.name_part == "features" && !part.is_extension)
    };
    for feature in options.extract_if(.., is_feature) {
        match feature.identifier_value() {
            "EXPLICIT" => presence = Presence::Explicit,
            "IMPLICIT" => presence = Presence::Implicit,
            value @ ("DELIMITED" | "LEGACY_REQUIRED") => return Err(value.into()),
            "" => return Err("`features = { … }`".into()),
            _ => {}
        }
    }
    Ok(presence)
}
