//! Finds the maps of a request in the descriptors of its service, and sorts their entries.
//!
//! Many clients, such as those in Go, encode a map in a random order. On the wire it looks like a repeated field, whose
//! order matters, so only the descriptors can distinguish the two.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use gristmill::generated::sort_maps;
use gristmill::prost::{DecodeError, Message as _};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// The message types of a service.
pub(crate) struct Schema {
    types: Arc<Types>,
    /// The type of each request, by the full name of its service and by method.
    requests: HashMap<(String, String), String>,
}

/// The maps of one request type.
pub(crate) struct Maps {
    types: Arc<Types>,
    request: String,
}

/// Keyed by full name with a leading dot, which is how descriptors refer to types.
type Types = HashMap<String, MessageType>;

struct MessageType {
    is_map_entry: bool,
    /// The types of the fields that are messages, by number.
    fields: HashMap<u32, String>,
}

impl Schema {
    pub(crate) fn decode(descriptors: &[u8]) -> Result<Self, DecodeError> {
        let mut types = Types::new();
        let mut requests = HashMap::new();
        for file in FileDescriptorSet::decode(descriptors)?.file {
            let package = if file.package().is_empty() { String::new() } else { format!("{}.", file.package()) };
            add_types(&mut types, &format!(".{package}"), &file.message_type);
            for service in &file.service {
                for method in &service.method {
                    let name = (format!("{package}{}", service.name()), method.name().to_owned());
                    requests.insert(name, method.input_type().to_owned());
                }
            }
        }
        Ok(Self { types: Arc::new(types), requests })
    }

    /// Returns `None` if the request of this method has no map at any depth.
    pub(crate) fn maps_of_request(&self, service: &str, method: &str) -> Option<Maps> {
        let request = self.requests.get(&(service.to_owned(), method.to_owned()))?;
        let mut pending = vec![request];
        let mut seen = HashSet::new();
        while let Some(name) = pending.pop() {
            if !seen.insert(name) {
                continue;
            }
            let Some(message) = self.types.get(name) else { continue };
            if message.is_map_entry {
                return Some(Maps { types: Arc::clone(&self.types), request: request.clone() });
            }
            pending.extend(message.fields.values());
        }
        None
    }
}

impl Maps {
    /// Sorts the map entries. A malformed message is left unchanged, for the grain to reject.
    pub(crate) fn sort(&self, message: Bytes) -> Bytes {
        let mut message = Vec::from(message);
        sort_maps(&mut message, |path, _| self.type_at(path).is_some_and(|field| field.is_map_entry));
        message.into()
    }

    fn type_at(&self, path: &[u32]) -> Option<&MessageType> {
        let request = self.types.get(&self.request)?;
        path.iter().try_fold(request, |message, number| self.types.get(message.fields.get(number)?))
    }
}

fn add_types(types: &mut Types, scope: &str, messages: &[DescriptorProto]) {
    for message in messages {
        let name = format!("{scope}{}", message.name());
        add_types(types, &format!("{name}."), &message.nested_type);
        let fields = message.field.iter().filter(|field| field.r#type() == Type::Message);
        let fields = fields.map(|field| (field.number().cast_unsigned(), field.type_name().to_owned())).collect();
        let is_map_entry = message.options.as_ref().is_some_and(|options| options.map_entry());
        types.insert(name, MessageType { is_map_entry, fields });
    }
}
