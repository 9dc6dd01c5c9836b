//! The codec of unary calls.

use roster_wire::proto::Payload;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Enough for a response without a list. The buffer grows for others.
const RESPONSE_BYTES: usize = 256;

/// Protobuf, with buffers that fit the messages. The default is two buffers of 8 KiB for each call.
pub(super) struct PayloadCodec {
    pub(super) request_bytes: usize,
}

/// Settings for a codec buffer that starts with room for `bytes`. The yield threshold matters only for streams.
fn buffer(bytes: usize) -> BufferSettings {
    BufferSettings::new(bytes.max(RESPONSE_BYTES), usize::MAX)
}

impl Codec for PayloadCodec {
    type Encode = Payload;
    type Decode = Payload;
    type Encoder = ProstEncoder<Payload>;
    type Decoder = ProstDecoder<Payload>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(buffer(RESPONSE_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(buffer(self.request_bytes))
    }
}
