//! What a guest starts from: a kernel with its initrd and command line, or firmware.

use std::path::{Path, PathBuf};

use cluster_proto::manifest::{CommandLine, ImageNumber, MemoryMib};
use el2_hyp::image::{ImageError, Kernel, KernelKind, Pages};
use hearth_common::source::resolve;

use crate::config::guest::Shared;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::{Checked, Reported};
use crate::formats::content::Use;

const EXAMPLE_KERNEL: &str = "kernel = \"Image\"";
const EXAMPLE_INITRD: &str = "initrd = \"initramfs.cpio.gz\"";
/// The least memory in which Debian's firmware starts, in MiB.
pub const MIN_EDK2_MEMORY_MIB: u32 = 128;

/// What a guest starts from.
pub struct Start {
    pub kernel: ImageNumber,
    pub kind: KernelKind,
    pub kernel_path: PathBuf,
    pub initrd: Option<ImageNumber>,
    pub initrd_path: Option<PathBuf>,
}

/// The kernel and initrd of a guest, which must fit its memory.
pub fn read_kernel(
    keys: &mut Keys<'_, '_, '_>,
    shared: &mut Shared<'_>,
    memory: Option<&Located<MemoryMib>>,
) -> Checked<Start> {
    let kernel = keys.required_text("kernel", EXAMPLE_KERNEL);
    let initrd = keys.optional_text("initrd", EXAMPLE_INITRD);
    load_kernel(keys, shared, memory, kernel, initrd)
}

/// Like [`read_kernel`], for these paths.
pub fn load_kernel(
    keys: &mut Keys<'_, '_, '_>,
    Shared { images, folder, .. }: &mut Shared<'_>,
    memory: Option<&Located<MemoryMib>>,
    kernel_text: Checked<Located<&str>>,
    initrd_text: Checked<Option<Located<&str>>>,
) -> Checked<Start> {
    let mut add = |text: &Located<&str>, used| images.add(keys, folder, (text, used));
    let kernel = kernel_text.clone().and_then(|text| add(&text, Use::Kernel));
    let initrd = initrd_text
        .clone()
        .and_then(|text| text.map(|it| add(&it, Use::Initrd)).transpose());

    let (kernel, kernel_text) = (kernel?, kernel_text?);
    let length = |number| u64::from(images.image(number).length);
    let view = (!images.is_held(kernel)).then(|| Kernel::new(images.head(kernel), length(kernel)));
    let view = view
        .transpose()
        .map_err(|error| note_kernel(keys, &kernel_text, &error))?;
    let (initrd, initrd_text) = (initrd?, initrd_text?);
    if let Some(memory) = memory {
        let (bytes, initrd_bytes) = (memory.value.bytes(), initrd.map(length));
        let obstacle = match &view {
            Some(view) => view
                .layout(bytes, initrd_bytes)
                .err()
                .map(|it| it.to_string()),
            // Without the kernel's header, only the sizes can be compared.
            None => (length(kernel) + initrd_bytes.unwrap_or(0) >= bytes)
                .then(|| "its kernel and initrd do not fit into its memory".into()),
        };
        if let Some(message) = obstacle {
            return Err(keys.problem(memory.span.clone(), message, "give the guest more memory"));
        }
    }
    if view.as_ref().and_then(|it| it.pages()) == Some(Pages::Kib16) {
        images.note(&format!(
            "{} wants pages of 16 KiB: a board whose cores have none, such as the \
             Raspberry Pi 4's Cortex-A72, does not start it",
            kernel_text.value
        ));
    }
    let path = |text: Located<&str>| resolve(folder, text.value);
    Ok(Start {
        kernel,
        kind: view.map_or(KernelKind::Flat, |it| it.kind()),
        kernel_path: path(kernel_text),
        initrd,
        initrd_path: initrd_text.map(path),
    })
}

/// The firmware of a guest: the one that it names, or else the `pinned` file, or else Debian's.
pub fn read_firmware(
    keys: &mut Keys<'_, '_, '_>,
    Shared { images, folder, .. }: &mut Shared<'_>,
    memory: Option<&Located<MemoryMib>>,
    pinned: Option<&Path>,
) -> Checked<Start> {
    // Asking for the key lets a misspelt one get its suggestion.
    keys.text("kernel", EXAMPLE_KERNEL);
    let named = keys.optional_text("firmware", "firmware = \"QEMU_EFI.fd\"")?;
    let (kernel, kernel_path) = if named.is_some() {
        images.add_firmware(keys, folder, named.as_ref())?
    } else if let Some(memory) = memory.filter(|it| it.value.get() < MIN_EDK2_MEMORY_MIB) {
        let message = format!(
            "a guest without `kernel` starts by UEFI, which needs {MIN_EDK2_MEMORY_MIB} MiB"
        );
        return Err(keys.problem(
            memory.span.clone(),
            message,
            "give the guest more memory, or a `kernel`",
        ));
    } else {
        let pinned = pinned
            .and_then(Path::to_str)
            .map(|value| Located::new(value, keys.span.clone()));
        images.add_firmware(keys, Path::new(""), pinned.as_ref())?
    };
    Ok(Start {
        kernel,
        kind: KernelKind::Flat,
        kernel_path,
        initrd: None,
        initrd_path: None,
    })
}

/// Notes why a file is no kernel.
fn note_kernel(keys: &mut Keys<'_, '_, '_>, path: &Located<&str>, error: &ImageError) -> Reported {
    let help = match error {
        ImageError::Foreign(foreign) => foreign.advice(),
        _ => "give an arm64 Linux Image, or a flat binary for QEMU's virt machine",
    };
    let message = match error {
        ImageError::Foreign(foreign) => {
            format!("{} is {foreign}, not a kernel that can start", path.value)
        }
        other => format!("{}: {other}", path.value),
    };
    keys.problem(path.span.clone(), message, help)
}

pub fn read_command_line(keys: &mut Keys<'_, '_, '_>, default: &str) -> Checked<CommandLine> {
    let text = keys.optional_text("command_line", "command_line = \"console=ttyAMA0\"")?;
    let text = text.unwrap_or(Located::new(default, keys.span.clone()));
    let line = CommandLine::new(text.value);
    line.map_err(|rule| keys.problem(text.span, "this cannot be a command line", rule.to_string()))
}
