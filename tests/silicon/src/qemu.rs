//! QEMU's plugin interface, version 4, which QEMU 9.2 introduced. QEMU and its GLib supply the functions when the
//! plugin is loaded.

use std::cell::OnceCell;
use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};

use crate::checker::{Access, FLASH_END};
use crate::machine::{MAX_CORES, Register};
use crate::options::Options;
use crate::plugin::{Fetched, Plugin, Watch};
use crate::report::Place;

type Handle = *mut c_void;

/// A `GArray` or `GByteArray`.
#[repr(C)]
struct Array<T> {
    data: *mut T,
    length: c_uint,
}

/// The beginning of what QEMU tells a plugin about itself.
#[repr(C)]
struct Information {
    target: *const c_char,
    oldest_version: c_int,
    version: c_int,
}

#[repr(C)]
struct RegisterDescriptor {
    handle: Handle,
    name: *const c_char,
    feature: *const c_char,
}

/// The value of an access: its kind, and a union of up to 128 bits.
#[repr(C)]
struct Value {
    kind: c_int,
    data: [std::mem::MaybeUninit<u64>; 2],
}

/// Later versions still load this plugin, but have changed how registers are described and read.
const NEWEST_KNOWN_VERSION: c_int = 5;
const NO_REGISTERS: c_int = 0;
const READS_REGISTERS: c_int = 1;
const LOADS_AND_STORES: c_int = 3;

unsafe extern "C" {
    fn qemu_plugin_register_vcpu_tb_trans_cb(id: u64, callback: extern "C" fn(u64, Handle));
    fn qemu_plugin_register_atexit_cb(id: u64, callback: extern "C" fn(u64, Handle), data: Handle);
    fn qemu_plugin_register_vcpu_insn_exec_cb(
        instruction: Handle,
        callback: extern "C" fn(c_uint, Handle),
        flags: c_int,
        data: Handle,
    );
    fn qemu_plugin_register_vcpu_mem_cb(
        instruction: Handle,
        callback: extern "C" fn(c_uint, u32, u64, Handle),
        flags: c_int,
        kinds: c_int,
        data: Handle,
    );
    fn qemu_plugin_tb_n_insns(block: Handle) -> usize;
    fn qemu_plugin_tb_get_insn(block: Handle, index: usize) -> Handle;
    fn qemu_plugin_insn_data(instruction: Handle, to: *mut u32, bytes: usize) -> usize;
    fn qemu_plugin_insn_vaddr(instruction: Handle) -> u64;
    fn qemu_plugin_insn_haddr(instruction: Handle) -> Handle;
    safe fn qemu_plugin_mem_size_shift(access: u32) -> c_uint;
    safe fn qemu_plugin_mem_is_store(access: u32) -> bool;
    fn qemu_plugin_mem_get_value(access: u32) -> Value;
    fn qemu_plugin_get_hwaddr(access: u32, address: u64) -> Handle;
    fn qemu_plugin_hwaddr_is_io(translation: Handle) -> bool;
    fn qemu_plugin_hwaddr_phys_addr(translation: Handle) -> u64;
    fn qemu_plugin_get_registers() -> *mut Array<RegisterDescriptor>;
    fn qemu_plugin_read_register(register: Handle, to: *mut Array<u8>) -> c_int;
    safe fn g_byte_array_new() -> *mut Array<u8>;
    fn g_byte_array_set_size(array: *mut Array<u8>, length: c_uint) -> *mut Array<u8>;
}

#[unsafe(no_mangle)]
static qemu_plugin_version: c_int = 4;

static PLUGIN: OnceLock<Mutex<Plugin>> = OnceLock::new();
/// [`Checker::watches_guest`](crate::checker::Checker::watches_guest) of each core, so that most accesses of a guest
/// need no lock.
static WATCHES_GUEST: [AtomicBool; MAX_CORES] = [const { AtomicBool::new(true) }; MAX_CORES];

fn plugin() -> MutexGuard<'static, Plugin> {
    let plugin = PLUGIN.get().expect("callbacks follow the installation");
    plugin.lock().expect("a panic ends QEMU")
}

