//! What the other end is told of a guest that is not taken.

use cluster_proto::bulk::Refusal;
use el2_hyp::migration::receiver::Refused;
use el2_hyp::record::header;

/// As the protocol has it.
pub fn told(why: &Refused) -> Refusal {
    match why {
        Refused::Host(header::Refused::Gic | header::Refused::Priorities) => Refusal::Interrupts,
        Refused::Host(header::Refused::Frequency(..)) => Refusal::Counter,
        Refused::Host(header::Refused::Processor | header::Refused::Features) => Refusal::Processor,
        Refused::Host(header::Refused::Memory(..)) | Refused::Connections => Refusal::Memory,
        Refused::Record(_) | Refused::Content(_) | Refused::Cut => Refusal::Record,
        Refused::Other(_) | Refused::Images => Refusal::Other,
    }
}
