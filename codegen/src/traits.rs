//! Writes a trait for each service, and `ProtoService` for its client.

use heck::ToSnakeCase;
use prost_build::{Method, Service, ServiceGenerator};
use prost_types::method_options::IdempotencyLevel;

use crate::grains::{Call, Grain};

pub(crate) struct Traits {
    pub(crate) grains: Vec<Grain>,
    /// The argument of `include_bytes!`.
    pub(crate) descriptors: String,
}

impl ServiceGenerator for Traits {
    fn generate(&mut self, service: Service, code: &mut String) {
        let full_name = format!("{}.{}", service.package, service.proto_name);
        let full_name = full_name.trim_start_matches('.');
        let Some(grain) = self.grains.iter().find(|grain| grain.service == full_name) else { return };
        let Grain { name, client, .. } = grain;
        let descriptors = &self.descriptors;

        service.comments.append_with_indent(0, code);
        // Method names such as `FromJson` come from the file, and a program may use only the client.
        code.push_str("#[allow(dead_code, clippy::wrong_self_convention)]\n");
        code.push_str(&format!("#[::gristmill::grain{}]\npub trait {name} {{\n", arguments(grain)));

        let mut methods = String::new();
        let mut streams = String::new();
        for method in &service.methods {
            if let Some(call) = grain.calls.get(&method.proto_name) {
                declare(method, call, code);
                let list = if method.server_streaming { &mut streams } else { &mut methods };
                list.push_str(&format!("{:?},", (&method.proto_name, &call.name, is_idempotent(method))));
            }
        }
        code.push_str(&format!(
            "}}
            impl ::gristmill::ProtoService for {client} {{
                const SERVICE: &'static str = {full_name:?};
                const METHODS: &'static [(&'static str, &'static str, bool)] = &[{methods}];
                const STREAMING_METHODS: &'static [(&'static str, &'static str, bool)] = &[{streams}];
                const DESCRIPTORS: &'static [u8] = include_bytes!({descriptors});
            }}\n"
        ));
    }
}

fn arguments(Grain { name, client, kind, .. }: &Grain) -> String {
    let has_default_names = *kind == name.to_snake_case() && *client == format!("{name}Client");
    if has_default_names { String::new() } else { format!("(kind = {kind:?}, client = {client})") }
}

fn declare(method: &Method, Call { name, takes_turn }: &Call, code: &mut String) {
    let Method { comments, input_type, output_type, .. } = method;
    comments.append_with_indent(0, code);
    if is_idempotent(method) {
        code.push_str("#[call(idempotent)]");
    }

    let message = if input_type == "()" { String::new() } else { format!("message: {input_type}, ") };
    let context = if *takes_turn { "turn: &::gristmill::Turn" } else { "context: &::gristmill::GrainContext" };
    let result = |success: &str| format!("::core::result::Result<{success}, ::gristmill::GrainError>");
    let output = if method.server_streaming {
        result(&format!("impl ::gristmill::generated::Stream<Item = {}>", result(output_type)))
    } else {
        result(output_type)
    };
    code.push_str(&format!("async fn {name}(&mut self, {message}{context}) -> {output};\n"));
}

fn is_idempotent(method: &Method) -> bool {
    method.options.idempotency_level() != IdempotencyLevel::IdempotencyUnknown
}
