//! Reads the integers and byte strings that Avro and Protobuf have in common.

const ENDS_EARLY: &str = "it ends too early";
const MAX_DEPTH: usize = 100;

/// Returns the depth one level below `depth`. The limit protects the stack.
pub(crate) fn deeper(depth: usize) -> Result<usize, String> {
    match depth < MAX_DEPTH {
        true => Ok(depth + 1),
        false => Err(format!("it is nested more than {MAX_DEPTH} levels deep")),
    }
}

/// The bytes that have not been read yet.
#[derive(Debug)]
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    pub(crate) fn take(&mut self, length: impl TryInto<usize>) -> Result<&'a [u8], String> {
        let length = length.try_into().ok().ok_or("a length is out of range")?;
        let (taken, rest) = self.0.split_at_checked(length).ok_or(ENDS_EARLY)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(ENDS_EARLY)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, String> {
        let mut value = 0;
        for shift in (0..64_u32).step_by(7) {
            let [byte] = self.array::<1>()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 && (shift < 63 || byte <= 1) {
                return Ok(value);
            }
        }
        Err("an integer has more than 64 bits".to_owned())
    }

    pub(crate) fn zigzag(&mut self) -> Result<i64, String> {
        let value = self.varint()?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    pub(crate) fn finish(self) -> Result<(), String> {
        match self.0.len() {
            0 => Ok(()),
            1 => Err("1 byte is left over".to_owned()),
            left => Err(format!("{left} bytes are left over")),
        }
    }
}
