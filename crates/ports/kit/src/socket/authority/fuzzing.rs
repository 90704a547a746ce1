//! The entry point for the fuzz target.

use super::Frames;

/// Whether the frames have an authority. The result must not depend on how they are split into reads.
pub fn http2_authority(frames: &[u8]) -> bool {
    let [whole, split] = [usize::MAX, 1].map(|size| {
        let mut state = Frames::default();
        let mut bytes = frames.to_vec();
        bytes.chunks_mut(size).for_each(|part| state.rewrite(part));
        bytes
    });
    assert_eq!(whole, split);
    whole != frames
}

/// Seeds for [`http2_authority`].
pub fn http2_authorities() -> Vec<Vec<u8>> {
    vec![
        b"\0\0\x0f\x01\x04\0\0\0\x01\x40\x0a:authority\x02a#".into(),
        b"\0\0\x0a\x01\x28\0\0\0\x01\x01\0\0\0\0\0\x41\x82a\0\0\0\x05\x09\x04\0\0\0\x01b\x7f\x01\x7f\x80".into(),
    ]
}
