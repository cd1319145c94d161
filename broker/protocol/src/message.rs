//! The `message!` macro, which declares a protocol struct together with the versions that contain
//! each field. Fields appear on the wire in declaration order.
//!
//! Invariant: structs are not recursive, so the schema bounds the nesting depth.
//!
//! ```text
//! message! {
//!     /// What it is.
//!     FetchRequest (Fetch) {                                  // the API makes it a top-level message
//!         cluster_id: Option<String> [12..] tag 0,            // in the tagged section since version 12
//!         replica_id: i32 [..=14] = -1,                       // until version 14; −1 where absent
//!         topics: Vec<FetchTopic> [4..],
//!     }
//!     FetchTopic { topic: String [..=12], … }                 // nested: versions and form of the whole message
//! }
//! ```
//!
//! `null [1..]` after the versions of an `Option` field gives the versions in which it is nullable.
//! Without it, the field is always nullable. A field that is absent from a version is not encoded,
//! and decodes as its default. `@secret` after the versions hides the field's value from `Debug`.

use bytes::Bytes;
use uuid::Uuid;

use crate::api_key::ApiKey;
use crate::wire::{Decoder, Encoder, MAX_STRING_BYTES, WireError};

/// What `Debug` shows in place of a secret field's value.
pub(crate) const REDACTED: &str = "<redacted>";

/// A request or a response.
pub trait Message: Sized + Clone + Default + std::fmt::Debug + PartialEq {
    /// The API that the message belongs to.
    const API: ApiKey;

    /// Encodes the body at `version`, omitting fields that the version lacks. Fails if the version
    /// is unsupported, a field is null where the version forbids it, or a value is too long for its
    /// length field.
    fn encode(&self, version: i16, out: &mut Encoder) -> Result<(), WireError>;

    /// Decodes the body at `version`, leaving any following bytes in `input`.
    fn decode(version: i16, input: &mut Decoder) -> Result<Self, WireError>;

    /// Returns the approximate encoded size of the body, for preallocation.
    fn size_hint(&self) -> usize;

    /// Calls `report` with every non-zero error code in the message, so that errors can be counted.
    fn errors(&self, report: &mut dyn FnMut(i16));

    /// Returns how long the client is throttled, or 0 if the message has no such field.
    fn throttle_time_ms(&self) -> i32 {
        0
    }

    /// Sets how long the client is throttled. Does nothing if the message has no such field.
    fn set_throttle_time_ms(&mut self, _ms: i32) {}
}

/// A request, linked to its response type.
pub trait RequestMessage: Message {
    /// The response type.
    type Response: Message;
}

/// A value that a message can contain.
pub trait Field: Sized {
    /// The minimum encoded size of a value, in bytes. The decoder uses it to reject an array whose
    /// declared length could not fit in the remaining input.
    const MIN_SIZE: usize = 1;

    /// Encodes the value.
    fn put(&self, version: i16, out: &mut Encoder) -> Result<(), WireError>;

    /// Decodes a value.
    fn get(version: i16, input: &mut Decoder) -> Result<Self, WireError>;

    /// Returns the approximate encoded size, in bytes.
    fn size_hint(&self) -> usize {
        size_of::<Self>()
    }

    /// Whether the value is null, which some versions do not allow.
    fn is_null(&self) -> bool {
        false
    }

    /// Reports the non-zero error codes nested in the value.
    fn errors(&self, _tell: &mut dyn FnMut(i16)) {}

    /// Passes this value to the callback if it is a non-zero error code. Called only for message
    /// fields whose name marks them as an error code.
    fn error(&self, _tell: &mut dyn FnMut(i16)) {}
}

macro_rules! plain_fields {
    ($($type:ty: $put:ident $get:ident,)+) => {$(
        impl Field for $type {
            const MIN_SIZE: usize = size_of::<Self>();

            fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
                out.$put(*self);
                Ok(())
            }

            fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
                input.$get()
            }
        }
    )+};
}

plain_fields! {
    bool: put_bool get_bool,
    i8: put_i8 get_i8,
    u16: put_u16 get_u16,
    i32: put_i32 get_i32,
    i64: put_i64 get_i64,
    Uuid: put_uuid get_uuid,
}

impl Field for f64 {
    const MIN_SIZE: usize = size_of::<Self>();

    fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_i64(self.to_bits().cast_signed());
        Ok(())
    }

    fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
        Ok(Self::from_bits(input.get_i64()?.cast_unsigned()))
    }
}

impl Field for i16 {
    const MIN_SIZE: usize = size_of::<Self>();

    fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_i16(*self);
        Ok(())
    }

    fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
        input.get_i16()
    }

    fn error(&self, report: &mut dyn FnMut(i16)) {
        if *self != 0 {
            report(*self);
        }
    }
}

impl Field for String {
    fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_string(Some(self))
    }

    fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
        input.get_string()?.ok_or(WireError::UnexpectedNull)
    }

    fn size_hint(&self) -> usize {
        self.len() + 2
    }
}

