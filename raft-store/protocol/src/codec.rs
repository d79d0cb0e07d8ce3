//! Encodes and decodes messages of any size without stalling Raft, which may share the thread.

use std::marker::PhantomData;

use bytes::Buf;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Copying so much into new memory takes about 10 ms.
const LARGE_BYTES: usize = 16 << 20;

/// Runs work that costs as much as copying so many bytes.
pub fn copying<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes < LARGE_BYTES {
        work()
    } else {
        crate::blocking::in_place(work)
    }
}

/// The codec of the generated services: it encodes `T` and decodes `U`.
#[derive(Default)]
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        Self(PhantomData)
    }
}

impl<T, U: Message + Default> Decoder for Codec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let mut decoder = ProstDecoder::new(BufferSettings::default());
        copying(buffer.remaining(), || decoder.decode(buffer))
    }
}

impl<T: Message, U> Encoder for Codec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let len = message.encoded_len();
        buffer.reserve(len);
        copying(len, || message.encode_raw(buffer));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_large_copy() {
        let tasks = seams::Seams::real().tasks();
        let others = tasks.clone();
        let copy = tasks.spawn("copy", async move {
            copying(LARGE_BYTES, || {
                let (sender, receiver) = mpsc::channel();
                others.spawn("heartbeat", async move { sender.send(()) });
                receiver.recv_timeout(Duration::from_secs(30))
            })
        });
        assert_eq!(copy.await.unwrap(), Ok(()));
    }
}
