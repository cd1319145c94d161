//! Writes compact JSON, up to a size that depends on the input's.

use std::fmt::Display;
use std::io::{self, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use num_bigint::BigInt;
use serde::Serialize;

const MAX_BYTES: usize = 32 << 20;
/// Every value writes something, so these two also bound the time that a small record can take.
const BASE_BYTES: usize = 256 << 10;
const MAX_EXPANSION: usize = 256;
/// Converting to decimal digits takes quadratic time.
const MAX_DECIMAL_BYTES: usize = 512;
const MAX_PLAIN_SCALE: usize = 1000;
const TOO_LARGE: &str = "its JSON would be too large";

pub(crate) type Written = Result<(), String>;

#[derive(Debug)]
pub(crate) struct Json<'a> {
    out: &'a mut Vec<u8>,
    left: usize,
}

impl<'a> Json<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>, input_bytes: usize) -> Self {
        let allowed = input_bytes.saturating_mul(MAX_EXPANSION);
        let left = allowed.clamp(BASE_BYTES, MAX_BYTES);
        Self { out, left }
    }

    /// Runs `write` to produce the JSON in its full form. If that form is too large, discards it
    /// and runs `write` again for a shorter form. The `bool` argument of `write` is `true` for the
    /// shorter form.
    pub(crate) fn or_shorter(
        &mut self,
        mut write: impl FnMut(&mut Self, bool) -> Written,
    ) -> Written {
        let (start, left) = (self.out.len(), self.left);
        match write(self, false) {
            Err(why) if why == TOO_LARGE => {
                self.out.truncate(start);
                self.left = left;
                write(self, true)
            }
            written => written,
        }
    }

    pub(crate) fn raw(&mut self, text: &str) -> Written {
        self.write_all(text.as_bytes()).map_err(too_large)
    }

    pub(crate) fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Written {
        serde_json::to_writer(self, value).map_err(too_large)
    }

    /// Writes a string that needs no escapes.
    pub(crate) fn quoted(&mut self, text: impl Display) -> Written {
        write!(self, "\"{text}\"").map_err(too_large)
    }

    /// Starts an item of the open array.
    pub(crate) fn item(&mut self) -> Written {
        match self.out.last() {
            Some(b'[' | b'{') => Ok(()),
            _ => self.raw(","),
        }
    }

    /// Starts a member of the open object.
    pub(crate) fn key(&mut self, name: &str) -> Written {
        self.item()?;
        self.value(name)?;
        self.raw(":")
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Written {
        self.quoted(Base64Display::new(bytes, &BASE64_STANDARD))
    }

    pub(crate) fn float(&mut self, value: impl Into<f64> + Serialize + Copy) -> Written {
        let wide: f64 = value.into();
        match wide {
            f64::INFINITY => self.quoted("Infinity"),
            f64::NEG_INFINITY => self.quoted("-Infinity"),
            _ if wide.is_nan() => self.quoted("NaN"),
            _ => self.value(&value),
        }
    }

    /// Writes every digit of `unscaled`, which is in big-endian two's complement.
    pub(crate) fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Written {
        let is_negative = unscaled.first().is_some_and(|byte| *byte >= 0x80);
        let text = match unscaled.len() {
            0..=16 => {
                let append = |high: i128, byte: &u8| (high << 8) | i128::from(*byte);
                unscaled
                    .iter()
                    .fold(-i128::from(is_negative), append)
                    .to_string()
            }
            17..=MAX_DECIMAL_BYTES => BigInt::from_signed_bytes_be(unscaled).to_string(),
            _ => return Err(format!("a decimal has more than {MAX_DECIMAL_BYTES} bytes")),
        };
        match usize::try_from(scale) {
            Ok(0) => self.raw(&text),
            Ok(scale @ 1..=MAX_PLAIN_SCALE) => {
                let (sign, digits) = text.split_at(usize::from(is_negative));
                let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
                write!(self, "{sign}{whole:0>1}.{fraction:0>scale$}").map_err(too_large)
            }
            _ => write!(self, "{text}e{}", -i128::from(scale)).map_err(too_large),
        }
    }
}

impl Write for Json<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = self.left.checked_sub(bytes.len());
        self.left = left.ok_or(io::ErrorKind::OutOfMemory)?;
        self.out.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn too_large<E>(_: E) -> String {
    TOO_LARGE.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_keep_every_digit() {
        for (unscaled, scale, expected) in [
            ("0", 0, "0"),
            ("0", 2, "0.00"),
            ("1250", 2, "12.50"),
            ("-5", 3, "-0.005"),
            ("128", 3, "0.128"),
            ("7", -3, "7e3"),
            ("7", 2_000_000_000, "7e-2000000000"),
            (
                "-170141183460469231731687303715884105728",
                1,
                "-17014118346046923173168730371588410572.8",
            ),
            (
                "-170141183460469231731687303715884105729",
                1,
                "-17014118346046923173168730371588410572.9",
            ),
        ] {
            let bytes = unscaled.parse::<BigInt>().unwrap().to_signed_bytes_be();
            let mut out = Vec::new();
            Json::new(&mut out, 0).decimal(&bytes, scale).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
        assert!(Json::new(&mut Vec::new(), 0).decimal(&[1; 513], 0).is_err());
    }
}
