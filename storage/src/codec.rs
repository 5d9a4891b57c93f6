//! Little-endian fields in fixed buffers, and buffers that start with their own checksum.

/// One of a pool's [`Checksums`](crate::Checksums).
pub type Checksum = fn(&[u8]) -> u32;

const CHECKSUM_BYTES: usize = 4;

/// Reads consecutive fields. Past the end it yields zeros, so damaged input cannot cause a panic.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads what follows the checksum of a [stamped](stamp) buffer.
    pub fn body(buffer: &'a [u8]) -> Self {
        Self(&buffer[CHECKSUM_BYTES..])
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        let zeros = [0; N];
        let (field, rest) = self.0.split_at_checked(N).unwrap_or_default();
        self.0 = rest;
        field.try_into().unwrap_or(zeros)
    }

    #[inline]
    pub fn u8(&mut self) -> u8 {
        u8::from_le_bytes(self.array())
    }

    #[inline]
    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes(self.array())
    }

    #[inline]
    pub fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.array())
    }

    #[inline]
    pub fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.array())
    }

    /// Reads the rest, which the caller knows to be `N` words.
    #[inline(always)]
    pub fn words<const N: usize>(self) -> [u32; N] {
        let mut words = [0; N];
        for (word, bytes) in words.iter_mut().zip(self.0.as_chunks().0) {
            *word = u32::from_le_bytes(*bytes);
        }
        words
    }
}

/// Writes consecutive fields. The caller ensures that they fit.
pub struct Writer<'a>(pub &'a mut [u8]);

impl<'a> Writer<'a> {
    /// Writes what follows the checksum of a buffer that will be [stamped](stamp).
    pub fn body(buffer: &'a mut [u8]) -> Self {
        Self(&mut buffer[CHECKSUM_BYTES..])
    }

    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        let (field, rest) = core::mem::take(&mut self.0).split_at_mut(bytes.len());
        field.copy_from_slice(bytes);
        self.0 = rest;
        self
    }

    /// Like three calls of [`Self::u64`], but a board does not store them byte by byte.
    #[inline(always)]
    pub fn three_words(&mut self, words @ [a, b, c]: [u64; 3]) {
        let field;
        (field, self.0) = core::mem::take(&mut self.0).split_at_mut(size_of_val(&words));
        unaligned::store(field, [a, b]);
        unaligned::store(&mut field[size_of_val(&a)..], [b, c]);
    }

    /// Fills the rest.
    #[inline(always)]
    pub fn words(self, words: &[u32]) {
        for (bytes, word) in self.0.as_chunks_mut().0.iter_mut().zip(words) {
            *bytes = word.to_le_bytes();
        }
    }

    #[inline]
    pub fn u8(&mut self, value: u8) -> &mut Self {
        self.bytes(&[value])
    }

    #[inline]
    pub fn u16(&mut self, value: u16) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }

    #[inline]
    pub fn u32(&mut self, value: u32) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }

    #[inline]
    pub fn u64(&mut self, value: u64) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }
}

/// Stores the checksum of the rest of `buffer` at its start, and returns it.
pub fn stamp(buffer: &mut [u8], checksum: Checksum) -> u32 {
    let sum = checksum(&buffer[CHECKSUM_BYTES..]);
    Writer(buffer).u32(sum);
    sum
}

/// The checksum at the start of `buffer`, if it is right.
pub fn verify(buffer: &[u8], checksum: Checksum) -> Option<u32> {
    Some(Reader(buffer).u32()).filter(|sum| *sum == checksum(&buffer[CHECKSUM_BYTES..]))
}
