//! What the other end is told of a guest that is not taken.

use cluster_proto::bulk::Refusal;
use el2_hyp::migration::receiver::ReceiveError;
use el2_hyp::record::header;

/// As the protocol has it.
pub fn told(why: &ReceiveError) -> Refusal {
    match why {
        ReceiveError::Host(header::Incompatible::Gic | header::Incompatible::Priorities) => {
            Refusal::Interrupts
        }
        ReceiveError::Host(header::Incompatible::Frequency(..)) => Refusal::Counter,
        ReceiveError::Host(header::Incompatible::Processor | header::Incompatible::Features) => {
            Refusal::Processor
        }
        ReceiveError::Host(header::Incompatible::Memory(..)) | ReceiveError::Connections => {
            Refusal::Memory
        }
        ReceiveError::Record(_) | ReceiveError::Content(_) | ReceiveError::Cut => Refusal::Record,
        ReceiveError::Other(_) | ReceiveError::Images => Refusal::Other,
    }
}
