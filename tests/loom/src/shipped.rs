//! The files that are checked, under the module paths by which they name each other, and stand-ins for the rest.

#[path = "../../../el2-hyp/src/addr.rs"]
pub mod addr;
#[path = "../../../el2-hyp/src/vcpu/attention.rs"]
pub mod attention;
#[path = "../../../el2-hyp/src/switch/behind.rs"]
pub mod behind;
#[path = "../../../el2-hyp/src/memory/blocks.rs"]
pub mod blocks;
#[path = "../../../kernel/src/board/core_state.rs"]
pub mod core_state;
#[path = "../../../el2-hyp/src/memory/dirty.rs"]
pub mod dirty;
#[path = "../../../el2-hyp/src/gate.rs"]
pub mod gate;
#[path = "../../../el2-hyp/src/meter.rs"]
pub mod meter;
#[path = "../../../kernel/src/pool/plugs.rs"]
pub mod plugs;
#[path = "../../../kernel/src/guests/poll_requests.rs"]
pub mod poll_requests;
#[path = "../../../el2-hyp/src/port_id.rs"]
pub mod port_id;
#[path = "../../../el2-hyp/src/published.rs"]
pub mod published;
#[path = "../../../el2-hyp/src/switch/table.rs"]
pub mod table;
#[path = "../../../kernel/src/wakeup.rs"]
pub mod wakeup;

#[path = "../../../el2-hyp/src/record"]
pub mod record {
    pub mod codec;
}

#[path = "../../../el2-hyp/src/device"]
pub mod device {
    pub mod virtio {
        pub mod chain;
        pub mod descriptor;
        pub mod queue;
        pub mod rules;
        pub mod signals;
        pub use crate::stand_ins::{feature, transport};
    }
}

pub use crate::stand_ins::{
    cores, frame, guests, limits, lock, machine, memory, relax, sched, time,
};
pub use port_id::{MAX_PORTS, PortId};

// The models are children of this module, so that they reach what the files show only to their parents.
#[path = "models/mod.rs"]
pub mod models;
