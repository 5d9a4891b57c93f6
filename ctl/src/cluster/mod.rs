//! The tool's side of a cluster's protocol: the commands with which an operator looks after boards that run.
//!
//! [`hearth_common::wire`] carries datagrams, [`reach`] knows which cluster is meant and where its boards are,
//! [`session`] asks questions until they are answered. On these stand the commands: [`status`] ([`view`], [`troubles`],
//! [`links`] and [`load`] work it out, [`screen`] shows it), [`top`] (how busy it is), [`metrics`] (the same for
//! Prometheus), [`events`], [`why`], [`guest`] with [`console`], [`create`], [`save`] and [`restore`] ([`saved`] is the
//! file between them, [`fitting`] says whether it fits), [`migrate`], [`protect`], [`sleep`], [`scale`], [`balance`],
//! [`volumes`] (on boards' disks), [`force`] (an older copy of them), [`relocate`] (a copy on another board),
//! [`maintain`] (drain, disarm, reform), [`apply`] (a description carried out on a cluster that runs), [`board`] (new
//! hardware), [`upgrade`] (another image) and [`up`], with [`quick`] for who has no description yet. [`agreed`] asks
//! before, [`orders`] gives an order and waits for what follows, [`words`] says in words what the protocol says in
//! numbers, [`replicas`] where replicated volumes are, [`when`] moments, and [`clock`] tells boards the time of day.
//!
//! [`service`] and [`group`] put many guests behind one address. They build on [`addresses`] (which addresses guests
//! have), [`release`] (whether all boards support that) and [`waiting`].

mod addresses;
mod agreed;
mod alerts;
pub mod apply;
pub mod balance;
pub mod board;
pub mod cards;
pub mod clock;
pub mod console;
pub mod create;
mod damage;
pub mod events;
mod fitting;
pub mod force;
pub mod group;
pub mod guest;
mod health;
pub mod key;
mod known;
mod links;
mod load;
mod lost_images;
pub mod maintain;
pub mod metrics;
pub mod migrate;
mod naming;
pub mod new;
pub mod orders;
mod overlays;
pub mod protect;
mod quick;
pub mod reach;
mod release;
pub mod relocate;
mod replicas;
pub mod restore;
pub mod save;
mod saved;
pub mod scale;
#[cfg(test)]
mod scene;
mod screen;
pub mod service;
pub mod session;
mod silent;
mod sleep;
pub mod status;
mod survey;
mod table;
pub mod top;
mod troubles;
mod unstarted;
pub mod up;
pub mod upgrade;
mod upload;
mod view;
pub mod volumes;
mod waiting;
mod when;
pub mod why;
mod words;