/// QEMU's entry into the plugin.
///
/// # Safety
/// `information` is valid, and `arguments` points to `count` C strings.
#[unsafe(no_mangle)]
unsafe extern "C" fn qemu_plugin_install(
    id: u64,
    information: *const Information,
    count: c_int,
    arguments: *const *const c_char,
) -> c_int {
    // SAFETY: the caller's promise.
    let version = unsafe { (*information).version };
    if version > NEWEST_KNOWN_VERSION {
        eprintln!(
            "silicon checker: QEMU's plugin interface {version} is too new. Use QEMU 9.2 to 10.2"
        );
        return 1;
    }
    // SAFETY: the caller's promise.
    let argument = |n| unsafe { CStr::from_ptr(*arguments.offset(n)) }.to_string_lossy();
    let arguments: Vec<_> = (0..count as isize).map(argument).collect();
    let options = Options::parse(arguments.iter().map(AsRef::as_ref));
    match options.and_then(|options| Plugin::new(options, read_register)) {
        Ok(plugin) => _ = PLUGIN.set(Mutex::new(plugin)),
        Err(error) => {
            eprintln!("silicon checker: {error}");
            return 1;
        }
    }
    // SAFETY: the ID is this plugin's, and the callbacks have the declared types.
    unsafe {
        qemu_plugin_register_vcpu_tb_trans_cb(id, on_translation);
        qemu_plugin_register_atexit_cb(id, on_exit, ptr::null_mut());
    }
    0
}

extern "C" fn on_exit(_: u64, _: Handle) {
    plugin().write_report();
}

extern "C" fn on_translation(_: u64, block: Handle) {
    // SAFETY: a block and its instructions are valid during this callback, and a word has room for four bytes.
    let (handles, fetched): (Vec<_>, Vec<_>) = unsafe {
        let fetch = |index| {
            let (handle, mut word) = (qemu_plugin_tb_get_insn(block, index), 0);
            qemu_plugin_insn_data(handle, &raw mut word, size_of::<u32>());
            let address = qemu_plugin_insn_vaddr(handle);
            let host_address = qemu_plugin_insn_haddr(handle).addr() as u64;
            (
                handle,
                Fetched {
                    word,
                    address,
                    host_address,
                },
            )
        };
        (0..qemu_plugin_tb_n_insns(block)).map(fetch).unzip()
    };
    let watches = plugin().translate(&fetched);
    for (handle, watch) in handles.into_iter().zip(watches) {
        if watch.instruction.is_some() {
            // QEMU does not say when it drops a block, so this is never freed. Few instructions have one.
            let data = Box::into_raw(Box::new(watch)).cast();
            // SAFETY: the handle is still valid, and the callback takes a `Watch`.
            unsafe {
                qemu_plugin_register_vcpu_insn_exec_cb(
                    handle,
                    on_instruction,
                    READS_REGISTERS,
                    data,
                )
            };
        } else {
            let data = ptr::without_provenance_mut(watch.place.0 as usize);
            // SAFETY: the handle is still valid, and the callback takes a `Place`.
            unsafe {
                qemu_plugin_register_vcpu_mem_cb(
                    handle,
                    on_access,
                    NO_REGISTERS,
                    LOADS_AND_STORES,
                    data,
                )
            };
        }
    }
}

extern "C" fn on_instruction(core: c_uint, data: Handle) {
    // SAFETY: `on_translation` has leaked a `Watch` for this callback.
    let Watch { place, instruction } = unsafe { *data.cast::<Watch>() };
    let (core, instruction) = (core as usize, instruction.expect("it is watched"));
    require_own_thread(core);
    plugin().with_checker(|checker, machine| {
        checker.execute(core, instruction, place, machine);
        WATCHES_GUEST[core].store(checker.watches_guest(core), Ordering::Relaxed);
    });
}

/// When cores share a thread, QEMU 10.0 names the core that translated a block instead of the one that runs it.
fn require_own_thread(core: usize) {
    thread_local!(static CORE: OnceCell<usize> = const { OnceCell::new() });
    assert!(
        CORE.with(|it| *it.get_or_init(|| core)) == core,
        "the board's cores share a thread. Give it one core, or run it without -icount"
    );
}

