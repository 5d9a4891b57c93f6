//! The board's memory as EL2 has it: an identity map in which nothing is both written and executed, a heap for EL2's
//! own small things, and the frames from which guests get theirs.

use alloc::vec::Vec;
use core::cell::UnsafeCell;
use core::ops::Range;

use aarch64_paging::descriptor::El23Attributes as Attributes;
use aarch64_paging::idmap::IdMap;
use aarch64_paging::paging::{El2, MemoryRegion};
use buddy_system_allocator::LockedHeap;
use el2_hyp::addr::{PAGE_SIZE, Pa};
use el2_hyp::lock::Mutex;
use kernel::frame_pool::FramePool;
use kernel::memory::{HEAP_BYTES, HEAP_ORDERS};
use platform::dma::Shared;
use platform::tree::{Gic, Region, ReservedKind, Tree};
use spin::Once;

use crate::boot::{self, image};

/// EL2's heap: page tables of its own, guests' descriptions, the frame allocator's lists.
#[repr(C, align(4096))]
struct HeapMemory(UnsafeCell<[u8; HEAP_BYTES]>);

// SAFETY: the allocator alone hands out the bytes.
unsafe impl Sync for HeapMemory {}

#[unsafe(link_section = ".noinit.heap")]
static HEAP_MEMORY: HeapMemory = HeapMemory(UnsafeCell::new([0; HEAP_BYTES]));

#[global_allocator]
static HEAP: LockedHeap<HEAP_ORDERS> = LockedHeap::empty();

/// The RAM that neither the image nor the firmware uses.
pub static FRAMES: FramePool = FramePool::new();

/// The root of the final tables, read by `secondary_start` on cores whose caches are off.
#[unsafe(no_mangle)]
static boot_translation: BootWord = BootWord(UnsafeCell::new(0));

/// One word, written by the boot core before any other core runs.
#[repr(C, align(64))]
struct BootWord(UnsafeCell<usize>);

// SAFETY: see the type.
unsafe impl Sync for BootWord {}

static MAP: Once<Mutex<IdMap<El2>>> = Once::new();

/// Makes the heap usable. Called once, first of all.
pub fn initialise_heap() {
    // SAFETY: the memory is this allocator's alone, and nothing was allocated before.
    unsafe { HEAP.lock().init(HEAP_MEMORY.0.get() as usize, HEAP_BYTES) };
}

/// Adds memory to the heap.
///
/// # Safety
/// The range is mapped, and nothing else uses it ever again.
pub unsafe fn add_to_heap(start: Pa, bytes: usize) {
    let start = start.0 as usize;
    // SAFETY: the caller's promise.
    unsafe { HEAP.lock().add_to_heap(start, start + bytes) };
}

/// What of the heap is in use, in bytes.
pub fn heap_used() -> usize {
    HEAP.lock().stats_alloc_actual()
}

const NORMAL: Attributes = Attributes::VALID
    .union(Attributes::ATTRIBUTE_INDEX_1)
    .union(Attributes::USER_RES1)
    .union(Attributes::INNER_SHAREABLE)
    .union(Attributes::ACCESSED);
const DEVICE: Attributes = Attributes::VALID
    .union(Attributes::ATTRIBUTE_INDEX_0)
    .union(Attributes::USER_RES1)
    .union(Attributes::ACCESSED)
    .union(Attributes::XN);
const UNCACHED: Attributes = DEVICE
    .union(Attributes::ATTRIBUTE_INDEX_2)
    .union(Attributes::OUTER_SHAREABLE);
const TEXT: Attributes = NORMAL.union(Attributes::READ_ONLY);
const READ_ONLY: Attributes = TEXT.union(Attributes::XN);
const DATA: Attributes = NORMAL.union(Attributes::XN);

fn pages(range: Range<u64>) -> Range<u64> {
    range.start & !(PAGE_SIZE - 1)..range.end.next_multiple_of(PAGE_SIZE)
}

/// What of `ranges` lies outside every one of `holes`, in whole pages.
fn subtract(ranges: Vec<Range<u64>>, holes: &[Range<u64>]) -> Vec<Range<u64>> {
    holes.iter().fold(ranges, |ranges, hole| {
        let hole = pages(hole.clone());
        ranges
            .into_iter()
            .flat_map(|r| {
                let below = r.start..r.end.min(hole.start);
                let above = r.start.max(hole.end)..r.end;
                if hole.start >= r.end || hole.end <= r.start {
                    [r, 0..0]
                } else {
                    [below, above]
                }
            })
            .filter(|r| r.start < r.end)
            .collect()
    })
}

/// The board's RAM, in whole pages: a part of one at either end is nobody's.
fn ram(tree: &Tree) -> Vec<Range<u64>> {
    tree.memory
        .iter()
        .map(|r| r.base().next_multiple_of(PAGE_SIZE)..r.end() & !(PAGE_SIZE - 1))
        .filter(|r| r.start < r.end)
        .collect()
}

/// The RAM outside the image that the final map has, for reading and writing.
fn mapped_ram(tree: &Tree) -> Vec<Range<u64>> {
    let unmapped = tree.reserved.iter().filter_map(|r| {
        let no_map = matches!(r.kind, ReservedKind::Static { no_map: true });
        no_map.then(|| r.region.base()..r.region.end())
    });
    let mut holes: Vec<_> = unmapped.collect();
    holes.push(image::start() as u64..image::end() as u64);
    subtract(ram(tree), &holes)
}

/// Whether all of `range` is RAM outside the image that can be read and written after [`initialise`].
pub fn is_mapped_ram(tree: &Tree, range: Range<u64>) -> bool {
    subtract(alloc::vec![range], &mapped_ram(tree)).is_empty()
}

