//! Guests' NICs, service addresses and the cluster's own link.

mod io_neighbour;
mod io_redis;
mod links;
mod nics;
mod outages;
mod services;