impl Field for Option<String> {
    fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_string(self.as_deref())
    }

    fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
        input.get_string()
    }

    fn size_hint(&self) -> usize {
        self.as_ref().map_or(0, String::len) + 2
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }
}

impl Field for Bytes {
    fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_shared_bytes(Some(self))
    }

    fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
        input.get_bytes()?.ok_or(WireError::UnexpectedNull)
    }

    fn size_hint(&self) -> usize {
        Encoder::bytes_copied(self) + 5
    }
}

impl Field for Option<Bytes> {
    fn put(&self, _: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_shared_bytes(self.as_ref())
    }

    fn get(_: i16, input: &mut Decoder) -> Result<Self, WireError> {
        input.get_bytes()
    }

    fn size_hint(&self) -> usize {
        self.as_ref().map_or(0, Encoder::bytes_copied) + 5
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, version: i16, out: &mut Encoder) -> Result<(), WireError> {
        out.put_count(Some(self.len()))?;
        self.iter()
            .try_for_each(|element| element.put(version, out))
    }

    fn get(version: i16, input: &mut Decoder) -> Result<Self, WireError> {
        Option::<Self>::get(version, input)?.ok_or(WireError::UnexpectedNull)
    }

    fn size_hint(&self) -> usize {
        self.iter().map(T::size_hint).sum::<usize>() + 5
    }

    fn errors(&self, report: &mut dyn FnMut(i16)) {
        for element in self {
            element.errors(report);
        }
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn put(&self, version: i16, out: &mut Encoder) -> Result<(), WireError> {
        match self {
            None => out.put_count(None),
            Some(elements) => elements.put(version, out),
        }
    }

    fn get(version: i16, input: &mut Decoder) -> Result<Self, WireError> {
        let Some(count) = input.get_count(T::MIN_SIZE, size_of::<T>())? else {
            return Ok(None);
        };
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(T::get(version, input)?);
        }
        Ok(Some(elements))
    }

    fn size_hint(&self) -> usize {
        self.as_ref().map_or(5, Field::size_hint)
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }

    fn errors(&self, report: &mut dyn FnMut(i16)) {
        self.iter().for_each(|elements| elements.errors(report));
    }
}

/// A nested struct. If it is nullable, a leading byte indicates whether it is present.
pub trait Struct: Field {}

impl<T: Struct> Field for Option<T> {
    fn put(&self, version: i16, out: &mut Encoder) -> Result<(), WireError> {
        match self {
            None => {
                out.put_i8(-1);
                Ok(())
            }
            Some(value) => {
                out.put_i8(1);
                value.put(version, out)
            }
        }
    }

    fn get(version: i16, input: &mut Decoder) -> Result<Self, WireError> {
        if input.get_i8()? < 0 {
            Ok(None)
        } else {
            T::get(version, input).map(Some)
        }
    }

    fn size_hint(&self) -> usize {
        self.as_ref().map_or(1, |value| value.size_hint() + 1)
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }

    fn errors(&self, report: &mut dyn FnMut(i16)) {
        self.iter().for_each(|value| value.errors(report));
    }
}

/// Encodes a field. Fails if it is null and this version does not allow that.
pub(crate) fn put_checked<T: Field>(
    value: &T,
    nullable: bool,
    version: i16,
    out: &mut Encoder,
) -> Result<(), WireError> {
    if value.is_null() && !nullable {
        return Err(WireError::UnexpectedNull);
    }
    value.put(version, out)
}

/// Encodes an error's message, cut to the longest string that the protocol allows. A message may
/// quote a long name from the request, and a response that cannot be encoded would close the
/// connection.
pub(crate) fn put_error_message(
    message: &Option<String>,
    nullable: bool,
    version: i16,
    out: &mut Encoder,
) -> Result<(), WireError> {
    match message {
        Some(text) => out.put_string(Some(&text[..text.floor_char_boundary(MAX_STRING_BYTES)])),
        None => put_checked(message, nullable, version, out),
    }
}

/// Decodes a field. Fails if it is null and this version does not allow that.
pub(crate) fn get_checked<T: Field>(
    nullable: bool,
    version: i16,
    input: &mut Decoder,
) -> Result<T, WireError> {
    let value = T::get(version, input)?;
    if value.is_null() && !nullable {
        return Err(WireError::UnexpectedNull);
    }
    Ok(value)
}

