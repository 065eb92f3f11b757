//! Output that is written from the buffers in which it was produced, instead of being copied.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

/// A queue of buffers, which the transport writes before the contents of its output buffer.
#[derive(Debug, Default)]
pub(crate) struct SharedOutput {
    /// None of the buffers is empty.
    buffers: VecDeque<Bytes>,
    bytes: usize,
}

impl SharedOutput {
    pub(crate) fn push(&mut self, buffer: Bytes) {
        if !buffer.is_empty() {
            self.bytes += buffer.len();
            self.buffers.push_back(buffer);
        }
    }
}

impl Buf for SharedOutput {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.buffers.front().map_or(&[], |buffer| buffer)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, buffer) in slices.iter_mut().zip(&self.buffers) {
            *slice = IoSlice::new(buffer);
        }
        slices.len().min(self.buffers.len())
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(written) = self.buffers.pop_front_if(|buffer| buffer.len() <= count) {
            count -= written.len();
        }
        if let Some(buffer) = self.buffers.front_mut() {
            buffer.advance(count);
        }
    }
}
