//! Shuts the whole cluster down.
