//! The two controllers, against models of the API server and of the sites.
//!
//! `store`, `cluster` and `world` are the models. `placing`, `moving`, `move_counts`, `outages`, `held_copies` and
//! `timelines` follow one story each, `reconcile` asks the site's function alone, and `histories` draws faults from
//! seeds.

mod cluster;
mod definitions;
mod events;
mod held_copies;
mod histories;
mod move_counts;
mod moving;
mod outages;
mod placing;
mod reconcile;
mod store;
mod timelines;
mod world;
