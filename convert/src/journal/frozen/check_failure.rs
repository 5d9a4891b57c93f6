//! Why a health check failed.

use crate::journal::frozen::codec::tagged;

tagged! {
    /// Why a health check failed.
    #[derive(Copy)]
    CheckFailure {
        0 => NoAddress {},
        1 => Timeout {},
        2 => Refused {},
        3 => Status {
            code: u16,
        },
        4 => NotHttp {},
        5 => NoRoute {},
        6 => Unhealthy {},
    }
}
