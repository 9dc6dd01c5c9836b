//! Compression of what a node keeps on disk. Names repeat in all of it, so LZ4 saves most of the
//! bytes for little CPU time.
//!
//! A block is its original length (4 bytes, little endian), and the LZ4 block format.

use lz4_flex::block;

/// Compresses bytes with LZ4, after their original length, for [`decompress`].
pub fn compress(bytes: &[u8]) -> Vec<u8> {
    block::compress_prepend_size(bytes)
}

/// Reverses [`compress`]. `None` if the block is invalid, or the result would exceed `max_bytes`.
/// Blocks have no checksum, so some damage goes unnoticed.
pub fn decompress(block: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
    let (length, compressed) = block::uncompressed_size(block)
        .ok()
        .filter(|(length, _)| *length <= max_bytes)?;
    block::decompress(compressed, length)
        .ok()
        .filter(|bytes| bytes.len() == length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_block_of_a_legal_length_is_read() {
        let bytes = b"DEFAULT_GROUP@@orders ".repeat(100);
        let block = compress(&bytes);
        assert!(block.len() < bytes.len() / 10);
        assert_eq!(decompress(&block, bytes.len() - 1), None);
        assert!((0..block.len()).all(|end| decompress(&block[..end], usize::MAX).is_none()));
        assert_eq!(decompress(&block, bytes.len()), Some(bytes));
    }
}
