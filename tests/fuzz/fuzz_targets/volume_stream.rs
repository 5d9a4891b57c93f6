//! Any frames as a volume's stream. What decodes must survive encoding, whatever the length of the frames.
#![no_main]

use cluster_proto::bulk::{CHUNK as MAX_FRAME, SAFE_CHUNK, Sink as _, Source as _};
use cluster_proto::service::volume_stream::{CHUNK, Decoder, Encoder};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let [mut decoder, mut second] = [0x55, 0xaa].map(|stale| Decoder::new(vec![stale; CHUNK]));
    let (mut encoder, mut rest) = (Encoder::new(vec![0xff; CHUNK]), data);
    // A frame is a short pattern that is repeated, so that a small input fills whole blocks.
    while let [length, repeats, tail @ ..] = rest {
        let pattern;
        (pattern, rest) = tail.split_at(usize::from(*length).min(tail.len()));
        let mut frame = pattern.repeat(usize::from(*repeats) + 1);
        frame.truncate(MAX_FRAME);
        assert!(decoder.is_ready());
        if decoder.write(&frame).is_err() {
            return;
        }
        let Some((record, bytes)) = decoder.record() else {
            continue;
        };
        assert!(!decoder.is_ready());
        encoder.put(record, bytes);
        let max = SAFE_CHUNK + 3 * usize::from(*repeats);
        while let Ok(unsent @ [_, ..]) = encoder.peek(max) {
            let count = unsent.len().min(max);
            second.write(&unsent[..count]).expect("a valid frame");
            encoder.consume(count);
        }
        assert!(second.record() == decoder.record());
        decoder.clear();
        second.clear();
    }
});
