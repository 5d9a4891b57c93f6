//! Counts reads in flight, so that a checkpoint can wait for those that may still use an old address.

/// Held for the duration of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin(bool);

#[derive(Default)]
pub struct Pins {
    counts: [u32; 2],
    current: bool,
}

impl Pins {
    pub fn pin(&mut self) -> Pin {
        self.counts[usize::from(self.current)] += 1;
        Pin(self.current)
    }

    pub fn unpin(&mut self, pin: Pin) {
        self.counts[usize::from(pin.0)] -= 1;
    }

    /// Starts to wait for the reads that are in flight now. Later ones do not prolong the wait.
    pub fn start_drain(&mut self) {
        assert!(self.is_drained());
        self.current = !self.current;
    }

    pub fn is_drained(&self) -> bool {
        self.counts[usize::from(!self.current)] == 0
    }
}