/// Whether `region` is clear of the image, the device tree and the boot package.
pub fn is_unused(tree: &Tree, region: Region) -> bool {
    let pages = pages(region.base()..region.end());
    let is_beside_image = pages.end <= image::start() as u64 || pages.start >= image::end() as u64;
    let pages = Region::new(pages.start, pages.end - pages.start);
    is_beside_image && pages.is_some_and(|pages| !tree.holds_boot_data(pages))
}

/// Builds the final map from what the device tree says, turns to it, and collects the free frames. The regions in
/// `set_aside`, which must be [unused](is_unused), are left for [`map_uncached`].
pub fn initialise(tree: &Tree, set_aside: &[Option<Region>]) {
    let set_aside = set_aside.iter().flatten().map(|r| r.base()..r.end());
    let set_aside: Vec<_> = set_aside.collect();
    let mut map = IdMap::new(0, El2);
    for range in subtract(mapped_ram(tree), &set_aside) {
        map_range(&mut map, range, DATA);
    }
    map_image(&mut map);
    for range in devices(tree) {
        map_range(&mut map, pages(range), DEVICE);
    }
    let root = map.root_address().0;
    map.mark_active();
    MAP.call_once(|| Mutex::new(map));
    // SAFETY: the boot core alone runs. The new tables map all that the early ones do, with the same addresses.
    unsafe {
        *boot_translation.0.get() = root;
        boot::replace_translation(root);
    }
    publish_to_uncached(&boot_translation);

    let mut taken: Vec<_> = tree
        .reserved
        .iter()
        .map(|r| r.region.base()..r.region.end())
        .collect();
    taken.push(image::start() as u64..image::end() as u64);
    taken.extend(set_aside);
    // The first page holds some boards' spin table, and no address of it is ever a good one.
    taken.push(0..PAGE_SIZE);
    for range in subtract(ram(tree), &taken) {
        // SAFETY: these are whole pages of RAM that were mapped above, and that nobody has reserved.
        unsafe { FRAMES.add(range) };
    }
}

fn map_image(map: &mut IdMap<El2>) {
    let (start, text, rodata, end) = (
        image::start(),
        image::text_end(),
        image::rodata_end(),
        image::end(),
    );
    map_range(map, start as u64..text as u64, TEXT);
    map_range(map, text as u64..rodata as u64, READ_ONLY);
    let guards: Vec<_> = image::guards()
        .map(|at| at as u64..at as u64 + PAGE_SIZE)
        .collect();
    for range in subtract(alloc::vec![rodata as u64..end as u64], &guards) {
        map_range(map, range, DATA);
    }
}

/// The registers that EL2 itself uses.
fn devices(tree: &Tree) -> Vec<Range<u64>> {
    let mut regions = Vec::new();
    match &tree.gic {
        Some(Gic::V2(gic)) => {
            regions.extend([gic.distributor, gic.cpu_interface]);
            regions.extend(gic.hypervisor_interface);
        }
        Some(Gic::V3(gic)) => {
            regions.push(gic.distributor);
            regions.extend(gic.redistributors.iter().copied());
        }
        None => {}
    }
    regions.extend(tree.console.map(|console| tree.uarts[console.uart].region));
    regions.extend(tree.clock);
    regions.extend(tree.virtio.iter().map(|slot| slot.region));
    regions.extend(tree.card_hosts.iter().map(|host| host.region));
    regions.extend(tree.watchdog);
    regions.extend(tree.mailbox.map(|mailbox| mailbox.region));
    regions.extend(tree.led.map(|led| led.region));
    regions.extend(tree.genet.map(|genet| genet.region));
    regions.iter().map(|r| r.base()..r.end()).collect()
}

fn map_range(map: &mut IdMap<El2>, range: Range<u64>, attributes: Attributes) {
    let region = MemoryRegion::new(range.start as usize, range.end as usize);
    // The heap holds every table that a board of the supported size can need.
    map.map_range(&region, attributes).expect("EL2's own map");
}

/// Maps registers that [`initialise`] has left out. Returns false if a page of them is mapped as something else.
pub fn map_device(region: Region) -> bool {
    let pages = pages(region.base()..region.end());
    let pages = MemoryRegion::new(pages.start as usize, pages.end as usize);
    MAP.get()
        .is_some_and(|map| map.lock().map_range(&pages, DEVICE).is_ok())
}

/// Maps memory past the caches, so that whoever reads the RAM itself sees every store. Only plain loads and stores
/// work there: a Raspberry Pi has no atomic read-modify-write for such memory. Returns `None` if a page is mapped
/// already.
///
/// # Safety
/// The region is memory, is aligned for `T`, is not in the frame pool, and has no other user in the image.
pub unsafe fn map_uncached<T: Shared>(region: Region) -> Option<&'static [T]> {
    let pages = pages(region.base()..region.end());
    let pages = MemoryRegion::new(pages.start as usize, pages.end as usize);
    // This refuses to change the attributes of a live mapping, and ends with the barriers that a new one needs.
    MAP.get()?.lock().map_range(&pages, UNCACHED).ok()?;
    let count = region.size() as usize / size_of::<T>();
    // SAFETY: the caller's promise, and it is mapped for good. `T` is made of atomics.
    Some(unsafe { core::slice::from_raw_parts(region.base() as *const T, count) })
}

/// Writes a value back to memory, for a core whose caches are still off.
pub fn publish_to_uncached<T>(value: &T) {
    el2_hyp::arch::maintenance::clean_to_coherency((&raw const *value).cast(), size_of::<T>());
}