extern "C" fn on_access(core: c_uint, info: u32, address: u64, data: Handle) {
    let place = Place(data.addr() as u64);
    if place.is_image()
        || address < FLASH_END
        || WATCHES_GUEST[core as usize].load(Ordering::Relaxed)
    {
        check_access(core as usize, info, address, place);
    }
}

#[inline(never)]
fn check_access(core: usize, info: u32, address: u64, place: Place) {
    // EL2's map is the identity.
    let mut physical = address;
    if !place.is_image() {
        // SAFETY: this is the callback of that access, during which its translation is valid.
        unsafe {
            let translation = qemu_plugin_get_hwaddr(info, address);
            if translation.is_null() || qemu_plugin_hwaddr_is_io(translation) {
                return;
            }
            physical = qemu_plugin_hwaddr_phys_addr(translation);
        }
    }
    let bytes = 1 << qemu_plugin_mem_size_shift(info);
    let is_store = qemu_plugin_mem_is_store(info);
    let access = Access {
        place,
        address,
        physical,
        bytes,
        is_store,
    };
    let value = || {
        assert_eq!(
            bytes, 4,
            "{place} accesses the register at {address:#x} with another size than 32 bits"
        );
        // SAFETY: this is the callback of that access, and for its size the union begins with a `u32`.
        unsafe {
            qemu_plugin_mem_get_value(info)
                .data
                .as_ptr()
                .cast::<u32>()
                .read()
        }
    };
    plugin().with_checker(|checker, machine| checker.access(core, &access, value, machine));
}

/// The registers that are read, by the names that QEMU has had for them.
fn register_named(name: &str) -> Option<Register> {
    Some(match name {
        "cpsr" => Register::Pstate,
        "SPSR_EL2" => Register::SavedPstate,
        "SCTLR" | "SCTLR_EL1" => Register::GuestControl,
        "TCR_EL1" => Register::GuestTranslationControl,
        "TTBR0_EL1" => Register::GuestLowTable,
        "TTBR1_EL1" => Register::GuestHighTable,
        "VTTBR_EL2" => Register::Stage2Table,
        _ => Register::X(name.strip_prefix('x')?.parse().ok()?),
    })
}

/// The handles of the executing core's registers, in order. They hold for all cores of a board.
fn find_registers() -> Vec<(Register, Handle)> {
    // SAFETY: a core is executing. The array is never freed, and has so many descriptors, each with a name.
    let mut found: Vec<_> = unsafe {
        let array = &*qemu_plugin_get_registers();
        let known = |it: &RegisterDescriptor| {
            let register = register_named(CStr::from_ptr(it.name).to_str().ok()?)?;
            Some((register, it.handle))
        };
        let all = std::slice::from_raw_parts(array.data, array.length as usize);
        all.iter().filter_map(known).collect()
    };
    found.sort_unstable();
    found
}

/// Reads a register. It is called only while a block is translated, or from a callback that may read registers.
fn read_register(register: Register) -> u64 {
    thread_local! {
        static HANDLES: Vec<(Register, Handle)> = find_registers();
        static BUFFER: *mut Array<u8> = g_byte_array_new();
    }
    if register == Register::X(31) {
        return 0;
    }
    let handle = HANDLES.with(|all| {
        all.binary_search_by_key(&register, |it| it.0)
            .map(|at| all[at].1)
    });
    let handle = handle.unwrap_or_else(|_| panic!("QEMU does not offer the register {register:?}"));
    let (buffer, mut value) = (BUFFER.with(|it| *it), [0; 8]);
    // SAFETY: a core is executing, the handle is one of its registers, and the buffer is this thread's. QEMU appends
    // the value's bytes, and returns their number.
    unsafe {
        g_byte_array_set_size(buffer, 0);
        let length = qemu_plugin_read_register(handle, buffer);
        assert!(
            (1..=8).contains(&length),
            "QEMU cannot read the register {register:?}"
        );
        ptr::copy_nonoverlapping((*buffer).data, value.as_mut_ptr(), length as usize);
    }
    u64::from_le_bytes(value)
}
