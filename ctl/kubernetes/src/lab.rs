//! The network and the clock of a site whose boards are emulated.

use std::sync::Arc;
use std::time::Duration;

use hearth_client::clock::Clock;
use hearth_client::transport::{Transport, Wire};
use hearth_client::{Code, Environment, Result, WithCode as _};
use lab_clock::{Instant, instant};

/// The environment of the lab with that name.
pub fn environment(name: String) -> Environment {
    let lab = Arc::new(Lab {
        name,
        started: Instant::now(),
    });
    Environment {
        clock: lab.clone(),
        transport: lab,
        ..Environment::default()
    }
}

/// Its clock stands still while its boards wait for this machine's cores.
struct Lab {
    name: String,
    started: Instant,
}

impl Transport for Lab {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        let wire = hearth_lab::LabWire::connect(&self.name, Default::default());
        Ok(Box::new(wire.code(Code::Transport)?))
    }

    fn name(&self) -> Option<String> {
        Some(self.name.clone())
    }
}

impl Clock for Lab {
    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }

    fn unix_time(&self) -> Duration {
        instant::since_epoch()
    }
}
