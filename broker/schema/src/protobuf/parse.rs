//! Compiles Protobuf schemas with `protox`. Imports are references or built in, never files.

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::FileDescriptor;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, MessageOptions,
};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::built_in;

const ROOT: &str = "(schema)";
/// The library repeats a type's full name for each of its members.
const MAX_NAME_BYTES: usize = 512;

pub(super) fn compile(
    text: &str,
    references: &[(String, String)],
) -> Result<FileDescriptor, String> {
    let references = references.iter().map(|it| (it.0.as_str(), it.1.as_str()));
    let mut files = HashMap::new();
    for (name, text) in references.chain([(ROOT, text)]) {
        files.insert(name.to_owned(), parse(name, text)?);
    }
    let mut compiler = Compiler::with_file_resolver(Files(files));
    compiler
        .open_file(ROOT)
        .map_err(|error| error.to_string())?;
    let root = compiler.descriptor_pool().get_file_by_name(ROOT);
    Ok(root.expect("the file was just compiled"))
}

struct Files(HashMap<String, FileDescriptorProto>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        match (self.0.get(name), built_in::source(name)) {
            (Some(file), _) => Ok(File::from(file.clone())),
            (None, Some(text)) => File::from_source(name, &text),
            (None, None) => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// Keeps only messages and enums. Options go, because the library recurses into their values
/// without a limit. Its parsers do limit the nesting of messages.
fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    // Python's serializer registers a descriptor in base64, which a registry may return as it is.
    let mut file = if let Ok(bytes) = BASE64_STANDARD.decode(text) {
        FileDescriptorProto::decode(bytes.as_slice()).map_err(|error| error.to_string())?
    } else {
        let file = File::from_source(name, text).map_err(|error| error.to_string())?;
        let mut file = FileDescriptorProto::from(file);
        file.message_type.iter_mut().for_each(order_as_written);
        file
    };
    let scope_bytes = file.package().len();
    reduce(&mut file.message_type, &mut file.enum_type, scope_bytes)?;
    Ok(FileDescriptorProto {
        name: Some(name.to_owned()),
        service: Vec::new(),
        extension: Vec::new(),
        options: None,
        source_code_info: None,
        ..file
    })
}

/// Message indexes count the messages in the text, and not those that `map<K, V>` implies.
fn order_as_written(message: &mut DescriptorProto) {
    let nested = &mut message.nested_type;
    nested.sort_by_key(|it| it.options.as_ref().is_some_and(MessageOptions::map_entry));
    nested.iter_mut().for_each(order_as_written);
}

fn reduce(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    scope_bytes: usize,
) -> Result<(), String> {
    if scope_bytes > MAX_NAME_BYTES {
        return Err(format!("a name has more than {MAX_NAME_BYTES} bytes"));
    }
    for enumeration in enums {
        enumeration.options = None;
        // Aliases would need an option, and a number is shown by its first name anyway.
        let mut numbers = HashSet::new();
        enumeration.value.retain_mut(|value| {
            value.options = None;
            numbers.insert(value.number())
        });
    }
    for message in messages {
        message.options = is_map_entry(message).then(|| MessageOptions {
            map_entry: Some(true),
            ..MessageOptions::default()
        });
        message.extension.clear();
        message.extension_range.clear();
        for field in &mut message.field {
            (field.options, field.default_value) = (None, None);
        }
        for oneof in &mut message.oneof_decl {
            oneof.options = None;
        }
        let scope_bytes = scope_bytes + message.name().len();
        reduce(
            &mut message.nested_type,
            &mut message.enum_type,
            scope_bytes,
        )?;
    }
    Ok(())
}

/// A schema may spell out the option `map_entry`, and the library panics if the fields do not fit.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let (Some(options), [key, value]) = (&message.options, message.field.as_slice()) else {
        return false;
    };
    let is_spelled_out = options.uninterpreted_option.iter().any(|option| {
        option.identifier_value() == "true"
            && option.name.iter().all(|it| it.name_part == "map_entry")
    });
    (options.map_entry() || is_spelled_out)
        && (key.number(), value.number()) == (1, 2)
        && ![key.label(), value.label()].contains(&Label::Repeated)
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
}
