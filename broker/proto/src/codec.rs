//! The Protocol Buffers codec of the generated services.

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// The size with which a call's two buffers start. Each proxied client is a call, so tonic's 8 KiB would add up.
const INITIAL_BUFFER_BYTES: usize = 256;

/// Ready messages are sent together up to this size, as by default.
const BATCH_BYTES: usize = 32 << 10;

/// Like tonic's own, but makes room for a message at once. Otherwise a batch of records is copied each time the buffer doubles.
pub(crate) struct ReservingCodec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> Default for ReservingCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: Message + 'static, Received: Message + Default + 'static> Codec for ReservingCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = Self;
    type Decoder = ProstDecoder<Received>;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(self.buffer_settings())
    }
}

impl<Sent: Message, Received> Encoder for ReservingCodec<Sent, Received> {
    type Item = Sent;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_BYTES, BATCH_BYTES)
    }

    fn encode(&mut self, message: Sent, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}
