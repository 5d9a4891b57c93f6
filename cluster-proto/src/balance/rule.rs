//! What the cluster keeps to when it moves guests by itself.

/// A rule. Tests have each broken, and demand that it is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A board has been short of cores for [`SHORTAGE_DURATION`](super::SHORTAGE_DURATION).
    Patience,
    /// It is not short of them unless it is [so busy](super::BUSY).
    Busy,
    /// Nor unless somebody there [waits](super::WAITS).
    Waiting,
    /// A guest that was moved, or whose move failed, is left alone for [`COOLDOWN`](super::COOLDOWN).
    Rest,
    /// It is moved [so often](crate::limits::MIGRATIONS_PER_DAY) in a day at most.
    MovesADay,
    /// What a board said longer ago than [`MAX_REPORT_AGE`](super::MAX_REPORT_AGE) does not count.
    Fresh,
    /// Nothing moves while a board or a voter is away, a board is drained or disarmed, or a guest is on its way.
    Calm,
    /// No guest gets its cap, or keeps it, at the expense of another's.
    Caps,
    /// A move saves more than it costs.
    Gain,
    /// A guest that is to stay is left where it is.
    Stay,
    /// An operator's move counts as one: the guest is left where he wants it.
    Orders,
    /// If an operator has turned balancing off, it is off.
    Off,
    /// A cap that follows a need is never beyond what the guest's owner allows.
    Limits,
    /// Nor is it lowered before the guest has been quiet for [`QUIET_FOR`](super::QUIET_FOR).
    Quiet,
}
