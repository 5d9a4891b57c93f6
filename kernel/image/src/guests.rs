//! The board's guests, and free functions over them for the modules that take no host.
#![allow(dead_code, unused_imports)]

use alloc::boxed::Box;

use el2_hyp::gate::{Authority, Gate, Ticks};
use el2_hyp::host::Host;
use el2_hyp::record::intake::GuestState;
pub use kernel::guests::{
    self as slots, CopyError, CreateError, GuestEvent, GuestSlot, Guests, LoadJob,
};
use kernel::images::GuestSource;

use crate::host::CoreHost;

pub static GUESTS: Guests = Guests::new();

#[inline]
pub fn find(id: usize) -> Option<&'static GuestSlot> {
    GUESTS.find(id)
}
pub fn all() -> impl Iterator<Item = &'static GuestSlot> {
    GUESTS.all()
}
pub fn is_copied(id: usize) -> Option<&'static GuestSlot> {
    GUESTS.being_copied(id)
}
pub fn next_due() -> u64 {
    GUESTS.next_due().0
}
pub fn arrival_failed(id: usize) {
    GUESTS.arrival_failed(id)
}
pub fn end_copy(id: usize) {
    GUESTS.end_copy(id)
}
pub fn freeze(id: usize) {
    GUESTS.freeze(id)
}
pub fn pause(id: usize) {
    GUESTS.pause(id)
}
pub fn resume(id: usize) {
    GUESTS.resume(id)
}
pub fn resume_after_migration(id: usize) {
    GUESTS.resume_after_migration(id)
}
pub fn start(id: usize) {
    GUESTS.start(id)
}
pub fn stop_for_migration(id: usize) {
    GUESTS.stop_for_migration(id)
}
pub fn is_frozen(id: usize) -> bool {
    GUESTS.is_frozen(id)
}
pub fn is_quiescent(id: usize) -> bool {
    GUESTS.is_quiescent(id)
}
pub fn is_running(id: usize) -> bool {
    GUESTS.is_running(id)
}
pub fn gate(id: usize) -> &'static Gate {
    GUESTS.gate(id)
}
pub fn watch(id: usize) {
    GUESTS.request_poll(id)
}
pub fn arrive(_: &impl Host, id: usize, state: GuestState) {
    GUESTS.arrive(&CoreHost::current(), id, state)
}
pub fn begin_copy(id: usize) -> Result<(), CopyError> {
    GUESTS.begin_copy(&CoreHost::current(), id)
}
pub fn begin_copy_with_volumes(id: usize) -> Result<(), CopyError> {
    GUESTS.begin_copy_with_volumes(id)
}
pub fn depart(_: &impl Host, id: usize) {
    GUESTS.depart(&CoreHost::current(), id)
}
pub fn create(source: Box<GuestSource>) -> Result<usize, CreateError> {
    GUESTS.create(&CoreHost::current(), source)
}
pub fn create_for_arrival(source: Box<GuestSource>) -> Result<usize, CreateError> {
    GUESTS.create_for_arrival(&CoreHost::current(), source)
}
pub fn tend(_: &impl Host) {
    GUESTS.poll(&CoreHost::current())
}
pub fn offer_input(host: &impl Host, id: usize, bytes: &[u8]) -> usize {
    GUESTS.offer_input(host, id, bytes)
}
pub fn destroy(host: &impl Host, id: usize) {
    GUESTS.destroy(host, id)
}
pub fn has_event() -> bool {
    GUESTS.has_event()
}
pub fn has_teardown() -> bool {
    GUESTS.has_teardown()
}
pub fn is_work_waiting() -> bool {
    GUESTS.has_load_job()
}
pub fn silent_for(id: usize) -> Option<u32> {
    GUESTS.silent_for(&CoreHost::current(), id)
}
pub fn take_event() -> Option<(usize, GuestEvent)> {
    GUESTS.take_event()
}
pub fn unpause(slot: &GuestSlot) {
    GUESTS.unpause(slot)
}
pub fn permit(authority: &Authority, id: usize, until: Ticks, epoch: u64) {
    GUESTS.permit(authority, id, until, epoch)
}
pub fn next_to_load() -> Option<LoadJob> {
    GUESTS.take_load_job()
}