/// Declares messages. See the module documentation for the syntax.
macro_rules! message {
    ($(
        $(#[$doc:meta])*
        $name:ident $(($api:ident))? {
            $(
                $(#[$field_doc:meta])*
                $field:ident: $type:ty [$versions:expr] $(@$secret:ident)?
                    $(null [$null:expr])? $(tag $tag:literal)? $(= $default:expr)?
            ),+ $(,)?
        }
    )+) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq)]
        pub struct $name {
            $(
                $(#[$field_doc])*
                #[doc = concat!(" Versions `", stringify!($versions), "`.")]
                pub $field: $type,
            )+
        }

        impl ::std::fmt::Debug for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), message!(@debug &self.$field $(, $secret)?)))+
                    .finish()
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: message!(@default $($default)?),)+ }
            }
        }

        impl $crate::message::Field for $name {
            fn put(
                &self,
                version: i16,
                out: &mut $crate::wire::Encoder,
            ) -> Result<(), $crate::wire::WireError> {
                $(message!(@untagged $($tag)? => {
                    if ($versions).contains(&version) {
                        let nullable = message!(@nullable version $($null)?);
                        message!(@encoder $field)(&self.$field, nullable, version, out)?;
                    }
                });)+
                if out.flexible() {
                    #[allow(unused_variables)]
                    let default = Self::default();
                    #[allow(unused_mut)]
                    let mut tagged = $crate::wire::Tagged::new();
                    $($(
                        if ($versions).contains(&version)
                            && self.$field != default.$field
                        {
                            tagged.add($tag, |out| $crate::message::Field::put(&self.$field, version, out))?;
                        }
                    )?)+
                    tagged.write(out);
                }
                Ok(())
            }

            fn get(
                version: i16,
                input: &mut $crate::wire::Decoder,
            ) -> Result<Self, $crate::wire::WireError> {
                let mut value = Self::default();
                $(message!(@untagged $($tag)? => {
                    if ($versions).contains(&version) {
                        let nullable = message!(@nullable version $($null)?);
                        value.$field = $crate::message::get_checked(nullable, version, input)?;
                    }
                });)+
                if input.flexible() {
                    #[allow(unused_variables)]
                    input.get_tagged(|tag, input| {
                        $($(
                            if tag == $tag && ($versions).contains(&version) {
                                value.$field = $crate::message::Field::get(version, input)?;
                                return Ok(true);
                            }
                        )?)+
                        Ok(false)
                    })?;
                }
                Ok(value)
            }

            fn size_hint(&self) -> usize {
                1 $(+ $crate::message::Field::size_hint(&self.$field))+
            }

            fn errors(&self, report: &mut dyn FnMut(i16)) {
                $(match stringify!($field) {
                    "error_code" | "partition_error_code" | "acknowledge_error_code" => {
                        $crate::message::Field::error(&self.$field, report);
                    }
                    _ => $crate::message::Field::errors(&self.$field, report),
                })+
            }
        }

        impl $crate::message::Struct for $name {}

        message!(@message $name [$($field)+] $($api)?);

        #[cfg(test)]
        impl $crate::messages::sample::Sample for $name {
            fn sample(version: i16, random: &mut $crate::messages::sample::Random) -> Self {
                let mut value = Self::default();
                $(if ($versions).contains(&version) {
                    let nullable = message!(@nullable version $($null)?);
                    value.$field = $crate::messages::sample::field(nullable, version, random);
                })+
                value
            }
        }
    )+};

    (@default) => { Default::default() };
    (@default $default:expr) => { $default };

    (@nullable $version:ident) => { true };
    (@nullable $version:ident $range:expr) => { ($range).contains(&$version) };

    (@untagged => $body:block) => { $body };
    (@untagged $tag:literal => $body:block) => {};

    (@encoder error_message) => { $crate::message::put_error_message };
    (@encoder $other:ident) => { $crate::message::put_checked };

    (@debug $value:expr) => { $value };
    (@debug $value:expr, secret) => { &format_args!("{}", $crate::message::REDACTED) };

    (@throttle throttle_time_ms) => {
        fn throttle_time_ms(&self) -> i32 {
            self.throttle_time_ms
        }

        fn set_throttle_time_ms(&mut self, ms: i32) {
            self.throttle_time_ms = ms;
        }
    };
    (@throttle $other:ident) => {};

    (@message $name:ident [$($field:ident)+]) => {};
    (@message $name:ident [$($field:ident)+] $api:ident) => {
        impl $crate::message::Message for $name {
            const API: $crate::api_key::ApiKey = $crate::api_key::ApiKey::$api;

            fn encode(
                &self,
                version: i16,
                out: &mut $crate::wire::Encoder,
            ) -> Result<(), $crate::wire::WireError> {
                Self::API.check(version)?;
                out.set_flexible(Self::API.is_flexible(version));
                $crate::message::Field::put(self, version, out)
            }

            fn decode(
                version: i16,
                input: &mut $crate::wire::Decoder,
            ) -> Result<Self, $crate::wire::WireError> {
                Self::API.check(version)?;
                input.set_flexible(Self::API.is_flexible(version));
                $crate::message::Field::get(version, input)
            }

            fn size_hint(&self) -> usize {
                $crate::message::Field::size_hint(self)
            }

            fn errors(&self, report: &mut dyn FnMut(i16)) {
                $crate::message::Field::errors(self, report);
            }

            $(message!(@throttle $field);)+
        }
    };
}

pub(crate) use message;
